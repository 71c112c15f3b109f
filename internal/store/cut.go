package store

import (
	"errors"
	"io"
	"sync"

	"github.com/restic/chunker"

	"pace-node/internal/format/signed"
)

// pieceBits gives pieces about 250 KiB on average. After signed.MinPiece bytes, each byte ends the piece with a chance
// of 1 in 2^pieceBits. Another value would move the cuts, so the next push would send all large files again.
const pieceBits = 17

// cutBuffers saves allocations, because a folder may have thousands of files just above signed.MaxSmallFile.
var cutBuffers = sync.Pool{New: func() any { return new([signed.MaxPiece]byte) }}

// CutPieces reads a large file to its end, and calls found for each of its pieces, in order. It stops at an error.
// The cuts depend only on the bytes nearby, so an edit changes only the pieces around it.
func CutPieces(file io.Reader, found func(signed.Piece) error) error {
	buffer := cutBuffers.Get().(*[signed.MaxPiece]byte)
	defer cutBuffers.Put(buffer)
	cutter := chunker.NewBase(chunkPolynomial,
		chunker.WithBaseBoundaries(signed.MinPiece, signed.MaxPiece), chunker.WithBaseAverageBits(pieceBits))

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

		size := cutter.NextSplitPoint(buffer[:filled])
		if size < 0 { // A full buffer always has a cut, so this is the rest of the file.
			return found(signed.PieceOf(buffer[:filled]))
		}
		if err := found(signed.PieceOf(buffer[:size])); err != nil {
			return err
		}
		filled = copy(buffer[:], buffer[size:filled])
	}
}
