package store

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"pace-node/internal/api"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/async"
)

// Pieces is the store of the large files of bundles. It is safe for concurrent use.
//
// A large file is never stored whole. Each of its pieces is a file of at most signed.MaxPiece bytes, named after its
// digest. So pushes share their common pieces, and an interrupted transfer continues with the pieces that are missing.
// A piece is verified when it arrives, and each time it is read. Its source needs no trust.
//
// For each bundle, the store has a list of that bundle's pieces. A piece stays as long as some list names it.
// lists.go says how long a list stays, and room.go what goes first when the disk is short of space.
// In all methods, bundle is the digest of a bundle's file.
type Pieces struct {
	cfg      PiecesConfig
	fetching async.KeyedLock[string] // held while a bundle's pieces are downloaded
	asking   async.KeyedLock[string] // held while one piece is downloaded, by its name

	// sweeping is held while pieces are deleted, and while a list is added. So a piece that a new list names is either
	// gone before that list counts its missing pieces, or it stays. Take it before mu.
	sweeping sync.Mutex

	mu         sync.Mutex
	lists      map[string]*list // by bundle
	hasOrphans bool             // there may be pieces that no list names
}

// PiecesConfig configures a Pieces store.
type PiecesConfig struct {
	Dir string // created on first use

	// Files is this machine's store of bundle files. Pieces come from the same sources, and with the same requests.
	Files *Shared
	// Kept returns the bundles with large files that the fleet's state names, the newest first.
	// known is false on a learner, whose state names no bundles.
	Kept func() (bundles []Kept, known bool)
	// Space returns the disk space of Dir.
	Space func() (durable.DiskSpace, error)

	Logger *slog.Logger
}

// Kept is a bundle that the fleet's state names. A limited signing key may sign only for some machines.
type Kept struct {
	Bundle   string // the digest of its file
	Owner    string // the limited signing key that has pushed it, or ""
	Required bool   // some machine has it, or should get it; any other bundle is kept only for a rollback
}

// errNoPiece is a refusal, so that trySources on the asking machine knows that this copy is missing or damaged.
var errNoPiece = api.Refuse("the machine has no undamaged copy of a large file", "")

// OpenPieces returns the store in cfg.Dir. It continues with the lists and pieces that an earlier process has left.
func OpenPieces(cfg PiecesConfig) *Pieces {
	s := &Pieces{cfg: cfg, lists: map[string]*list{}}
	s.loadLists()
	return s
}

func (s *Pieces) path(piece signed.Piece) string { return filepath.Join(s.cfg.Dir, piece.Name()) }

// has reports whether the piece's file exists with the right size. It does not read the file.
func (s *Pieces) has(piece signed.Piece) bool {
	info, err := os.Stat(s.path(piece))
	return err == nil && info.Size() == int64(piece.Size)
}

// Missing returns the pieces of a bundle that the store lacks, in the order of the bundle's files.
// It looks for each piece on disk, and remembers the total for Left.
// The error wraps ErrNoList if the store has no list for the bundle.
func (s *Pieces) Missing(bundle string) (missing signed.Pieces, err error) {
	all, err := s.readList(bundle)
	if err != nil {
		return nil, err
	}
	for _, piece := range all {
		if !s.has(piece) {
			missing = append(missing, piece)
		}
	}

	s.editList(bundle, func(l *list) {
		l.counted = true
		l.left = missing.Size()
	})
	return missing, nil
}

// Left returns the bytes of a bundle's pieces that the store lacks. It uses the remembered total, if there is one.
// known is false if the store has no list for the bundle.
func (s *Pieces) Left(bundle string) (left int64, known bool) {
	l, known := s.listOf(bundle)
	if !known || l.counted {
		return l.left, known
	}
	missing, err := s.Missing(bundle)
	return missing.Size(), err == nil
}

// Arriving returns the part of Left that a running download has received, but not stored yet.
// On a slow link, a piece takes minutes, so only this number shows that the download makes progress.
func (s *Pieces) Arriving(bundle string) int64 {
	l, _ := s.listOf(bundle)
	return l.arriving
}

// Read returns a piece's verified content. It deletes a damaged piece, so that it is fetched again.
func (s *Pieces) Read(piece signed.Piece) ([]byte, error) {
	data, err := os.ReadFile(s.path(piece))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, errNoPiece
	case err != nil:
		return nil, err
	case signed.PieceOf(data).Digest != piece.Digest:
		s.cfg.Logger.Warn("The file "+s.path(piece)+" is damaged, and will be fetched again. "+
			"If this repeats, check the disk", "event", "file-damaged")
		_ = os.Remove(s.path(piece)) // If that fails, the next read tries again.
		s.forgetCounts()
		return nil, errNoPiece
	case len(data) != int(piece.Size): // The file is intact, so the request is wrong.
		return nil, errNoPiece
	}
	return data, nil
}

