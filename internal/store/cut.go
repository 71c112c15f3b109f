package store

import (
	"bytes"
	"errors"
	"io"
	"sync"

	"github.com/restic/chunker"

	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
)

// Content is cut at places that depend only on the bytes nearby, so an edit changes only the pieces around it.
// Any other value in this file would move the cuts, and the next push would send everything again.

// pieceSize says where to cut. After min bytes, each byte ends the piece with a chance of 1 in 2^bits.
type pieceSize struct{ min, max, bits int }

var (
	// small is for a bundle's file, in which one changed line should cost little. It gives about 24 KiB.
	small = pieceSize{min: 8 << 10, max: 64 << 10, bits: 14}
	// large is for large files, which would otherwise need millions of pieces. It gives about 250 KiB.
	large = pieceSize{min: signed.MinPiece, max: signed.MaxPiece, bits: 17}
)

const (
	// polynomial is a parameter of the hash that chooses the cuts. Any irreducible polynomial works.
	polynomial = chunker.Pol(0x3DA3358B4DC173)
	// minList is the fewest entries of a list, apart from the last list of a level. The average is twice that.
	minList = 32
)

// cutBuffers saves allocations, because a folder may have thousands of files just above signed.MaxSmallFile.
var cutBuffers = sync.Pool{New: func() any { return new([signed.MaxPiece]byte) }}

// cut reads a file to its end, and calls found for each of its pieces, in order. It stops at an error.
func (size pieceSize) cut(file io.Reader, found func(signed.Piece) error) error {
	pooled := cutBuffers.Get().(*[signed.MaxPiece]byte)
	defer cutBuffers.Put(pooled)
	buffer := pooled[:size.max]
	cutter := chunker.NewBase(polynomial,
		chunker.WithBaseBoundaries(uint(size.min), uint(size.max)), chunker.WithBaseAverageBits(size.bits))

	for filled := 0; ; {
		read, err := io.ReadFull(file, buffer[filled:])
		atEnd := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !atEnd {
			return err
		}
		filled += read
		if filled == 0 {
			return nil
		}

		end := cutter.NextSplitPoint(buffer[:filled])
		if end < 0 { // A full buffer always has a cut, so this is the rest of the file.
			return found(signed.PieceOf(buffer[:filled]))
		}
		if err := found(signed.PieceOf(buffer[:end])); err != nil {
			return err
		}
		filled = copy(buffer, buffer[end:filled])
	}
}

// CutLarge reads a large file to its end, and calls found for each of its pieces, in order. It stops at an error.
func CutLarge(file io.Reader, found func(signed.Piece) error) error { return large.cut(file, found) }

// Tree is a bundle's file, or the archive of a run's folder, in pieces.
type Tree struct {
	Bundle fleet.Bundle            // without Serial
	Pieces map[signed.Piece][]byte // the content of the lists and of the file
	Large  []signed.LargeFile      // their content is not in Pieces
}

// Cut cuts a file into pieces, and lists them in further pieces, until one piece is left: the root.
// A file of one piece is its own root. A file of 60 MB has about 2,500 pieces, 40 lists and the root list.
// So one changed line costs a few short lists, and not the digests of all pieces.
func Cut(file []byte) Tree {
	tree := Tree{Bundle: fleet.Bundle{Size: int64(len(file))}, Pieces: map[signed.Piece][]byte{}}

	var level signed.Pieces
	rest := file
	_ = small.cut(bytes.NewReader(file), func(piece signed.Piece) error { // Reading from memory cannot fail.
		level = append(level, piece)
		tree.Pieces[piece] = rest[:piece.Size]
		rest = rest[piece.Size:]
		return nil
	})

	for len(level) > 1 {
		var lists, entries signed.Pieces
		for i, piece := range level {
			entries = append(entries, piece)
			endsList := len(entries) >= minList && piece.Digest[0]%minList == 0
			if endsList || i == len(level)-1 {
				encoded := entries.Encode()
				list := signed.PieceOf(encoded)
				tree.Pieces[list] = encoded
				lists = append(lists, list)
				entries = nil
			}
		}
		level = lists
		tree.Bundle.ListSize = int64(level[0].Size)
	}
	if len(level) == 1 {
		tree.Bundle.Digest = level[0].Name()
	}

	// Ignore an error: a run's folder has no header, and the leader explains an invalid bundle.
	tree.Large, _ = largeFilesIn(bytes.NewReader(file))
	tree.Bundle.LargeSize = signed.PiecesOf(tree.Large).Size()
	return tree
}

// largeFilesIn reads the start of a bundle's file.
func largeFilesIn(file io.Reader) ([]signed.LargeFile, error) {
	if _, err := signed.ReadHeader(file); err != nil {
		return nil, err
	}
	return signed.LargeFiles(file)
}
