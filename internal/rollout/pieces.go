package rollout

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/store"
	"pace-node/internal/util/async"
)

// This file is how the leader receives a bundle's large files. They come in pieces, after the bundle's file, which
// lists them. So the leader has checked the signature and the room before the first piece travels.
//
// Such an upload holds no lock, and so delays no other push. The other voters copy the pieces while they arrive.
// Once a majority of the voters has them all, the workstation sends the bundle's file again, and that commits the push.

const (
	// The leader asks for pieces in batches, and the other voters copy each batch when the next one begins. A batch
	// takes about batchTime. So if the leader fails, little more than that much of the upload is lost.
	batchTime = 5 * time.Second
	minBatch  = 4 // pieces; also the size of the first batch
	// maxBatch keeps the leader's answer far below wire.MaxAnswer. It must not make batches short on a fast link,
	// because before each batch the leader looks for all pieces on disk. For 16 GiB, that takes about a second.
	maxBatch = 4096

	// copyOrderTimeout is how long a voter may take to count its pieces, and to make room for the others.
	copyOrderTimeout = 10 * time.Second
	// stragglerWait is how long a batch waits for the other voters, once a majority has answered.
	stragglerWait = 500 * time.Millisecond
	// copyWait is the longest that NextPieces waits for the other voters. It asks them every copyPoll meanwhile.
	copyWait = 2 * time.Second
	copyPoll = 200 * time.Millisecond
	// restoreTimeout is how long a rollback waits while the voters make no progress in copying its pieces.
	restoreTimeout = time.Minute
)

// pieceUpload is a push that waits for its pieces.
type pieceUpload struct {
	api.CopyRequest
	asked   signed.Pieces // the latest batch; the leader accepts no other pieces
	askedAt time.Time
}

// nextBatchSize returns how many pieces fit into batchTime, at the speed of the latest batch.
func (u pieceUpload) nextBatchSize(now time.Time) int {
	took := max(now.Sub(u.askedAt), time.Millisecond)
	fits := int(time.Duration(len(u.asked)) * batchTime / took)
	return min(max(fits, minBatch), maxBatch)
}

// pieceUploads has the pushes that wait for their pieces, by the bundle's digest. It is safe for concurrent use.
type pieceUploads struct {
	mu       sync.Mutex
	byBundle map[string]pieceUpload
}

// save records an upload. It forgets the uploads whose list the store has deleted, which limits their number.
func (all *pieceUploads) save(u pieceUpload, pieces *store.Pieces) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byBundle == nil {
		all.byBundle = map[string]pieceUpload{}
	}
	maps.DeleteFunc(all.byBundle, func(bundle string, _ pieceUpload) bool { return !pieces.HasList(bundle) })
	all.byBundle[u.Digest] = u
}

// find returns the upload that a request continues. A limited login may continue only a limited key's upload.
// The error is store.ErrInterrupted, which tells the sender to begin again.
func (all *pieceUploads) find(ref api.UploadRef, from api.Sender) (pieceUpload, error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	u, found := all.byBundle[ref.Bundle]
	if isForbidden := from.Limited && u.LimitedSigner == ""; !found || isForbidden {
		return pieceUpload{}, store.ErrInterrupted
	}
	return u, nil
}

// expectPieces prepares the voters for the large files of an accepted push. It reports whether a majority has them all.
func (s *Service) expectPieces(ctx context.Context, push fleet.Push) (complete bool, err error) {
	request := api.CopyRequest{Bundle: push.Bundle, LimitedSigner: push.LimitedSigner()}
	_, ownErr := s.store.ExpectPieces(ctx, push.Bundle, request.LimitedSigner)
	uncopied, err := s.copyPieces(ctx, request, copyOrderTimeout)
	switch {
	case err != nil:
		return false, err
	case uncopied == 0:
		return true, nil
	case ownErr != nil: // Most voters are ready, but not this one. If its disk is the cause, another one should lead.
		return false, s.explainDisk(ctx, ownErr, "bundle", s.store.PiecesDir)
	}

	s.pieceUploads.save(pieceUpload{CopyRequest: request}, s.store.Pieces)
	return false, nil
}

// copyPieces tells all voters to fetch the pieces that they lack, and returns without waiting for that.
// uncopied is the bytes that the slowest voter of the fastest majority lacks.
// If three voters lack 0, 5 and 70 MB, it is 5 MB.
// Once a majority has answered, copyPieces waits for the other voters only for patience.
func (s *Service) copyPieces(
	ctx context.Context, request api.CopyRequest, patience time.Duration,
) (uncopied int64, _ error) {
	ctx, cancel := context.WithTimeout(ctx, copyOrderTimeout)
	defer cancel()

	var mu sync.Mutex
	var lefts []int64
	var failure, refusal error
	errStillMissing := errors.New("pieces are missing")

	// Majority returns early once most voters have everything. Otherwise it waits for every voter, or for the timeout.
	// Ignore its error, because lefts, failure and refusal say more.
	voters := s.node.View().Voters()
	majority := len(voters)/2 + 1
	const tries = 1
	_ = async.Majority(ctx, voters, tries, func(ctx context.Context, voter fleet.Member) error {
		answer, err := api.OrderCopyPieces.Send(ctx, s.node, voter.ID, request)

		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			failure = fmt.Errorf("%s: %s", s.name(voter.ID), api.ReasonOf(err))
			if api.HasCode(err, wire.CodeRefusedByRule) {
				refusal = failure
			}
			return err
		}
		lefts = append(lefts, max(answer.Left, 0))
		if len(lefts) == majority {
			time.AfterFunc(patience, cancel)
		}
		if answer.Left > 0 {
			return errStillMissing
		}
		return nil
	})

	const cannotCopy = "cannot copy the bundle to a majority of the voters: "
	switch {
	case len(lefts) >= majority:
		slices.Sort(lefts)
		return lefts[majority-1], nil
	case refusal != nil:
		return 0, api.Refuse(cannotCopy+refusal.Error(), "Nothing was changed. Free some space there, and push again.")
	}
	return 0, api.Busy(fmt.Sprint(cannotCopy, failure), "pacectl status")
}

