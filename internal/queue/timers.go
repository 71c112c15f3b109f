package queue

import (
	"container/heap"
	"time"
)

// Due returns a request for each machine whose wait has ended. It removes their timers, so the caller must pass
// the requests to Add.
func (q *Queue) Due(now time.Time) []Request {
	var requests []Request
	for len(q.timers) > 0 && !now.Before(q.timers[0].at) {
		next := heap.Pop(&q.timers).(timer)
		// A timer stays in the heap when its machine is removed or rescheduled. Drop such a timer here.
		if q.isCurrent(next.machine) && next.machine.due.Equal(next.at) {
			requests = append(requests, Request{ID: next.machine.id, Source: next.source})
		}
	}
	return requests
}

// NextDue returns when to call Due again, if ever. The earliest timer may be void, so Due may then return nothing.
func (q *Queue) NextDue() (time.Time, bool) {
	if len(q.timers) == 0 {
		return time.Time{}, false
	}
	return q.timers[0].at, true
}

// schedule makes Due return a request for m at the given time. It replaces m's earlier schedule.
// source becomes the request's Source. obstacle says why m has to wait, for the queue's status.
func (q *Queue) schedule(m *machine, at time.Time, source Source, obstacle Obstacle) {
	m.due = at
	m.obstacle = obstacle
	heap.Push(&q.timers, timer{at: at, machine: m, source: source})
}

// timer is a scheduled request. It is void if the machine's due time has changed since.
type timer struct {
	at      time.Time
	machine *machine
	source  Source
}

// timers implements heap.Interface, earliest first.
type timers []timer

func (t timers) Len() int           { return len(t) }
func (t timers) Swap(i, j int)      { t[i], t[j] = t[j], t[i] }
func (t timers) Less(i, j int) bool { return t[i].at.Before(t[j].at) }
func (t *timers) Push(x any)        { *t = append(*t, x.(timer)) }

func (t *timers) Pop() any {
	last := (*t)[len(*t)-1]
	*t = (*t)[:len(*t)-1]
	return last
}
