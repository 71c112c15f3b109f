package store

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"pace-node/internal/format/signed"
)

// This file decides how many bytes of a transfer are on their way at once. With one part at a time, a link with 50 ms
// of delay would carry only 5 MB/s. But on a slow link, many parts would wait in a long queue, and so would the
// heartbeats of every machine behind that link. So the bytes in flight are limited by a window, which grows until the
// requests begin to take longer.
//
// Other traffic can delay the requests too, and a smaller window does not help against that. So a transfer whose window
// is at its minimum takes the remaining delay as the others'. It may add its own to that, up to twice its limit in all.

const (
	// MaxInFlight is how many pieces travel at once at most. It bounds the memory of a transfer to a few megabytes.
	MaxInFlight = 16
	maxWindow   = MaxInFlight * signed.MaxPiece
	minWindow   = 8 << 10

	// A transfer lets the queue on its link delay a request by about this much.
	// Raft's heartbeats and commits wait in the same queue, so a voter must be more careful.
	queueDelay      = time.Second
	voterQueueDelay = 150 * time.Millisecond
)

// Window is how many bytes of one transfer may be in flight. The zero value is ready, and starts small.
// It is safe for concurrent use.
type Window struct {
	ofVoter bool // the voters' heartbeats use the same link, so voterQueueDelay applies

	mu      sync.Mutex
	extra   int64         // the bytes above minWindow
	fastest time.Duration // the shortest request so far, which is mostly the link's own delay; 0 before the first
	others  time.Duration // how much other traffic delays a request
}

// UploadWindow returns a Window for an upload to or from the leader. The voters' heartbeats may use the same link.
// It starts with room for a whole small bundle.
func UploadWindow() *Window { return &Window{ofVoter: true, extra: PartSize - minWindow} }

// Size returns the window, in bytes.
func (w *Window) Size() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return minWindow + w.extra
}

// Observe adjusts the window after a request has carried size bytes.
// The window doubles with each round trip, as long as twice the present delay would still be acceptable.
// If the delay is too long, the window halves with each round trip.
func (w *Window) Observe(size int64, took time.Duration) { w.observe(size, w.Size(), took) }

// observe is Observe for a request that was one of inFlight bytes. The window grows to twice that at most.
// Otherwise the quick answer for a short piece would open the window further than the link has ever carried.
func (w *Window) observe(size, inFlight int64, took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.fastest == 0 || took < w.fastest {
		w.fastest = took
	}
	limit := queueDelay
	if w.ofVoter {
		limit = voterQueueDelay
	}

	delay := took - w.fastest
	causesNoQueue := w.extra == 0 && size <= minWindow
	if causesNoQueue && delay < 2*limit { // A longer delay would leave no room, and may come from a busy disk.
		w.others = delay
	}
	w.others = min(w.others, delay)

	// Two transfers take each other for other traffic. Without the bound, they would raise the delay in turn.
	acceptable := min(limit, 2*limit-w.others)

	switch own := delay - w.others; {
	case 2*own <= acceptable:
		w.extra = max(w.extra, min(w.extra+size, 2*inFlight-minWindow, maxWindow))
	case own > acceptable:
		w.extra = max(w.extra-size/2, 0)
	}
}

// Pipeline calls move for each piece, in order, and with as many calls at once as fit into the window.
// At least one call runs, even if its piece is larger than the window. move must report its requests to Observe.
// After the first error, Pipeline starts no more calls, waits for the running ones, and returns that error.
//
// Any other error replaces ErrInterrupted, because it may be the cause. Say one call finds the disk full, and gives up
// the bundle. A second call is then interrupted, and may return first.
func (w *Window) Pipeline(
	ctx context.Context, pieces signed.Pieces, move func(context.Context, signed.Piece) error,
) error {
	type result struct {
		size int64
		err  error
	}
	results := make(chan result)
	var running int
	var inFlight int64 // bytes
	var failure error

	awaitOne := func() {
		ended := <-results
		running--
		inFlight -= ended.size
		if errors.Is(failure, ErrInterrupted) {
			failure = cmp.Or(ended.err, failure)
		} else {
			failure = cmp.Or(failure, ended.err)
		}
	}
	hasRoom := func(size int64) bool {
		return running == 0 || (running < MaxInFlight && inFlight+size <= w.Size())
	}

	for _, piece := range pieces {
		size := int64(piece.Size)
		for !hasRoom(size) {
			awaitOne()
		}
		if failure != nil {
			break
		}
		running++
		inFlight += size
		go func() { results <- result{size: size, err: move(ctx, piece)} }()
	}
	for running > 0 {
		awaitOne()
	}
	return failure
}
