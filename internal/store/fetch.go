package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/format/signed"
)

// This file downloads the pieces of a bundle, from the voters or from a neighbour. After an error, the pieces that
// have arrived stay for the next download.

// Fetch downloads a bundle's missing pieces from the voters, and asks the voters in preferred first.
// The error is ErrNoCopy if there is a piece that no voter has. The caller has called MakeRoom.
func (s *Pieces) Fetch(ctx context.Context, bundle string, preferred ...string) error {
	return s.withMissing(ctx, bundle, func(missing signed.Pieces) error {
		// Each voter may lack other pieces. So ask them all again, as long as that brings any.
		for {
			before := len(missing)
			latest := ErrNoList
			err := s.cfg.Files.trySources(preferred, func(source string) error {
				if s.HasList(bundle) { // Otherwise the latest error says why the store has given up.
					latest = s.fetchPieces(ctx, bundle, missing, s.cfg.Files.askVoter(source))
					missing = s.skipStored(missing)
				}
				return latest
			})
			if !errors.Is(err, ErrNoCopy) || len(missing) == before {
				return err
			}
		}
	})
}

// FetchFromNeighbour downloads a bundle's missing pieces from n. The caller has called MakeRoom.
func (s *Pieces) FetchFromNeighbour(ctx context.Context, bundle string, n Neighbour) error {
	err := s.withMissing(ctx, bundle, func(missing signed.Pieces) error {
		return s.fetchPieces(ctx, bundle, missing, s.cfg.Files.askNeighbour(n))
	})
	if errors.Is(err, errMismatch) {
		return fmt.Errorf("%w: it sent wrong data", ErrNeighbour)
	}
	return err
}

// withMissing calls download with a bundle's missing pieces, if there are any.
// It first waits for any other download of that bundle.
func (s *Pieces) withMissing(ctx context.Context, bundle string, download func(missing signed.Pieces) error) error {
	end, err := s.fetching.Take(ctx, bundle)
	if err != nil {
		return err
	}
	defer end()

	missing, err := s.Missing(bundle)
	if err != nil || len(missing) == 0 {
		return err
	}
	if err := download(missing); err != nil {
		return err
	}
	s.editList(bundle, func(l *list) { l.counted = false }) // Some pieces may have made room for others meanwhile.
	return s.Sync()
}

// skipStored returns pieces from the first one that the store lacks.
// It is far cheaper than Missing, which may have to look for 100,000 files.
func (s *Pieces) skipStored(pieces signed.Pieces) signed.Pieces {
	for len(pieces) > 0 && s.has(pieces[0]) {
		pieces = pieces[1:]
	}
	return pieces
}

// fetchPieces asks one source for a bundle's missing pieces, and stops at the first one that it does not deliver.
func (s *Pieces) fetchPieces(ctx context.Context, bundle string, missing signed.Pieces, ask askSource) error {
	window := s.cfg.Files.newWindow()
	left := missing.Size() // s.mu guards it.
	return window.Pipeline(ctx, missing, func(ctx context.Context, piece signed.Piece) error {
		if err := s.fetchPiece(ctx, bundle, piece, window, ask); err != nil {
			return err
		}

		// Put keeps count of the bytes that are left, but it cannot see the pieces that arrive for another bundle.
		s.editList(bundle, func(l *list) {
			left -= int64(piece.Size)
			l.left = min(l.left, left)
		})
		return nil
	})
}

// fetchPiece makes sure that the store has a piece. If the download of another bundle is fetching it, fetchPiece waits
// for that. So a video travels only once, even if ten pushes have it.
func (s *Pieces) fetchPiece(
	ctx context.Context, bundle string, piece signed.Piece, window *Window, ask askSource,
) error {
	end, err := s.asking.Take(ctx, piece.Name())
	if err != nil {
		return err
	}
	defer end()
	if s.has(piece) {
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
