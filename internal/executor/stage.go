package executor

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// A bundle's archive has only a signed list of pieces for each large file. To stage such a file is to write a copy
// of it, from content that the node sends, before the attempt starts. That may take an hour, so it blocks nothing else.
// This package never opens, links or clones a file of the node, which could keep that file open for writing.

const (
	// stagedDir, in Home.Dir, has the staged files of one bundle. Each is named by its largeFile.ID.
	stagedDir = "staged"
	// stagedLifetime is how long staged files wait for their attempt, which never comes if their push was stopped.
	stagedLifetime = 7 * 24 * time.Hour
	// stagingPatience is how long stage waits for an earlier call, which may still be ending after the node hung up.
	stagingPatience = 10 * time.Second
	// stagingSaveGap is the least time between two saves of the inventory, which may list thousands of files.
	stagingSaveGap = 5 * time.Second
	// syncGap is the bytes between two syncs of a large file. On a slow disk, one sync of gigabytes would show no
	// progress for many minutes, and would delay the syncs of all other programs.
	syncGap = 32 << 20
)

// ErrNotStaged means that a bundle cannot start, because one of its large files is missing or was touched.
var ErrNotStaged = errors.New("a large file of the bundle must be copied again")

// largeFile is a large file of a verified bundle.
type largeFile struct {
	Name   string      `json:"name"` // in the bundle, with forward slashes
	Mode   fs.FileMode `json:"mode"`
	Pieces []byte      `json:"pieces"` // as signed.Pieces.Encode writes them
	Size   int64       `json:"size"`
	// ID is equal for files of two bundles if one can stand in for the other: they have the same content and mode.
	// Within a bundle it is unique, so that a script which edits one of two equal files does not change the other.
	ID string `json:"id"`
}

// describeLargeFiles gives the large files of a verified archive their modes and ids.
func describeLargeFiles(listed []signed.LargeFile) ([]largeFile, error) {
	var files []largeFile
	twins := map[string]int{} // how many files so far have this content and mode
	for _, file := range listed {
		entry := &tar.Header{Typeflag: signed.TypeLarge, Name: file.Name, Mode: file.Mode}
		if err := checkName(entry); err != nil {
			return nil, err
		}
		mode, pieces := unpackedMode(entry), file.Pieces.Encode()
		kind := fmt.Sprintf("%x-%o", sha256.Sum256(pieces), mode)
		twins[kind]++
		id := fmt.Sprint(kind, "-", twins[kind])
		files = append(files, largeFile{Name: file.Name, Mode: mode, Pieces: pieces, Size: file.Pieces.Size(), ID: id})
	}
	return files, nil
}

