package runs

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/store"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/async"
)

// This file keeps the folders of "pacectl run --folder" on one machine, as archives, until their commands have started.
// An archive is not signed yet when it arrives. So any voter can send one, and the limits here protect the disk.
//
// A transfer starts with the list of the archive's chunks. The receiver then asks for the parts that it lacks.

const (
	// maxFolders is how many folders a machine keeps at once.
	maxFolders = 4
	// folderLifetime is how long an unused folder is kept, in case its run was abandoned.
	folderLifetime = 15 * time.Minute
	// abandonedAfter is how long a folder must be unused before another may take its place.
	abandonedAfter = time.Minute
)

var errTooManyFolders = api.Busy("too many runs with a folder are in progress", "Try again in a minute.")

// folder is one archive, complete or not. It has a store of its own, so it evicts no bundle and no other folder.
type folder struct {
	file     store.File
	dir      string
	store    *store.Shared
	transfer *store.Transfer // nil unless parts are missing
	used     time.Time
	// uploaded means that a workstation has sent it, so this machine passes it on to others.
	uploaded bool
	// turns limits the machines to which this machine passes it on at once.
	turns *semaphore.Weighted
}

// folders is the set of archives on this machine. It is safe for concurrent use.
type folders struct {
	cfg  *Config
	wake async.Signal

	mu  sync.Mutex
	all []*folder
}

func fileOf(b fleet.Bundle) store.File { return store.File{Digest: b.Digest, Size: b.Size} }

// origin says who sends an archive.
type origin int

const (
	fromLeader origin = iota
	fromWorkstation
)

// receive stores an archive's list of chunks or one of its parts, and returns the part that is needed next.
// It returns the zero value once the archive is complete.
func (fs *folders) receive(request api.PushRequest, from origin) (api.WantedPart, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	f, err := fs.findOrAddLocked(fileOf(request.Bundle))
	if err != nil {
		return api.WantedPart{}, err
	}
	if from == fromWorkstation {
		f.uploaded = true
	}

	if err := f.receive(request); err != nil {
		fs.removeLocked(f) // It may have filled the disk.
		return api.WantedPart{}, err
	}
	if f.transfer == nil {
		return api.WantedPart{}, nil
	}
	offset, size := f.transfer.Wanted()
	return api.WantedPart{Offset: offset, Size: size, Left: f.transfer.Left()}, nil
}

// receive starts the transfer or adds a part to it, and completes the archive once nothing is missing.
//
// It ignores a part that is not the wanted one, because two runs may send the same archive at once.
// The leader uses that to learn what this machine needs: it sends a request with neither Index nor Part.
// Such a request adds nothing to the archive. It fails as "busy" if no transfer has started.
func (f *folder) receive(request api.PushRequest) (err error) {
	switch {
	case f.transfer != nil:
		err = f.transfer.Add(request.Offset, request.Part)
		if errors.Is(err, store.ErrInterrupted) {
			return nil
		}
	case f.store.Has(f.file):
		return nil
	case len(request.Index) == 0:
		return api.Busy("the transfer of the folder was interrupted", "Run the command again.")
	default:
		const onlyOwner = "" // The store holds only this archive, so it need not keep several senders apart.
		f.transfer, err = f.store.BeginUpload(onlyOwner, f.file, request.Index)
	}

	if err == nil && f.transfer.Left() == 0 {
		err = f.transfer.Complete()
		f.transfer = nil
	}
	return err
}

// useLocked returns an archive and marks it as used now, or returns nil.
func (fs *folders) useLocked(file store.File) *folder {
	at := slices.IndexFunc(fs.all, func(f *folder) bool { return f.file == file })
	if at < 0 {
		return nil
	}
	fs.all[at].used = time.Now()
	return fs.all[at]
}

// findOrAddLocked returns an archive, and adds an empty one if it is new. To make room, it may delete an abandoned
// archive. The caller holds fs.mu.
func (fs *folders) findOrAddLocked(file store.File) (*folder, error) {
	if f := fs.useLocked(file); f != nil {
		return f, nil
	}
	if len(fs.all) == maxFolders {
		oldest := slices.MinFunc(fs.all, func(a, b *folder) int { return a.used.Compare(b.used) })
		if time.Since(oldest.used) < abandonedAfter {
			return nil, errTooManyFolders
		}
		fs.removeLocked(oldest)
	}

	if err := durable.MakeFolder(fs.cfg.Dir); err != nil {
		return nil, err
	}

	// The digest is not validated yet, so it must not become a path.
	f := &folder{file: file, dir: filepath.Join(fs.cfg.Dir, rand.Text()), used: time.Now()}
	f.turns = semaphore.NewWeighted(parallelDeliveries)

	// This store never downloads, because the sender brings every part. So it has no needed files, no sources, and no
	// function to ask for a part. Seed lets it copy the chunks that this machine's bundles already have.
	f.store = store.NewShared(store.Config{
		Dir: f.dir, Seed: fs.cfg.Bundles, Logger: fs.cfg.Logger,
		Needs:   func() *store.Needs { return nil },
		Sources: func() []string { return nil },
	}, signed.MaxArchive, nil)
	fs.all = append(fs.all, f)
	fs.wake.Send()
	return f, nil
}

// complete returns an archive if all of it is here, and otherwise nil. It marks the archive as used.
// The caller may use only the fields file, store and turns, because the others need fs.mu.
func (fs *folders) complete(file store.File) *folder {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	f := fs.useLocked(file)
	if f == nil {
		return nil
	}
	if !f.store.Has(file) {
		return nil
	}
	return f
}

// discard deletes an archive.
func (fs *folders) discard(file store.File) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.useLocked(file); f != nil {
		fs.removeLocked(f)
	}
}

// discardUnlessUploaded deletes an archive, unless this machine may still have to pass it on to others.
func (fs *folders) discardUnlessUploaded(file store.File) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.useLocked(file); f != nil && !f.uploaded {
		fs.removeLocked(f)
	}
}

func (fs *folders) removeLocked(f *folder) {
	fs.all = slices.DeleteFunc(fs.all, func(other *folder) bool { return other == f })
	// On Windows, this fails while a file is open. expire deletes such leftovers once no archive remains.
	_ = os.RemoveAll(f.dir)
}

// expire deletes the archives that are no longer used, and reports whether any remain.
func (fs *folders) expire() (remain bool) {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	for _, f := range slices.Clone(fs.all) {
		if time.Since(f.used) >= folderLifetime {
			fs.removeLocked(f)
		}
	}
	if len(fs.all) == 0 { // This also covers what the node had before a restart.
		_ = os.RemoveAll(fs.cfg.Dir)
	}
	return len(fs.all) > 0
}

// keepExpiring deletes unused archives until ctx ends.
func (fs *folders) keepExpiring(ctx context.Context) {
	for {
		var again <-chan time.Time
		if fs.expire() { // some folders remain
			again = time.After(abandonedAfter)
		}
		if !fs.wake.Wait(ctx, again) {
			return
		}
	}
}
