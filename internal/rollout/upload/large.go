package upload

// If a majority of the voters lacks a bundle's large files, the leader answers the bundle file with AwaitsPieces.
// The workstation then asks which pieces the leader lacks, and sends them, until a majority has them all.
// It then sends the bundle file again, which starts the rollout.
//
// After a transient error, the workstation begins again with the bundle file, because a new leader may not know it.
// The leader keeps what it has received, so nothing is sent twice.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/rollout/bundles"
	"pace-node/internal/store"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
)

const (
	// copyTimeout is how long the voters may copy the large files without any progress.
	copyTimeout = 5 * time.Minute
	// copyPoll is the shortest time between two questions about that copy. An honest leader delays its answer anyway.
	copyPoll = 200 * time.Millisecond
	// copyStepsPerPiece limits how often a leader can report progress of the copy, so that even a hacked one cannot
	// go on for ever. An honest leader reports about one step for each piece.
	copyStepsPerPiece = 4 * maxSends
)

var errForeignPiece = api.Refuse("the leader asked for data that is not in the bundle, so the upload was ended",
	"Check that pacectl and the node have the same version. If they do, the leader may be hacked.")

// Push is a signed bundle that is ready for its upload.
type Push struct {
	File   []byte // the bundle file
	Policy fleet.Policy
	// ReadPiece returns a piece of the bundle's large files. It must be safe for concurrent use.
	ReadPiece func(signed.Piece) ([]byte, error)
	// Recheck is called before the bundle file is sent again, which may be hours after it was signed.
	// Its error ends the push. It may be nil.
	Recheck func() error
	// Progress is called often, but never twice at once. It may be nil.
	Progress func(Progress)
}

// Progress says what an upload waits for. At most one of its fields is set.
type Progress struct {
	Left     int64 // the bytes that the leader lacks
	Uncopied int64 // once the leader has them all: the bytes that other voters must still copy
}

// Send uploads the bundle and its large files, and returns once the rollout has started. It sends only what the leader
// lacks, and continues after a lost connection or with a new leader. send must be safe for concurrent use.
func (p Push) Send(ctx context.Context, send api.Caller) error {
	if p.Progress == nil {
		p.Progress = func(Progress) {}
	}
	receiver := pushOver(api.Push, send, func(left int64) { p.Progress(Progress{Left: left}) })

	err := Send(ctx, receiver, p.File, p.Policy)
	if !errors.Is(err, errAwaitsPieces) {
		return err
	}
	u, err := newPieceUpload(p, send)
	if err != nil {
		return err
	}

	for {
		// Count each round as a failure, until there is progress again. Otherwise a leader could answer Complete and
		// AwaitsPieces in turn for ever.
		err := u.sendPieces(ctx)
		u.failures++
		if err != nil {
			if mayRetry := u.pauseAfter(ctx, err); !mayRetry {
				return err
			}
		}

		err = u.sendFileAgain(ctx, receiver)
		if !errors.Is(err, errAwaitsPieces) {
			return err
		}
		if u.failures > uploadRetries {
			return errEndless
		}
	}
}

// pieceUpload is the upload of one bundle's large files.
type pieceUpload struct {
	push   Push
	send   api.Caller
	ref    api.UploadRef
	window *store.Window

	copyStepsLeft int // how many more reports of the voters' copy count as progress; see copyStepsPerPiece

	reporting async.KeyedLock[struct{}] // guards left, and is held while Progress runs, which may take long
	left      int64                     // the bytes that the leader lacks

	mu       sync.Mutex             // guards the fields below while pieces are in flight
	sends    map[signed.Piece]uint8 // for each piece of the bundle: how often a leader has accepted it
	failures int                    // since the last progress
}

func newPieceUpload(p Push, send api.Caller) (*pieceUpload, error) {
	archive := bytes.NewReader(p.File)
	if _, err := signed.ReadHeader(archive); err != nil {
		return nil, err
	}
	files, err := signed.LargeFiles(archive)
	if err != nil {
		return nil, err
	}

	sends := map[signed.Piece]uint8{}
	for _, file := range files {
		for _, piece := range file.Pieces {
			sends[piece] = 0
		}
	}
	return &pieceUpload{
		push: p, send: send, ref: api.UploadRef{Bundle: bundles.Identify(p.File).Digest},
		window: store.UploadWindow(), sends: sends, copyStepsLeft: len(sends) * copyStepsPerPiece,
	}, nil
}

