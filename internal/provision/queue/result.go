package queue

import (
	"cmp"
	"slices"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/limit"
)

const (
	// MaxRetryAfter limits the wait that a helper may ask for, so that a typo cannot lose a machine forever.
	MaxRetryAfter = 7 * 24 * time.Hour
	// notReadyGrace is how long NotReady is normal. It covers several elections.
	notReadyGrace = 30 * time.Second
	// failingAfter is how many attempts make a machine count as failing.
	failingAfter = 3
)

var backoff = limit.Backoff{First: 5 * time.Second, Max: 10 * time.Minute, Jitter: 0.5}

// The stages of a run. Those that send work to the machine have the name of their wire step.
const (
	StageProbe     = "probe"
	StageInventory = "inventory"
	StageCSR       = "csr"
	StageHelper    = "helper"
	StageShutdown  = "shutdown"
	StageConfigure = "configure"
	StageConfirm   = "confirm" // the leader commits the result
)

// Stages lists the stages in order.
var Stages = []string{StageProbe, StageInventory, StageCSR, StageHelper, StageShutdown, StageConfigure, StageConfirm}

// Outcome is how a run ended.
type Outcome string

// The outcomes.
const (
	Provisioned Outcome = "provisioned"
	ShutDown    Outcome = "shutdown"
	Upgraded    Outcome = "upgraded" // not held, so the next round configures the machine
	Deferred    Outcome = "deferred" // by the helper
	Error       Outcome = "error"
	Exempt      Outcome = "exempt" // the machine takes no work

	// These three change no record.
	Unneeded Outcome = "unneeded"
	Skipped  Outcome = "skipped"   // the job was stale, or the queue was paused
	NotReady Outcome = "not ready" // the machine is busy, or does not know this leader yet
)

// The values of fleet.Provision.ErrorKind.
const (
	kindTransient   = "transient"
	kindUnreachable = "unreachable"
	kindPermanent   = "permanent"
)

// Result describes a finished run.
type Result struct {
	Outcome     Outcome
	Stage       string
	Error       string
	Permanent   bool          // Error: no retry until an operator asks or the machine reboots
	Unreachable bool          // Error: retry as soon as the machine reconnects
	RetryAfter  time.Duration // Deferred: replaces the backoff, unless zero
	Digest      string        // Provisioned: of the new configuration
	BootID      string        // empty if unknown
}

// Finish ends a job, and schedules the next attempt. It returns the outcome that it recorded, or "" for none.
func (q *Queue) Finish(now time.Time, j Job, r Result) Outcome {
	m := j.machine
	if !q.current(m) {
		return ""
	}
	q.setPhase(m, idle)
	again := m.again
	m.again = false

	if r.Outcome != NotReady {
		m.notReady = time.Time{}
	} else if m.notReady = cmp.Or(m.notReady, now); now.Sub(m.notReady) >= notReadyGrace {
		r.Outcome = Error
	}
	if r.Outcome == Unneeded && !m.record.Asked {
		m.record.FirstSeen = 0
		return ""
	}
	if r.Outcome == Unneeded || r.Outcome == Skipped || r.Outcome == NotReady {
		q.schedule(m, now.Add(requeueDelay))
		return ""
	}

	q.record(now, m, r)
	if again {
		m.record.Asked, m.record.Parked, m.record.Due, m.heldUntil = true, false, 0, time.Time{}
		q.schedule(m, now)
	}
	q.trackFailing(m)
	return r.Outcome
}

// record updates m with the result of an attempt.
func (q *Queue) record(now time.Time, m *machine, r Result) {
	p := &m.record
	p.Attempts++
	p.Stage, p.LastError, p.ErrorKind = r.Stage, r.Error, ""
	p.BootID, p.Exempt = cmp.Or(r.BootID, p.BootID), r.Outcome == Exempt
	// Views share the old slice, so it must not be appended to in place.
	outcome := fleet.Outcome{At: now.Unix(), Stage: r.Stage, Result: string(r.Outcome), Error: r.Error}
	p.Outcomes = append(slices.Clip(p.Outcomes), outcome)

	switch {
	case r.Outcome == Upgraded:
	case r.Outcome == Deferred:
		q.retry(now, m, r.RetryAfter)
	case r.Outcome == Error && r.Permanent:
		p.ErrorKind, p.Parked = kindPermanent, true
	case r.Outcome == Error:
		p.ErrorKind = kindTransient
		if r.Unreachable {
			p.ErrorKind = kindUnreachable
		}
		q.retry(now, m, 0)
	default:
		p.Attempts, p.FirstSeen, p.Asked = 0, 0, false
		m.heldUntil = now.Add(Hold)
	}
	if r.Outcome == Provisioned {
		p.LastSuccess, p.ConfigDigest = now.Unix(), r.Digest
	}
	*p = *fleet.ProvisionUpdate(m.id, *p).Provision // Cut the texts and the history to the state's limits.
}

// retry schedules the next attempt after wait, or after the backoff if wait is zero.
func (q *Queue) retry(now time.Time, m *machine, wait time.Duration) {
	wait = cmp.Or(wait, backoff.Delay(m.record.Attempts, q.cfg.Random()))
	q.schedule(m, now.Add(min(wait, MaxRetryAfter)))
	m.record.Due = m.due.Unix()
}

// remainingWait returns the time until a recorded retry.
// It never exceeds the original wait, because the previous leader's clock may have been ahead.
func remainingWait(now time.Time, p fleet.Provision) time.Duration {
	from := now.Unix()
	if n := len(p.Outcomes); n > 0 {
		from = max(from, p.Outcomes[n-1].At)
	}
	return min(max(time.Unix(p.Due, 0).Sub(time.Unix(from, 0)), 0), MaxRetryAfter)
}

// trackFailing updates the set of failing machines. Offline and deferred machines are not failing.
func (q *Queue) trackFailing(m *machine) {
	if p := &m.record; p.Parked || p.ErrorKind == kindTransient && p.Attempts >= failingAfter {
		q.failing[m.id] = true
	} else {
		delete(q.failing, m.id)
	}
}

// Failing returns the number of machines that keep failing, and the lowest id among them.
func (q *Queue) Failing() (count int, first string) {
	for id := range q.failing {
		first = min(cmp.Or(first, id), id)
	}
	return len(q.failing), first
}

// The states of a machine in the queue, as operators see them.
const (
	StateNone       = "none"
	StateWaiting    = "waiting"
	StateRunning    = "running" // only the leader knows this one
	StateDeferred   = "deferred"
	StateBackingOff = "backing off"
	StateParked     = "parked"
	StateConfirmed  = "confirmed"
)

// StateOf returns a machine's state according to its record.
func StateOf(p fleet.Provision) string {
	switch last := lastResult(p); {
	case p.Parked:
		return StateParked
	case p.Due > 0 && last == Deferred:
		return StateDeferred
	case p.Due > 0:
		return StateBackingOff
	case p.Asked:
		return StateWaiting
	case last == Provisioned:
		return StateConfirmed
	}
	return StateNone
}

func lastResult(p fleet.Provision) Outcome {
	if len(p.Outcomes) == 0 {
		return ""
	}
	return Outcome(p.Outcomes[len(p.Outcomes)-1].Result)
}
