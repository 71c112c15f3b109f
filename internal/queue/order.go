package queue

import "cmp"

// This file decides which job gets the next free worker.
// A helper may hang for many machines. A healthy machine must then wait for at most one timeout.

// line is a group of waiting jobs. A lower line goes first.
type line uint8

const (
	firstAttempts line = iota // also a new request for a machine that has not failed, such as a deferred one
	retries
	retriesAfterTimeout // each may hold a worker for another timeout
)

func (m *machine) nextLine() line {
	switch {
	case m.record.Attempts == 0, m.hasNews && !HasFailed(m.record):
		return firstAttempts
	case m.timedOut && !m.hasNews:
		return retriesAfterTimeout
	}
	return retries
}

// Compare is negative if the waiting job a should get a worker before b. Within a line, the oldest goes first.
//
// But once a first attempt has timed out, the newest first attempt goes first, until none is left. The older ones may
// be from the same command, and hang too.
func (q *Queue) Compare(a, b Job) int {
	x, y := a.machine, b.machine
	if x.line == firstAttempts && y.line == firstAttempts && q.newestFirst {
		return y.requested.Compare(x.requested)
	}
	return cmp.Or(cmp.Compare(x.line, y.line), a.Added.Compare(b.Added))
}

// noteOrder updates q.newestFirst after m's job.
func (q *Queue) noteOrder(m *machine) {
	if q.newestFirst = q.newestFirst || (m.timedOut && m.line == firstAttempts); !q.newestFirst {
		return
	}
	for _, other := range q.machines {
		if other.phase == waiting && other.line == firstAttempts {
			return
		}
	}
	q.newestFirst = false
}
