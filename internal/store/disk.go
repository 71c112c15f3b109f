package store

// This file reads and writes a store's folder. It needs no running node, so backups use it too.

import (
	"bufio"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"pace-node/internal/bundle/cut"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/system/durable"
)

var (
	// errDamaged also is fs.ErrNotExist, because a damaged file counts as missing.
	errDamaged     = fmt.Errorf("it is damaged: %w", fs.ErrNotExist)
	errInvalidTree = fmt.Errorf("%w: its digest, its sizes or its lists of pieces are wrong", signed.ErrDamaged)
)

// Digest returns the SHA-256 of data, in lowercase hex.
func Digest(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// readVerified returns the content of the file in dir that is named after digest.
func readVerified(dir, digest string) ([]byte, error) {
	path := filepath.Join(dir, digest)
	data, err := readStart(path)
	if durable.IsUnreadable(err) || (err == nil && Digest(data) != digest) {
		return nil, fmt.Errorf("%s: %w", path, errDamaged)
	}
	return data, err
}

// readStart reads a file, but no more than any piece or secret has. A damaged file system may give a file any size.
func readStart(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}

	data := make([]byte, min(info.Size(), signed.MaxPiece+1))
	size, err := file.ReadAt(data, 0)
	if err != nil && err != io.EOF {
		return nil, err
	}
	return data[:size], nil
}

// ReadPiece returns the verified content of a piece in the store's folder dir.
// The error wraps fs.ErrNotExist if the piece is missing or damaged.
func ReadPiece(dir string, piece signed.Piece) ([]byte, error) {
	data, err := readVerified(dir, piece.Name())
	if err == nil && len(data) != int(piece.Size) { // The file is intact, so the list is wrong.
		return nil, fs.ErrNotExist
	}
	return data, err
}

// AddPiece stores data as a piece in the folder dir, which must exist. The content is synced, but the folder is not.
// A node that starts with that folder keeps the piece if the fleet's state names a bundle that has it.
func AddPiece(dir string, data []byte) error {
	return writePiece(dir, signed.PieceOf(data), data, (*os.File).Sync)
}

// writePiece replaces a piece's file. It calls flush before the file gets its name.
// On Windows, it waits while a virus scanner has the new file open, or a reader has the damaged one open.
func writePiece(dir string, piece signed.Piece, data []byte, flush func(*os.File) error) error {
	temp, err := os.CreateTemp(dir, durable.TempMark)
	if err != nil {
		return err
	}
	if _, err = temp.Write(data); err == nil {
		err = flush(temp)
	}
	if err = cmp.Or(err, temp.Close()); err == nil {
		err = durable.Replace(temp.Name(), filepath.Join(dir, piece.Name()))
	}
	if err != nil {
		_ = os.Remove(temp.Name()) // It may have filled the disk.
	}
	return err
}

// Contents is all pieces of a bundle. A piece may appear several times.
type Contents struct {
	Lists signed.Pieces // the root first
	File  signed.Pieces // the bundle's file, in order
	Large []signed.LargeFile
}

// WithoutLarge returns the pieces that a machine needs to read the bundle's file.
func (c Contents) WithoutLarge() signed.Pieces { return slices.Concat(c.Lists, c.File) }

// ReadContents lists the pieces of a bundle in the store's folder dir. Pass each to ReadPiece to get its content.
// The error wraps fs.ErrNotExist if a piece that names others is missing or damaged.
func ReadContents(dir string, b fleet.Bundle) (Contents, error) {
	return walk(b, func(piece signed.Piece) ([]byte, error) { return ReadPiece(dir, piece) })
}

// maxDepth is how many levels of lists the largest file needs, with one to spare.
const maxDepth = 4

// walk reads a bundle's lists, from the root down. After an error, the result has the pieces that are known so far.
//
// Nothing marks a piece as a list. Say a file has 5 MB. Its root has 108 bytes, so that must be a list. It names three
// pieces with 7 kB together, which must be lists too. They name 200 pieces with exactly 5 MB: those are the file.
func walk(b fleet.Bundle, read func(signed.Piece) ([]byte, error)) (c Contents, _ error) {
	root, err := Root(b)
	if err != nil {
		return c, err
	}

	// A level consists of lists as long as it is smaller than the file.
	level := signed.Pieces{root}
	for depth := 0; level.Size() < b.Size; depth++ {
		if depth == maxDepth {
			return c, errInvalidTree
		}
		c.Lists = append(c.Lists, level...)

		var next signed.Pieces
		for _, list := range level {
			encoded, err := read(list)
			if err != nil {
				return c, err
			}
			entries, err := signed.DecodePieces(encoded)
			next = append(next, entries...)
			if err != nil || int64(len(next)) > b.Size/int64(cut.Small.Min)+1 { // Each piece takes a file.
				return c, errInvalidTree
			}
		}
		level = next
	}
	if level.Size() != b.Size {
		return c, errInvalidTree
	}
	c.File = level
	if b.LargeSize == 0 {
		return c, nil
	}

	file := &Reader{Pieces: c.File, ReadPiece: read}
	files, err := largeFilesIn(bufio.NewReader(file))
	if err != nil {
		return c, cmp.Or(file.Err, err)
	}
	if signed.PiecesOf(files).Size() != b.LargeSize {
		return c, errInvalidTree
	}
	c.Large = files
	return c, nil
}

// Root returns the piece that identifies a bundle. It validates b, which may come from another machine.
func Root(b fleet.Bundle) (signed.Piece, error) {
	root, valid := PieceNamed(b.Digest, cmp.Or(b.ListSize, b.Size))
	validSize := b.Size > 0 && b.Size <= signed.MaxSize
	validLargeSize := b.LargeSize >= 0 && b.LargeSize <= signed.MaxLarge
	if !valid || !validSize || !validLargeSize {
		return signed.Piece{}, errInvalidTree
	}
	return root, nil
}

// PieceNamed is the reverse of Piece.Name. The name and the size may come from another machine, and be invalid.
func PieceNamed(name string, size int64) (piece signed.Piece, valid bool) {
	if !terms.ValidDigest(name) || size <= 0 || size > signed.MaxPiece {
		return signed.Piece{}, false
	}
	_, _ = hex.Decode(piece.Digest[:], []byte(name)) // A valid digest is hex.
	piece.Size = uint32(size)
	return piece, true
}

// Reader reads the content of pieces as one stream, and holds one piece in memory.
type Reader struct {
	Pieces    signed.Pieces // not read yet
	ReadPiece func(signed.Piece) ([]byte, error)
	Err       error // of ReadPiece; whoever reads the stream may only report that it ends early

	rest []byte // of the latest piece
}

func (r *Reader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 {
		if len(r.Pieces) == 0 {
			return 0, io.EOF
		}
		if r.rest, r.Err = r.ReadPiece(r.Pieces[0]); r.Err != nil {
			return 0, r.Err
		}
		r.Pieces = r.Pieces[1:]
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// eachName calls visit for each entry of dir. It reads in batches, because there may be hundreds of thousands.
func eachName(dir string, visit func(name string)) error {
	const batchSize = 1000

	folder, err := os.Open(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer folder.Close()

	for {
		names, err := folder.Readdirnames(batchSize)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		for _, name := range names {
			visit(name)
		}
	}
}

// IsDiskError reports whether err is about this machine's disk, so that another source would not help.
func IsDiskError(err error) bool {
	_, noRoom := errors.AsType[*durable.NoRoomError](err)
	_, ofFile := errors.AsType[*fs.PathError](err)
	_, ofRename := errors.AsType[*os.LinkError](err)
	return noRoom || ofFile || ofRename
}