// Put stores a piece of a bundle. The caller has verified that data is the piece's content, and that the bundle's list
// names it. If the disk is short of space, the error is a *durable.NoRoomError; see MakeRoom.
// If the store has given up the bundle meanwhile, the error is ErrNoList.
//
// After a power cut, a piece is either complete or missing. Call Sync to make sure that it is not missing.
func (s *Pieces) Put(bundle string, piece signed.Piece, data []byte) error {
	if s.has(piece) {
		return nil
	}
	// Other programs may have used up the room since MakeRoom.
	if err := s.space().CheckRoom(s.cfg.Dir, int64(piece.Size)); err != nil {
		if err := s.MakeRoom(bundle, 0); err != nil {
			return err
		}
	}

	if err := s.write(piece, data); err != nil {
		if durable.IsDiskFull(err) { // A quota can be full although the disk has free space.
			s.abandon(bundle)
		}
		return err
	}
	if !s.HasList(bundle) { // The sweep for that list may have missed this piece.
		s.abandon(bundle)
		return ErrNoList
	}
	s.editList(bundle, func(l *list) { l.left = max(l.left-int64(piece.Size), 0) })
	return nil
}

func (s *Pieces) write(piece signed.Piece, data []byte) error {
	// The temporary file goes into the folder of the lists. That has few entries, so cleanup after a crash is quick.
	temp, err := os.CreateTemp(s.listsDir(), durable.TempMark)
	if err != nil {
		return err
	}
	err = durable.WriteAndClose(temp, data, 0o600)
	if err == nil {
		err = os.Rename(temp.Name(), s.path(piece))
	}
	if err != nil {
		_ = os.Remove(temp.Name()) // It may have filled the disk.
	}
	return err
}

// Sync returns once all stored pieces survive a power cut.
func (s *Pieces) Sync() error { return durable.SyncFolder(s.cfg.Dir) }

// Serve answers another machine's request for a part of a piece.
func (s *Pieces) Serve(part Part) ([]byte, error) {
	piece, isPiece := pieceNamed(part.File.Digest, part.File.Size)
	if !isPiece {
		return nil, errNoPiece
	}
	if !part.isValid() {
		return nil, errInvalidPart
	}

	// Verify the piece only for its first part. On a slow link, a piece travels in dozens of parts.
	if part.Offset == 0 {
		data, err := s.Read(piece)
		if err != nil {
			return nil, err
		}
		return data[:part.Size], nil
	}

	data, err := readPart(s.path(piece), part)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errNoPiece
	}
	return data, err
}

// pieceNamed is the reverse of Piece.Name. The name may come from another machine, and be invalid.
func pieceNamed(name string, size int64) (piece signed.Piece, valid bool) {
	if !terms.ValidDigest(name) || size <= 0 || size > signed.MaxPiece {
		return signed.Piece{}, false
	}
	_, _ = hex.Decode(piece.Digest[:], []byte(name)) // A valid digest is hex.
	piece.Size = uint32(size)
	return piece, true
}

// Verify reads all pieces, and deletes those that are damaged.
func (s *Pieces) Verify(ctx context.Context) {
	_ = s.eachStored(func(piece signed.Piece) error { // An unreadable piece fails again when somebody needs it.
		_, _ = s.Read(piece)
		return ctx.Err()
	})
	s.forgetCounts() // Somebody may also have deleted pieces.
}

// eachStored calls visit for each piece on disk, until visit fails. It skips files whose names are no digests.
func (s *Pieces) eachStored(visit func(signed.Piece) error) error {
	dir, err := os.Open(s.cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()

	// Read the folder in batches, because it may have hundreds of thousands of entries.
	const batchSize = 1000
	for {
		files, err := dir.Readdir(batchSize)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("cannot list %s: %w", s.cfg.Dir, err)
		}

		for _, file := range files {
			size := min(max(file.Size(), 1), signed.MaxPiece) // A damaged piece may have any size.
			piece, isPiece := pieceNamed(file.Name(), size)
			if !isPiece {
				continue
			}
			if err := visit(piece); err != nil {
				return err
			}
		}
	}
}