// NextPieces says which pieces of a bundle's large files the leader wants next, and how far the other voters are.
func (s *Service) NextPieces(ctx context.Context, from api.Sender, ref api.UploadRef) (api.WantedPieces, error) {
	u, err := s.pieceUploads.find(ref, from)
	if err != nil {
		return api.WantedPieces{}, err
	}
	batchSize := u.nextBatchSize(time.Now())
	missing, err := s.store.Pieces.Missing(u.Digest)
	if errors.Is(err, store.ErrNoList) {
		return api.WantedPieces{}, store.ErrInterrupted
	}
	if err != nil {
		return api.WantedPieces{}, err
	}

	// A voter that hangs must not slow the workstation down. But at the end, its answer may complete the majority.
	patience := stragglerWait
	if len(missing) == 0 {
		patience = copyOrderTimeout
	}
	uncopied, err := s.copyPieces(ctx, u.CopyRequest, patience)

	// If the workstation has nothing to send, it would only ask again. So wait a moment for the other voters.
	for began := time.Now(); len(missing) == 0 && time.Since(began) < copyWait; {
		if err != nil || uncopied == 0 {
			break
		}
		if !async.Sleep(ctx, copyPoll) {
			return api.WantedPieces{}, ctx.Err()
		}
		uncopied, err = s.copyPieces(ctx, u.CopyRequest, patience)
	}
	if err != nil {
		return api.WantedPieces{}, err
	}
	if uncopied == 0 {
		return api.WantedPieces{Complete: true}, nil
	}

	u.asked = slices.Clone(missing[:min(len(missing), batchSize)])
	u.askedAt = time.Now()
	s.pieceUploads.save(u, s.store.Pieces)
	return api.WantedPieces{Pieces: u.asked.Encode(), Left: missing.Size(), Uncopied: uncopied}, nil
}

// PutPiece stores one of the pieces that NextPieces has asked for.
func (s *Service) PutPiece(ctx context.Context, from api.Sender, request api.PieceRequest) (api.None, error) {
	u, err := s.pieceUploads.find(request.UploadRef, from)
	if err != nil {
		return api.None{}, err
	}
	data, err := store.Decompress(request.Data, signed.MaxPiece)
	if err != nil {
		return api.None{}, api.Refuse(err.Error(), "Push again.")
	}
	piece := signed.PieceOf(data)
	if !slices.Contains(u.asked, piece) || !s.store.Pieces.HasList(u.Digest) {
		return api.None{}, store.ErrInterrupted
	}

	if err := s.store.Pieces.Use(u.Digest, u.LimitedSigner); err != nil {
		return api.None{}, err
	}
	err = s.store.Pieces.Put(u.Digest, piece, data)
	if errors.Is(err, store.ErrNoList) {
		return api.None{}, store.ErrInterrupted
	}
	return api.None{}, s.explainDisk(ctx, err, "bundle", s.store.PiecesDir)
}

// whyGone says why a kept push cannot be pushed again, or returns "" if some voter has all of its large files.
func (s *Service) whyGone(ctx context.Context, push *fleet.Push) string {
	if push.LargeSize == 0 {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, copyOrderTimeout)
	defer cancel()

	var found atomic.Bool
	voters := s.node.View().Voters()
	async.Parallel(voters, len(voters), func(_ int, voter fleet.Member) {
		answer, err := api.OrderPiecesLeft.Send(ctx, s.node, voter.ID, push.Bundle)
		if err == nil && answer.Left == 0 {
			found.Store(true)
			cancel() // One voter is enough.
		}
	})
	if found.Load() {
		return ""
	}
	return fmt.Sprintf("no online voter has the large files of push #%d any more", push.Number)
}

// restorePieces returns once a majority of the voters has the large files of a kept push, which a rollback needs.
// Some voters may have deleted those to make room.
func (s *Service) restorePieces(ctx context.Context, push *fleet.Push) error {
	least := push.LargeSize
	for progressed := time.Now(); least > 0; {
		uncopied, err := s.copyPieces(ctx, api.CopyRequest{Bundle: push.Bundle}, copyOrderTimeout)
		switch {
		case err != nil || uncopied == 0:
			return err
		case uncopied < least:
			least = uncopied
			progressed = time.Now()
		case time.Since(progressed) >= restoreTimeout:
			return api.Refuse(fmt.Sprintf("the voters cannot copy the large files of push #%d", push.Number), goneHint)
		}
		if !async.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
	return nil
}
