// Package cut cuts files into pieces.
//
// Content is cut at places that depend only on the bytes nearby, so an edit changes only the pieces around it.
// Any other value in this file would move the cuts, and the next push would send everything again.
package cut

import (
	"errors"
	"io"
	"sync"

	"github.com/restic/chunker"

	"pace-node/internal/format/signed"
)

// Size says where to cut. After Min bytes, each byte ends the piece with a chance of 1 in 2^bits.
type Size struct{ Min, Max, bits int }

var (
	// Small is for a bundle's file, in which one changed line should cost little. It gives about 24 KiB.
	Small = Size{Min: 8 << 10, Max: 64 << 10, bits: 14}
	// Large is for large files, which would otherwise need millions of pieces. It gives about 250 KiB.
	Large = Size{Min: signed.MinPiece, Max: signed.MaxPiece, bits: 17}
)

// polynomial is a parameter of the hash that chooses the cuts. Any irreducible polynomial works.
const polynomial = chunker.Pol(0x3DA3358B4DC173)

// cutBuffers saves allocations, because a folder may have thousands of files just above signed.MaxSmallFile.
var cutBuffers = sync.Pool{New: func() any { return new([signed.MaxPiece]byte) }}

// Cut reads a file to its end, and calls found for each of its pieces, in order. It stops at an error.
func (size Size) Cut(file io.Reader, found func(signed.Piece) error) error {
	pooled := cutBuffers.Get().(*[signed.MaxPiece]byte)
	defer cutBuffers.Put(pooled)
	buffer := pooled[:size.Max]
	cutter := chunker.NewBase(polynomial,
		chunker.WithBaseBoundaries(uint(size.Min), uint(size.Max)), chunker.WithBaseAverageBits(size.bits))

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
