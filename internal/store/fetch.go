package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/signed"
)

// This file downloads the pieces of a bundle, from the voters or from a neighbour. After an error, the pieces that
// have arrived stay for the next download.

// Fetch downloads a bundle's missing pieces from the voters, and asks the voters in preferred first.
// The error is ErrNoCopy if there is a piece that no voter has. The caller has called MakeRoom.
func (s *Pieces) Fetch(ctx context.Context, bundle string, preferred ...string) error {
	missing, err := s.Missing(bundle)
	for err == nil && len(missing) > 0 {
		failure := s.cfg.Files.trySources(preferred, func(source string) error {
			return s.fetchMissing(ctx, bundle, s.cfg.Files.askVoter(source))
		})
		if !errors.Is(failure, ErrNoCopy) {
			return failure
		}

		// Each voter may lack other pieces. So ask them all again, as long as that brings any.
		before := len(missing)
		missing, err = s.Missing(bundle)
		if len(missing) >= before {
			return ErrNoCopy
		}
	}
	return err
}

// FetchFromNeighbour downloads a bundle's missing pieces from n. The caller has called MakeRoom.
func (s *Pieces) FetchFromNeighbour(ctx context.Context, bundle string, n Neighbour) error {
	err := s.fetchMissing(ctx, bundle, s.cfg.Files.askNeighbour(n))
	if errors.Is(err, errMismatch) {
		return fmt.Errorf("%w: it sent wrong data", ErrNeighbour)
	}
	return err
}

// fetchMissing asks one source for a bundle's missing pieces, and stops at the first one that it does not deliver.
// It first waits for any other download of that bundle. It never waits for another bundle's download.
func (s *Pieces) fetchMissing(ctx context.Context, bundle string, ask askSource) error {
	end, err := s.fetching.Take(ctx, bundle)
	if err != nil {
		return err
	}
	defer end()

	missing, err := s.Missing(bundle)
	if err != nil || len(missing) == 0 {
		return err
	}

	// Put keeps count of the bytes that are left, but it cannot see the pieces that arrive for another bundle.
	defer s.editList(bundle, func(l *list) { l.counted = false })

	window := s.cfg.Files.newWindow()
	err = window.Pipeline(ctx, missing, func(ctx context.Context, piece signed.Piece) error {
		if s.has(piece) { // An upload, or the download of another bundle, has brought it meanwhile.
			return nil
		}

		var received int64
		defer s.editList(bundle, func(l *list) { l.arriving -= received })
		data, err := askForPiece(ctx, piece, window, ask, func(size int64) {
			received += size
			s.editList(bundle, func(l *list) { l.arriving += size })
		})
		if err != nil {
			return err
		}
		return s.Put(bundle, piece, data)
	})
	if err != nil {
		return err
	}
	return s.Sync()
}

// askForPiece returns the verified content of a piece. On a slow link, it asks for one small part after another.
// It calls progress with the size of each part that has arrived.
func askForPiece(
	ctx context.Context, piece signed.Piece, window *Window, ask askSource, progress func(size int64),
) ([]byte, error) {
	file := File{Digest: piece.Name(), Size: int64(piece.Size)}
	data := make([]byte, 0, file.Size)
	for offset := int64(0); offset < file.Size; offset = int64(len(data)) {
		size := min(file.Size-offset, window.partSize())

		asked := time.Now()
		part, err := ask(ctx, Part{File: file, Offset: offset, Size: size, OfPiece: true})
		if err != nil {
			return nil, err
		}
		window.Observe(size, time.Since(asked))

		if int64(len(part)) != size {
			return nil, errMismatch
		}
		data = append(data, part...)
		progress(size)
	}

	if signed.PieceOf(data) != piece {
		return nil, errMismatch
	}
	return data, nil
}
