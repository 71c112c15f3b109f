package rollout

import (
	"context"
	"encoding/json"
	"io"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/bundle/list"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/async"
)

// This file lists the files of a push. That unpacks its archive, which can take seconds and much memory.

// listLifetime is how long a list of files is cached, so that a client can fetch it page by page with one unpacking.
const listLifetime = 30 * time.Second

// listQueue identifies a queue of requests, which unpack their archives one after another.
//
// There are several queues so that a hacked CI pipeline cannot keep an operator waiting. The pipeline could send many
// requests, or push an archive that is slow to unpack. Neither enters the queue for an operator's own pushes.
type listQueue struct {
	limitedLogin  bool   // the request is from an account with fewer rights, such as a pipeline's
	limitedSigner string // the push's key if that key signs only for some machines, as a pipeline's does; else ""
}

// listings lets each queue unpack one archive at a time, and keeps its latest list.
type listings struct {
	unpacking async.KeyedLock[listQueue]
	latest    sync.Map // from listQueue to *listing
}

type listing struct {
	digest string // of the bundle's file
	files  []signed.File
}

// ListFiles returns one page of a push's files, after the first request.Skip. The voters must still keep that push.
func (s *Service) ListFiles(ctx context.Context, from api.Sender, request api.FilesRequest) (api.FileList, error) {
	push, err := s.keptPush(request.Number)
	if err != nil {
		return api.FileList{}, err
	}
	files, err := s.filesOf(ctx, push, listQueue{limitedLogin: from.Limited, limitedSigner: push.LimitedSigner()})
	if err != nil {
		return api.FileList{}, err
	}

	return api.FileList{Serial: push.Serial, Total: len(files), Files: pageOf(files, request.Skip)}, nil
}

// ListEntries returns one page of the places to which a push sends its files, after the first request.Skip.
// It needs no cache, because the list is at the start of the archive.
func (s *Service) ListEntries(ctx context.Context, from api.Sender, request api.FilesRequest) (api.EntryList, error) {
	push, err := s.openPush(ctx, request.Number)
	if err != nil {
		return api.EntryList{}, err
	}
	all, err := s.listOf(ctx, push, from.Limited)
	if err != nil {
		return api.EntryList{}, err
	}

	page := all.Outline()
	page.Entries = pageOf(page.Entries, request.Skip)
	return api.EntryList{Serial: push.Serial, Total: len(all.Entries), Outline: page}, nil
}

// ReadArchive returns the part of a push's archive that follows its first request.Skip bytes.
func (s *Service) ReadArchive(ctx context.Context, _ api.Sender, request api.FilesRequest) (api.ArchivePart, error) {
	push, err := s.openPush(ctx, request.Number)
	if err != nil {
		return api.ArchivePart{}, err
	}
	if _, err := io.Copy(io.Discard, io.LimitReader(push.archive, int64(request.Skip))); err != nil {
		return api.ArchivePart{}, err
	}

	data, err := io.ReadAll(io.LimitReader(push.archive, wire.MaxAnswer/2)) // It grows by a third in JSON.
	return api.ArchivePart{Data: data}, err
}

// listOf returns the list of a push, which is empty if the push has none.
func (s *Service) listOf(ctx context.Context, push *storedPush, limitedLogin bool) (list.List, error) {
	if !push.header.Files {
		return list.List{}, nil
	}

	queue := listQueue{limitedLogin: limitedLogin, limitedSigner: push.LimitedSigner()}
	unlock, err := s.listings.unpacking.Take(ctx, queue)
	if err != nil {
		return list.List{}, err
	}
	defer unlock()
	encoded, err := signed.ReadFileList(interruptible{ctx, push.archive}, list.MaxUntrusted)
	if err != nil {
		return list.List{}, err
	}
	return list.DecodeUntrusted(encoded)
}

// pageOf returns as many items as fit into one answer, after the first skip.
func pageOf[T any](items []T, skip int) []T {
	items = items[min(max(skip, 0), len(items)):]
	room := wire.MaxAnswer / 2 // in bytes; it counts only the items, and not the JSON around them
	for i, item := range items {
		encoded, _ := json.Marshal(item)
		if room -= len(encoded); room < 0 {
			return items[:i]
		}
	}
	return items
}

// filesOf returns all files of a push. The result is read-only.
func (s *Service) filesOf(ctx context.Context, push *fleet.Push, queue listQueue) ([]signed.File, error) {
	unlock, err := s.listings.unpacking.Take(ctx, queue)
	if err != nil {
		return nil, err
	}
	defer unlock()

	if latest, ok := s.listings.latest.Load(queue); ok && latest.(*listing).digest == push.Digest {
		return latest.(*listing).files, nil
	}

	stored, err := s.openPush(ctx, push.Number)
	if err != nil {
		return nil, err
	}
	files, err := signed.List(interruptible{ctx, stored.archive})
	if err != nil {
		return nil, err
	}

	// The timer must not refer to the list, or a replaced list would stay in memory until the timer fires.
	s.listings.latest.Store(queue, &listing{digest: push.Digest, files: files})
	time.AfterFunc(listLifetime, func() { s.listings.forget(queue, push.Digest) })
	return files, nil
}

// forget drops the queue's cached list, unless the list of another bundle has replaced it.
func (l *listings) forget(queue listQueue, digest string) {
	if latest, ok := l.latest.Load(queue); ok && latest.(*listing).digest == digest {
		l.latest.CompareAndDelete(queue, latest)
	}
}

// interruptible is a reader that fails once its context has ended. A canceled request thus stops unpacking.
type interruptible struct {
	ctx    context.Context
	reader io.Reader
}

func (r interruptible) Read(buffer []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.reader.Read(buffer)
}
