package queue

import (
	"cmp"
	"time"
)

// This file decides which job gets the next free worker.
// A helper may hang for many machines. A healthy machine that is asked for afterwards must not wait for all of them.

// line is a group of waiting jobs. A lower line goes first.
type line uint8

const (
	firstAttempts   line = iota // also a new request for a machine that has not failed, such as a deferred one
	retriesWithNews             // a new request for a machine that has failed
	retries
)

func (m *machine) nextLine() line {
	switch {
	case m.record.Attempts == 0, m.hasNews && !HasFailed(m.record):
		return firstAttempts
	case m.hasNews:
		return retriesWithNews
	}
	return retries
}

// Compare is negative if the waiting job a should get a worker before b. Within a line, the oldest goes first.
//
// But a first attempt that times out makes its neighbours in the line suspect. So the queue then turns to the line's
// other end, or to its newest end if a job has come during that wait.
func (q *Queue) Compare(a, b Job) int {
	x, y := a.machine, b.machine
	if x.line == firstAttempts && y.line == firstAttempts && q.newestFirst {
		return y.requested.Compare(x.requested)
	}
	return cmp.Or(cmp.Compare(x.line, y.line), a.Added.Compare(b.Added))
}

// noteOrder updates q.newestFirst after m's job.
func (q *Queue) noteOrder(m *machine, result Result) {
	hasHung := m.line == firstAttempts && result.TimedOut && result.Stage != StageProbe // A probe holds no worker.
	if !hasHung && !q.newestFirst {
		return
	}

	var newest time.Time
	for _, other := range q.machines {
		if other.phase == waiting && other.line == firstAttempts && other.requested.After(newest) {
			newest = other.requested
		}
	}
	if newest.IsZero() {
		q.newestFirst = false
	} else if hasHung {
		q.newestFirst = !q.newestFirst || newest.After(m.started)
	}
}
