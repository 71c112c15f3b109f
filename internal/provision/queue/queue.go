// Package queue decides which machine is configured next, and when a failed one is retried.
//
// The package is pure. Time and randomness are arguments, and the caller serializes all calls.
package queue

import (
	"container/heap"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/wire"
)

const (
	// Hold is how long a finished machine counts as a duplicate, while its services restart.
	Hold = time.Minute
	// staleIntervals is how many discovery intervals a job may wait before it is refused.
	staleIntervals = 2
	// requeueDelay is the wait of a machine that could not be queued or started, through no fault of its own.
	requeueDelay = 2 * time.Second
)

// Source is how a machine came to the queue.
type Source uint8

// The sources.
const (
	SourceDiscovery Source = iota // a query of all members
	SourceEvent                   // the machine's announcement
	SourceRetry                   // its wait has ended
	SourceOperator                // pacectl apply
)

// Verdict is the result of adding or starting a job.
type Verdict string

// The verdicts.
const (
	Accepted  Verdict = "accepted"
	RunsAgain Verdict = "runs_again" // accepted, to follow the current run
	Duplicate Verdict = "duplicate"
	NotDue    Verdict = "not_due"
	Full      Verdict = "full"
	Stale     Verdict = "stale"
	Paused    Verdict = "paused" // decided by the caller
)

// Refusals are the verdicts that reject a job.
var Refusals = []Verdict{Duplicate, NotDue, Full, Stale, Paused}

// Config configures a Queue.
type Config struct {
	Interval time.Duration  // between discovery rounds
	Capacity int            // machines that may wait for a worker
	Random   func() float64 // in [0, 1), for jitter
}

// Request asks for a run on one machine.
type Request struct {
	ID     string
	Source Source
	Age    time.Duration // since the machine was seen
	BootID string        // empty if unknown
}

// Job is a run that was taken from the queue. The caller must pass it to Finish.
type Job struct {
	ID      string
	Added   time.Time
	Record  fleet.Provision // before this run
	machine *machine
}

type phase uint8

const (
	idle    phase = iota
	waiting       // from Add to Start
	running       // from Start to Finish
)

// machine is what the queue knows about one member.
type machine struct {
	id        string
	record    fleet.Provision
	phase     phase
	again     bool // another run follows the current one
	added     time.Time
	due       time.Time // of the next retry, or zero
	heldUntil time.Time
	notReady  time.Time // since when it has answered NotReady, or zero
}

// Queue is the provisioning queue of one leader, for one term.
type Queue struct {
	cfg      Config
	machines map[string]*machine
	failing  map[string]bool
	waiting  int
	// First attempts go before retries, so that broken machines cannot delay new ones.
	first, retries []*machine
	timers         timers
}

// New returns a queue that continues the work recorded in v.
func New(now time.Time, cfg Config, v *fleet.View) *Queue {
	q := &Queue{cfg: cfg, machines: map[string]*machine{}, failing: map[string]bool{}}
	for member := range v.Members() {
		m := &machine{id: member.ID, record: member.Provision}
		q.machines[m.id] = m
		q.trackFailing(m)
		if !m.record.Parked && (m.record.Due != 0 || m.record.Asked) {
			q.schedule(m, now.Add(remainingWait(now, m.record)))
		}
	}
	return q
}

// Record returns what the fleet's state should hold for a machine.
func (q *Queue) Record(id string) fleet.Provision {
	if m := q.machines[id]; m != nil {
		return m.record
	}
	return fleet.Provision{}
}

// Needs reports whether a machine with this status needs a run.
// A digest that differs from the record means that a leader failed between configuring and committing.
func (q *Queue) Needs(id string, status wire.QueryAnswer) bool {
	r := q.Record(id)
	if status.Exempt {
		return r.Asked || !r.Exempt
	}
	return status.Wants || r.Asked || r.Attempts > 0 || status.ConfigDigest != r.ConfigDigest
}