// stage returns the large files of a bundle that this machine lacks, by their index in signed.LargeFiles.
// input starts with the bundle's header and the start of its archive; see signed.Start.
// If offered names exactly the lacking files, stage first reads their content from the rest of input, and stages them.
// In any case it deletes the staged files that this bundle does not need.
func (a *applier) stage(ctx context.Context, request Request, offered []int, input io.Reader) ([]int, error) {
	select {
	case a.staging <- struct{}{}:
		defer func() { <-a.staging }()
	case <-time.After(stagingPatience):
		return nil, ErrBusy
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	files, err := a.receiveList(request, input)
	if err != nil {
		return nil, err
	}
	lacking := a.inventory.keepStagedFor(files)
	if len(lacking) == 0 || !slices.Equal(lacking, offered) {
		return lacking, nil
	}

	wanted := pick(files, lacking)
	err = a.checkRoom(wanted)
	if err == nil {
		err = a.writeStaged(ctx, wanted, input)
	}

	// Leave nothing behind on a disk that is too full. The deleted files are then lacking too, so check the room
	// again, to report how much space the bundle needs in all.
	if _, lacksRoom := errors.AsType[*durable.NoRoomError](err); lacksRoom || durable.IsDiskFull(err) {
		a.inventory.dropStaged()
		return nil, cmp.Or(a.checkRoom(pick(files, a.inventory.keepStagedFor(files))), err)
	}
	return nil, err
}

func pick(files []largeFile, indexes []int) (picked []largeFile) {
	for _, index := range indexes {
		picked = append(picked, files[index])
	}
	return picked
}

// receiveList verifies the start of a bundle file, and returns its large files. It refuses what start refuses.
// Otherwise a key that signs only for staging could make root parse and store its files on a production machine.
func (a *applier) receiveList(request Request, file io.Reader) ([]largeFile, error) {
	s, _, err := a.current()
	if err != nil {
		return nil, err
	}
	header, err := signed.ReadHeader(file)
	if err != nil {
		return nil, err
	}
	if _, _, err := a.authorize(s, header, request, a.previewLabels); err != nil {
		return nil, err
	}
	listed, err := header.ReadLargeFiles(file)
	if err != nil {
		return nil, err
	}
	return describeLargeFiles(listed)
}

// checkRoom returns a *durable.NoRoomError if files do not fit into Home.Dir.
func (a *applier) checkRoom(files []largeFile) error {
	var size int64
	for _, file := range files {
		size += file.Size
	}
	space, _ := a.SpaceOf(a.home.Dir) // If the space is unknown, try anyway.
	return space.CheckRoom(a.home.Dir, size)
}

// writeStaged stages files, whose content follows in input without gaps. After an error, the complete ones stay.
func (a *applier) writeStaged(ctx context.Context, files []largeFile, input io.Reader) (err error) {
	if err := durable.MakeFolder(a.home.Dir); err != nil {
		return err
	}
	// The folder needs no sync. If a power cut loses it, its files are staged again.
	if err := os.MkdirAll(filepath.Join(a.home.Dir, stagedDir), 0o700); err != nil {
		return err
	}
	allowSleep := a.Power.StayAwake()
	defer allowSleep()
	defer func() { err = errors.Join(err, a.inventory.save()) }()

	saved := time.Now()
	for _, file := range files {
		path := filepath.Join(stagedDir, file.ID)
		written, err := writeVerified(ctx, filepath.Join(a.home.Dir, path), file, input)
		if err != nil {
			return fmt.Errorf("cannot copy %.100q: %w", file.Name, err)
		}
		a.inventory.add(path, record{ID: file.ID, Stamp: written, Hashed: time.Now().Unix()})

		if time.Since(saved) >= stagingSaveGap {
			if err := a.inventory.save(); err != nil {
				return err
			}
			saved = time.Now()
		}
	}
	return nil
}

var errNotSigned = fmt.Errorf("%w: the content is not what was signed", signed.ErrDamaged)

// readVerified calls use with each piece of file, after it has verified that piece. It reads no more than the signed
// size from content. The error wraps signed.ErrDamaged if content is wrong, short or unreadable.
func readVerified(ctx context.Context, file largeFile, content io.Reader, use func(data []byte) error) error {
	pieces, err := signed.DecodePieces(file.Pieces)
	if err != nil {
		return err
	}

	buffer := make([]byte, min(file.Size, signed.MaxPiece))
	for _, piece := range pieces {
		if err := ctx.Err(); err != nil {
			return err
		}
		data := buffer[:piece.Size]
		switch _, err := io.ReadFull(content, data); {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), durable.IsUnreadable(err):
			return errNotSigned
		case err != nil:
			return err
		case signed.PieceOf(data) != piece:
			return errNotSigned
		}
		if err := use(data); err != nil {
			return err
		}
	}
	return nil
}

// writeVerified creates a sparse file at path with the signed content of file, and syncs it.
// After an error, the file is gone.
func writeVerified(ctx context.Context, path string, file largeFile, content io.Reader) (_ stamp, err error) {
	out, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return stamp{}, err
	}
	defer func() {
		if err != nil {
			out.Close()
			os.Remove(path)
		}
	}()

	sparse := &durable.SparseWriter{File: out}
	unsynced := 0
	err = readVerified(ctx, file, content, func(data []byte) error {
		if _, err := sparse.Write(data); err != nil {
			return err
		}
		if unsynced += len(data); unsynced < syncGap {
			return nil
		}
		unsynced = 0
		return out.Sync()
	})
	if err != nil {
		return stamp{}, err
	}

	if err := errors.Join(out.Truncate(file.Size), os.Chmod(path, file.Mode), out.Sync(), out.Close()); err != nil {
		return stamp{}, err
	}
	return stampOf(path)
}

// removeOldStaged deletes the staged files if no file was added to them for stagedLifetime.
func (a *applier) removeOldStaged() {
	info, err := os.Stat(filepath.Join(a.home.Dir, stagedDir))
	if err == nil && time.Since(info.ModTime()) > stagedLifetime {
		a.inventory.dropStaged()
	}
}
