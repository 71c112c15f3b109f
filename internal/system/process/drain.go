package process

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/util/async"
)

// When a program exits, its children may not have written all of its output yet. For example, after
// "exec > >(tee log)", the shell exits without waiting for tee. So the caller of drain kills the remaining children
// only after all of them have closed the output, or after one of these timeouts.
const (
	drainSilence = 5 * time.Second  // without new output
	drainTimeout = 30 * time.Second // in all
	drainMinimum = time.Second      // the shorter limit in all, if the context has ended
	drainPoll    = 10 * time.Millisecond
)

// drain waits for the last output of a program that has exited.
// progress returns the number of bytes so far, and whether any process can still write.
// drain calls progress again after drainPoll, or when wake has a value. wake may be nil.
func drain(ctx context.Context, progress func() (size int64, open bool), wake <-chan struct{}) {
	began := time.Now()
	lastOutput := began
	var seen int64
	for time.Since(began) < drainTimeout {
		size, open := progress()
		if size != seen {
			seen = size
			lastOutput = time.Now()
		}

		stopping := ctx.Err() != nil && time.Since(began) > drainMinimum
		silent := time.Since(lastOutput) > drainSilence
		if !open || stopping || silent {
			return
		}

		select {
		case <-wake:
		case <-time.After(drainPoll):
		}
	}
}

// pipes follows the output pipes of one program.
type pipes struct {
	size   atomic.Int64 // bytes that have come through all pipes
	open   atomic.Int32 // how many pipes still have a writer
	closed async.Signal // sent whenever a pipe is closed

	mu      sync.Mutex // held during each write, so that no write is in progress once stop has returned
	stopped bool
}

// stop discards all further output, so that the caller may read what it has collected.
func (p *pipes) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
}

func (p *pipes) progress() (size int64, open bool) { return p.size.Load(), p.open.Load() > 0 }

// to returns a value for Stdout or Stderr of an exec.Cmd. It passes the output on to w, and counts as one open pipe.
func (p *pipes) to(w io.Writer) io.Writer {
	p.open.Add(1)
	return &pipe{all: p, to: w}
}

type pipe struct {
	all *pipes
	to  io.Writer
}

func (p *pipe) Write(data []byte) (int, error) {
	p.all.mu.Lock()
	defer p.all.mu.Unlock()
	if p.all.stopped {
		return len(data), nil
	}
	p.all.size.Add(int64(len(data)))
	return p.to.Write(data)
}

// ReadFrom exists to learn when the last writer has closed the pipe. Package exec reads the pipe with io.Copy, which
// calls this method if it exists. The method returns at the end of the pipe, and then counts the pipe as closed.
func (p *pipe) ReadFrom(r io.Reader) (int64, error) {
	defer p.all.closed.Send()
	defer p.all.open.Add(-1)

	// The struct hides this method from io.Copy, which would otherwise call it again.
	return io.Copy(struct{ io.Writer }{p}, r)
}
