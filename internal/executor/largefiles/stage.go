package largefiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

const (
	// stagedDir, in Config.Dir, has the staged files of one bundle. Each is named by its File.ID.
	stagedDir = "staged"
	// stagedLifetime is how long staged files wait for their attempt, which never comes if their push was stopped.
	stagedLifetime = 7 * 24 * time.Hour
	// stagingSaveGap is the least time between two saves of the index, which may list thousands of files.
	stagingSaveGap = 5 * time.Second
	// syncGap is the bytes between two syncs of a large file. On a slow disk, one sync of gigabytes would show no
	// progress for many minutes, and would delay the syncs of all other programs.
	syncGap = 32 << 20
)

// ErrNotStaged means that a bundle cannot start, because one of its large files is missing or was touched.
var ErrNotStaged = errors.New("a large file of the bundle must be copied again")

// Stage returns the files that this machine lacks, by their index in files.
// If offered names exactly those, Stage first reads their content from input, and stages them.
// In any case it deletes the staged files that are not among files. Only one call may run at a time.
func (c *Copies) Stage(ctx context.Context, files []File, offered []int, input io.Reader) ([]int, error) {
	lacking := c.index.keepStagedFor(files)
	if len(lacking) == 0 || !slices.Equal(lacking, offered) {
		return lacking, nil
	}

	wanted := pick(files, lacking)
	err := c.checkRoom(wanted)
	if err == nil {
		err = c.writeStaged(ctx, wanted, input)
	}

	// Leave nothing behind on a disk that is too full. The deleted files are then lacking too, so check the room
	// again, to report how much space the bundle needs in all.
	if _, lacksRoom := errors.AsType[*durable.NoRoomError](err); lacksRoom || durable.IsDiskFull(err) {
		c.DropStaged()
		return nil, cmp.Or(c.checkRoom(pick(files, c.index.keepStagedFor(files))), err)
	}
	return nil, err
}

func pick(files []File, indexes []int) (picked []File) {
	for _, i := range indexes {
		picked = append(picked, files[i])
	}
	return picked
}

// checkRoom returns a *durable.NoRoomError if files do not fit into Config.Dir.
func (c *Copies) checkRoom(files []File) error {
	var size int64
	for _, file := range files {
		size += file.Size
	}
	space, _ := c.cfg.SpaceOf(c.cfg.Dir) // If the space is unknown, try anyway.
	return space.CheckRoom(c.cfg.Dir, size)
}

// writeStaged stages files, whose content follows in input without gaps. After an error, the complete ones stay.
func (c *Copies) writeStaged(ctx context.Context, files []File, input io.Reader) (err error) {
	if err := durable.MakeFolder(c.cfg.Dir); err != nil {
		return err
	}
	// The folder needs no sync. If a power cut loses it, its files are staged again.
	if err := os.MkdirAll(filepath.Join(c.cfg.Dir, stagedDir), 0o700); err != nil {
		return err
	}
	allowSleep := c.cfg.StayAwake()
	defer allowSleep()
	defer func() { err = errors.Join(err, c.index.save()) }()

	saved := time.Now()
	for _, file := range files {
		path := filepath.Join(stagedDir, file.ID)
		written, err := writeVerified(ctx, filepath.Join(c.cfg.Dir, path), file, input)
		if err != nil {
			return fmt.Errorf("cannot copy %.100q: %w", file.Name, err)
		}
		c.index.add(path, record{ID: file.ID, Stamp: written, Hashed: time.Now().Unix()})

		if time.Since(saved) >= stagingSaveGap {
			if err := c.index.save(); err != nil {
				return err
			}
			saved = time.Now()
		}
	}
	return nil
}

var errNotSigned = fmt.Errorf("%w: the content is not what was signed", signed.ErrDamaged)

// pieceBuffers saves allocations, because a bundle may have thousands of large files.
var pieceBuffers = sync.Pool{New: func() any { return new([signed.MaxPiece]byte) }}

// readVerified calls use with each piece of file, after it has verified that piece. It reads no more than the signed
// size from content. The error wraps signed.ErrDamaged if content is wrong, short or unreadable.
func readVerified(ctx context.Context, file File, content io.Reader, use func(data []byte) error) error {
	pieces, err := signed.DecodePieces(file.Pieces)
	if err != nil {
		return err
	}

	buffer := pieceBuffers.Get().(*[signed.MaxPiece]byte)
	defer pieceBuffers.Put(buffer)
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
func writeVerified(ctx context.Context, path string, file File, content io.Reader) (_ Stamp, err error) {
	out, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return Stamp{}, err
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
		return Stamp{}, err
	}

	if err := errors.Join(out.Truncate(file.Size), os.Chmod(path, file.Mode), out.Sync(), out.Close()); err != nil {
		return Stamp{}, err
	}
	return StampOf(path)
}

// RemoveOldStaged deletes the staged files if no file was added to them for stagedLifetime.
func (c *Copies) RemoveOldStaged() {
	info, err := os.Stat(filepath.Join(c.cfg.Dir, stagedDir))
	if err == nil && time.Since(info.ModTime()) > stagedLifetime {
		c.DropStaged()
	}
}