// sendFileAgain sends the bundle file once more. If a majority of the voters has all pieces, the rollout starts.
func (u *pieceUpload) sendFileAgain(ctx context.Context, receiver Receiver) error {
	for {
		var err error
		if u.push.Recheck != nil {
			err = u.push.Recheck()
		}
		if err == nil {
			// Send has retried other errors already. But an upload of hours should also outlast a slow election.
			if err = Send(ctx, receiver, u.push.File, u.push.Policy); !api.HasCode(err, wire.CodeNotLeader) {
				return err
			}
		}

		u.failures++
		if mayRetry := u.pauseAfter(ctx, err); !mayRetry {
			return err
		}
	}
}

// pauseAfter waits before a retry, if err is worth one.
func (u *pieceUpload) pauseAfter(ctx context.Context, err error) (mayRetry bool) {
	if !isTransient(err) && !api.HasCode(err, wire.CodeNotLeader) {
		return false
	}
	return pauseAfter(ctx, u.failures)
}

// sendPieces sends the pieces that the leader lacks. It returns once a majority of the voters has all pieces, or at
// the first error.
func (u *pieceUpload) sendPieces(ctx context.Context) error {
	lastProgress := time.Now()
	var uncopied int64 // in the previous answer
	for {
		asked := time.Now()
		wanted, err := callWithTimeout(ctx, api.NextPieces, u.send, u.ref)
		if err != nil || wanted.Complete {
			return err
		}
		// Let the window learn the link's own delay from this small request. On a slow link, each piece takes many
		// seconds. With only pieces to measure, the window would mistake that time for the link's delay, and grow.
		u.window.Observe(0, time.Since(asked))

		if len(wanted.Pieces) > 0 {
			if err := u.sendBatch(ctx, wanted); err != nil {
				return err
			}
			lastProgress = time.Now()
			continue
		}

		// The leader has all pieces, and the other voters still copy them.
		if wanted.Uncopied < uncopied && u.copyStepsLeft > 0 {
			u.copyStepsLeft--
			u.failures = 0
			lastProgress = time.Now()
		}
		uncopied = wanted.Uncopied
		if time.Since(lastProgress) > copyTimeout {
			return api.Refuse(fmt.Sprintf("the leader has the large files, but the other voters have not copied "+
				"any of them for %s, so nothing was pushed", display.Span(copyTimeout)),
				"A retry sends only what is missing. To see whether the voters are online, run: pacectl status")
		}
		u.push.Progress(Progress{Uncopied: uncopied})
		if !async.Sleep(ctx, copyPoll-time.Since(asked)) {
			return ctx.Err()
		}
	}
}

// sendBatch sends the wanted pieces, several at once.
func (u *pieceUpload) sendBatch(ctx context.Context, wanted api.WantedPieces) error {
	pieces, err := signed.DecodePieces(wanted.Pieces)
	if err != nil {
		return errForeignPiece
	}
	u.left = wanted.Left
	return u.window.Pipeline(ctx, pieces, u.sendPiece)
}

func (u *pieceUpload) sendPiece(ctx context.Context, piece signed.Piece) error {
	if err := u.checkWanted(piece); err != nil {
		return err
	}
	data, err := u.push.ReadPiece(piece)
	if err != nil {
		return err
	}

	request := api.PieceRequest{UploadRef: u.ref, Data: store.Compress(data)}
	began := time.Now()
	if _, err := callWithTimeout(ctx, api.PutPiece, u.send, request); err != nil {
		return err
	}
	u.window.Observe(int64(piece.Size), time.Since(began))

	return u.noteAccepted(ctx, piece)
}

// noteAccepted records and reports that the leader has a piece.
func (u *pieceUpload) noteAccepted(ctx context.Context, piece signed.Piece) error {
	u.mu.Lock()
	u.sends[piece]++
	u.failures = 0
	u.mu.Unlock()

	unlock, err := u.reporting.Take(ctx, struct{}{})
	if err != nil {
		return err
	}
	defer unlock()
	u.left = max(u.left-int64(piece.Size), 0)
	u.push.Progress(Progress{Left: u.left})
	return nil
}

// checkWanted returns an error if no honest leader would ask for a piece now.
func (u *pieceUpload) checkWanted(piece signed.Piece) error {
	u.mu.Lock()
	defer u.mu.Unlock()

	sends, inBundle := u.sends[piece]
	switch {
	case !inBundle:
		return errForeignPiece
	case sends >= maxSends:
		return errEndless
	}
	return nil
}

func callWithTimeout[In, Out any](ctx context.Context, op api.Op[In, Out], send api.Caller, in In) (Out, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	return op.Call(ctx, send, in)
}