// Add is the only way into the queue, for all sources.
func (q *Queue) Add(now time.Time, r Request) Verdict {
	m := q.machines[r.ID]
	if m == nil {
		m = &machine{id: r.ID}
		q.machines[r.ID] = m
	}
	operator := r.Source == SourceOperator
	rebooted := r.BootID != "" && m.record.BootID != "" && r.BootID != m.record.BootID
	// A request older than one interval is not a duplicate: a second run costs less than a missed one.
	force := operator || r.Age >= q.cfg.Interval
	// A machine that was shut down stays held when it restarts, or the two would loop.
	held := now.Before(m.heldUntil) && (!rebooted || lastResult(m.record) == ShutDown)
	reconnected := m.record.ErrorKind == kindUnreachable && (rebooted || r.Source == SourceEvent)
	m.record.Asked = m.record.Asked || operator

	switch {
	case m.phase == running && force:
		m.again = true
		return RunsAgain
	case m.phase != idle, held && !force:
		return Duplicate
	case !operator && m.record.Parked && !rebooted, !operator && now.Before(m.due) && !reconnected:
		return NotDue
	}

	m.heldUntil, m.due, m.record.Parked, m.record.Due = time.Time{}, time.Time{}, false, 0
	if m.record.FirstSeen == 0 {
		m.record.FirstSeen = now.Unix()
	}
	if q.waiting >= q.cfg.Capacity {
		q.schedule(m, now.Add(requeueDelay))
		return Full
	}
	m.phase, m.added = waiting, now
	q.waiting++
	if m.record.Attempts == 0 {
		q.first = append(q.first, m)
	} else {
		q.retries = append(q.retries, m)
	}
	return Accepted
}

// Take returns the next job. It counts as waiting until Start, so the caller can probe the machine first.
func (q *Queue) Take() (Job, bool) {
	for _, line := range []*[]*machine{&q.first, &q.retries} {
		for len(*line) > 0 {
			m := (*line)[0]
			*line = (*line)[1:]
			if q.current(m) {
				return Job{ID: m.id, Added: m.added, Record: m.record, machine: m}, true
			}
		}
	}
	return Job{}, false
}

// Start marks a job as running. It returns Stale if the job has waited too long, or its machine was removed.
func (q *Queue) Start(now time.Time, j Job) Verdict {
	if !q.current(j.machine) || now.Sub(j.Added) > staleIntervals*q.cfg.Interval {
		return Stale
	}
	q.setPhase(j.machine, running)
	return Accepted
}

// Prune drops the machines that are not members in v.
func (q *Queue) Prune(v *fleet.View) {
	for id, m := range q.machines {
		if _, member := v.Member(id); !member {
			q.setPhase(m, idle)
			delete(q.machines, id)
			delete(q.failing, id)
		}
	}
}

// current reports whether m still belongs to the queue. Its id may have been removed and added again.
func (q *Queue) current(m *machine) bool { return q.machines[m.id] == m }

// setPhase moves m to idle or running.
func (q *Queue) setPhase(m *machine, p phase) {
	if m.phase == waiting {
		q.waiting--
	}
	m.phase = p
}

// Pending reports whether a run of the machine has yet to start.
func (q *Queue) Pending(id string) bool {
	m := q.machines[id]
	return m != nil && (m.phase == waiting || m.again || !m.due.IsZero() && m.record.Due == 0)
}

// Stats are the queue's gauges.
type Stats struct {
	Waiting int           // machines that wait for a worker
	Tracked int           // machines that wait, run or are held
	Oldest  time.Duration // the longest current wait
}

// Stats looks at every machine.
func (q *Queue) Stats(now time.Time) Stats {
	s := Stats{Waiting: q.waiting}
	for _, m := range q.machines {
		if m.phase != idle || now.Before(m.heldUntil) {
			s.Tracked++
		}
		if m.phase == waiting {
			s.Oldest = max(s.Oldest, now.Sub(m.added))
		}
	}
	return s
}

// Due returns the machines whose wait has ended, which the caller must add with SourceRetry.
func (q *Queue) Due(now time.Time) (ids []string) {
	for len(q.timers) > 0 && !now.Before(q.timers[0].at) {
		if t := heap.Pop(&q.timers).(timer); q.current(t.machine) && t.machine.due.Equal(t.at) {
			ids = append(ids, t.machine.id)
		}
	}
	return ids
}

// NextDue returns when to call Due again, if ever.
func (q *Queue) NextDue() (time.Time, bool) {
	if len(q.timers) == 0 {
		return time.Time{}, false
	}
	return q.timers[0].at, true
}

func (q *Queue) schedule(m *machine, at time.Time) {
	m.due = at
	heap.Push(&q.timers, timer{at, m})
}

// timer is a scheduled retry. It is void if the machine's due time has changed since.
type timer struct {
	at      time.Time
	machine *machine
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
