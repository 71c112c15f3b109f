package bundles

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/store"
	"pace-node/internal/system/durable"
)

// This file brings a bundle's large files to this machine, when the leader asks for that. The bundle's file comes
// first, because it lists their pieces. copier.go has what a voter fetches by itself.

// keptBundles implements store.PiecesConfig.Kept.
func (s *Store) keptBundles() (kept []store.Kept, known bool) {
	for _, push := range largePushes(s.node.View()) {
		kept = append(kept, store.Kept{Bundle: push.Digest, Owner: push.LimitedSigner(), Required: push.required})
	}
	return kept, s.isVoter()
}

// largePush is a push with large files.
type largePush struct {
	fleet.Push
	required bool // some machine has it, has tried it last, or should get it
}

// largePushes returns the kept pushes that have large files, the newest first. On a learner, it returns none.
func largePushes(v *fleet.View) (pushes []largePush) {
	hasLargeFiles := func(push fleet.Push) bool { return push.LargeSize > 0 }
	if v == nil || v.Rollout() == nil {
		return nil
	}
	if !slices.ContainsFunc(v.Rollout().Pushes, hasLargeFiles) {
		return nil // This saves NeededPushes its pass over all machines.
	}

	needed := v.NeededPushes()
	for _, push := range v.Rollout().Pushes {
		if hasLargeFiles(push) {
			pushes = append(pushes, largePush{Push: push, required: needed[push.Number] >= fleet.NeededNow})
		}
	}
	return pushes
}

// HasAll reports whether this machine has a bundle's file and all of its pieces. It verifies none of them.
func (s *Store) HasAll(b fleet.Bundle) bool {
	if !s.HasUnverified(FileOf(b)) {
		return false
	}
	left, known := s.Pieces.Left(b.Digest)
	return b.LargeSize == 0 || (known && left == 0)
}

// Left returns how many bytes a bundle's download still needs. Until the bundle's file has arrived, nobody knows which
// pieces this machine has already, so they all count.
func (s *Store) Left(b fleet.Bundle) int64 {
	left, known := s.Pieces.Left(b.Digest)
	if !known {
		return s.DownloadLeft() + b.LargeSize
	}
	return max(left-s.Pieces.Arriving(b.Digest), 0)
}

// addList makes sure that s.Pieces has a bundle's list.
// It fetches the bundle's file from a voter if necessary. The caller must verify owner; see store.Shared.FetchOf.
func (s *Store) addList(ctx context.Context, b fleet.Bundle, owner string) error {
	if s.Pieces.HasList(b.Digest) {
		return nil
	}
	if err := s.FetchOf(ctx, owner, FileOf(b)); err != nil {
		return err
	}
	file, err := s.Open(ctx, FileOf(b))
	if err != nil {
		return err
	}
	defer file.Close()

	content := bufio.NewReader(file)
	header, err := signed.ReadHeader(content)
	if err != nil {
		return err
	}
	files, err := signed.LargeFiles(io.LimitReader(content, header.Size))
	if err != nil {
		return err
	}
	return s.Pieces.AddList(b.Digest, owner, files)
}

// ExpectPieces prepares a voter for the pieces of a bundle that is being uploaded, and returns the bytes that it lacks.
// It starts to fetch those that other voters have. owner is the bundle's limited signing key, or "".
//
// If there is no room, the error is a *durable.NoRoomError, or a refusal for a limited key that exceeds its share.
func (s *Store) ExpectPieces(ctx context.Context, b fleet.Bundle, owner string) (left int64, err error) {
	if !s.isVoter() { // A hacked leader must not fill the disks of learners with files that nobody has signed.
		return 0, errors.New("it is not a voter")
	}
	if err := s.addList(ctx, b, owner); err != nil {
		return 0, err
	}
	if err := s.Pieces.Use(b.Digest, owner); err != nil {
		return 0, err
	}

	// The leader asks before each batch, so look for all pieces on disk only when the count says that none is left.
	if left, _ = s.Pieces.Left(b.Digest); left == 0 {
		missing, err := s.Pieces.Missing(b.Digest)
		if err != nil {
			return 0, err
		}
		left = missing.Size()
	}
	if left == 0 {
		return 0, s.Pieces.Sync() // The leader may commit the push after this answer.
	}

	if !s.Pieces.Fits(b.Digest) {
		if err := s.Pieces.MakeRoom(b.Digest, 0); err != nil {
			return 0, err
		}
	}
	s.copier.request(b.Digest)
	return left, nil
}

// LacksRoom reports whether an error of ExpectPieces says that the bundle does not fit. A retry would not help then.
func LacksRoom(err error) bool {
	_, diskIsShort := errors.AsType[*durable.NoRoomError](err)
	return diskIsShort || api.HasCode(err, wire.CodeRefusedByRule)
}

// DownloadPieces makes sure that this machine has all pieces of a bundle, after Download has brought its file.
// It first makes sure that the disk has room for them and for extra more bytes, or returns a *durable.NoRoomError.
func (s *Store) DownloadPieces(ctx context.Context, request api.PrepareRequest, extra int64) error {
	bundle := request.Bundle
	if err := s.addList(ctx, bundle, s.limitedSignerOf(FileOf(bundle))); err != nil {
		return fmt.Errorf("cannot download the bundle: %w", err)
	}
	if err := s.Pieces.MakeRoom(bundle.Digest, extra); err != nil {
		return err
	}

	var err error
	switch {
	case s.HasAll(bundle): // MakeRoom has just counted the pieces.
	case request.Neighbour == "":
		err = s.Pieces.Fetch(ctx, bundle.Digest, request.Voters...)
	default:
		err = s.withNeighbour(ctx, request, func(n store.Neighbour) error {
			return s.Pieces.FetchFromNeighbour(ctx, bundle.Digest, n)
		})
	}
	if err != nil {
		return fmt.Errorf("cannot download the bundle's large files: %w", err)
	}
	return nil
}

// ReadPiece returns the verified content of one of a bundle's pieces. If this machine's copy is missing or damaged, it
// first fetches all such pieces from the voters.
func (s *Store) ReadPiece(ctx context.Context, b fleet.Bundle, piece signed.Piece) ([]byte, error) {
	if data, err := s.Pieces.Read(piece); err == nil {
		return data, nil
	}
	fetchErr := s.Pieces.Fetch(ctx, b.Digest)
	data, err := s.Pieces.Read(piece)
	if err != nil {
		return nil, cmp.Or(fetchErr, err)
	}
	return data, nil
}
