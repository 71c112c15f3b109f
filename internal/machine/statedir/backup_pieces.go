package statedir

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"

	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// This file puts the pieces of bundles into a backup, and takes them out again.
//
// A backup holds all large files of a bundle, or none of them, because no machine can run a part of a bundle.
// Each piece is a gzip stream of its own. It needs no name there, because its name is the digest of its content.

// ErrNoRoom means that pieces do not fit into a backup.
var ErrNoRoom = errors.New("it does not fit into the backup")

// AddPieces reads pieces into the backup. The error is ErrNoRoom if they do not fit, or that of read.
// After any error, the backup holds what it held before.
func (b *Backup) AddPieces(pieces signed.Pieces, read func(signed.Piece) ([]byte, error)) error {
	size := pieces.Size()
	if size > signed.MaxUnpacked { // Do not read gigabytes only to find that they do not fit.
		return ErrNoRoom
	}

	room := b.room()
	grown := bytes.NewBuffer(b.pieces)
	grown.Grow(int(min(size, room) + 2*signed.MaxPiece)) // Growing in steps would take twice the memory.
	zipper := gzip.NewWriter(grown)
	held := map[signed.Piece]bool{}
	maps.Copy(held, b.heldPieces)

	for _, piece := range pieces {
		if held[piece] {
			continue
		}
		data, err := read(piece)
		if err != nil {
			return err
		}

		zipper.Reset(grown)
		_, _ = zipper.Write(data) // Writing to memory cannot fail.
		_ = zipper.Close()
		held[piece] = true
		if int64(grown.Len()-len(b.pieces)) > room {
			return ErrNoRoom
		}
	}

	b.pieces = grown.Bytes()
	b.heldPieces = held
	return nil
}

// stagePieces writes the backup's pieces into stagingDir. At its next start, the node finds out from the fleet's
// state which pieces belong to which bundle.
func (d *Dir) stagePieces(pieces []byte) error {
	if len(pieces) == 0 {
		return nil
	}
	if err := durable.MakeFolder(d.file(stagingDir, PiecesDir)); err != nil {
		return err
	}

	return eachPiece(pieces, func(data []byte) error {
		path := d.file(stagingDir, PiecesDir, signed.PieceOf(data).Name())
		return durable.WriteFileAtomic(path, data, fileMode, nil)
	})
}

func eachPiece(pieces []byte, use func(data []byte) error) error {
	var unzipper gzip.Reader
	for rest := bytes.NewReader(pieces); rest.Len() > 0; {
		data, err := nextPiece(&unzipper, rest)
		if err != nil {
			return fmt.Errorf("%w: a piece of a bundle is invalid: %w", ErrBackup, err)
		}
		if err := use(data); err != nil {
			return err
		}
	}
	return nil
}

// nextPiece unpacks the next gzip stream in rest.
func nextPiece(unzipper *gzip.Reader, rest *bytes.Reader) ([]byte, error) {
	if err := unzipper.Reset(rest); err != nil {
		return nil, err
	}
	unzipper.Multistream(false)

	data, err := io.ReadAll(io.LimitReader(unzipper, signed.MaxPiece+1))
	if len(data) > signed.MaxPiece {
		return nil, errors.New("it is too long")
	}
	return data, err
}
