package store

import (
	"cmp"
	"context"
	"sync"
	"time"

	"pace-node/internal/signed"
)

// This file keeps several pieces on their way at once. With one request at a time, a link with 50 ms of delay would
// carry only 5 MB/s. But on a slow link, many requests would wait in a long queue, and so would the heartbeats of
// every machine behind that link. So the bytes in flight are limited by a window, which follows the link's speed.

const (
	// maxInFlight is how many pieces travel at once at most. It bounds the memory of a transfer to a few megabytes.
	maxInFlight = 16
	maxWindow   = maxInFlight * signed.MaxPiece

	// maxQueueDelay is how much longer than the fastest request a request may take, before the window shrinks.
	// It is half of the time after which voters elect a new leader.
	maxQueueDelay = 400 * time.Millisecond
)

// Window is how many bytes of one transfer may be in flight. The zero value is ready, and starts small.
// It is safe for concurrent use.
type Window struct {
	mu      sync.Mutex
	extra   int64         // the bytes above minPartSize
	fastest time.Duration // the shortest request so far, which is mostly the link's own delay; 0 before the first
}

// Size returns the window, in bytes.
func (w *Window) Size() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return minPartSize + w.extra
}

// Observe adjusts the window after a request has carried size bytes.
// While requests are fast, the window doubles with each round trip. While they are slow, it halves.
func (w *Window) Observe(size int64, took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.fastest == 0 || took < w.fastest {
		w.fastest = took
	}
	if took <= w.fastest+maxQueueDelay {
		w.extra = min(w.extra+size, maxWindow)
	} else {
		w.extra = max(w.extra-size/2, 0)
	}
}

// Pipeline calls move for each piece, in order, and with as many calls at once as fit into the window.
// At least one call runs, even if its piece is larger than the window. move must report its requests to Observe.
// After the first error, Pipeline starts no more calls, waits for the running ones, and returns that error.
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
		failure = cmp.Or(failure, ended.err)
	}
	hasRoom := func(size int64) bool {
		return running == 0 || (running < maxInFlight && inFlight+size <= w.Size())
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
