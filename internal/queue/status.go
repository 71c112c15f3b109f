package queue

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/fleet"
)

// This file describes the queue for operators.

// State is where a machine is in the queue, as operators see it.
type State uint8

// The states. Only the leader knows that a machine is running or delayed.
// A machine's RestartDelay is the minute after a successful job, in which a new request for it does not start a job.
const (
	StateNone State = iota
	StateRunning
	StateWaiting
	StateDelayed    // it restarted within its RestartDelay
	StateDeferred   // by the helper, or for an upgrade
	StateBackingOff // it failed, and will be retried
	StateConfirmed  // its latest job has succeeded
)

// StateNames has the word for each State.
var StateNames = []string{"none", "running", "waiting", "delayed", "deferred", "backing off", "confirmed"}

// String returns the state's word.
func (s State) String() string { return StateNames[s] }

// MarshalText implements encoding.TextMarshaler.
func (s State) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *State) UnmarshalText(text []byte) error {
	index := slices.Index(StateNames, string(text))
	if index < 0 {
		return fmt.Errorf("unknown queue state %.32q", text)
	}
	*s = State(index)
	return nil
}

// StateOf returns a machine's state according to its record.
func StateOf(record fleet.Provision) State {
	last := LastOutcome(record)
	switch {
	case record.Due > 0 && last == Deferred: // The helper has said "not now", and Due is when to ask it again.
		return StateDeferred
	case last == Upgraded: // No retry is planned. The next startup event or discovery round queues the machine.
		return StateDeferred
	case WasOffline(record):
		return StateWaiting
	case record.Due > 0: // A retry is planned.
		return StateBackingOff
	case record.Asked: // An operator has asked for a job.
		return StateWaiting
	case last == Provisioned:
		return StateConfirmed
	}
	return StateNone
}

// WasOffline reports whether a machine did not answer a probe in its latest job. That is no failure: it may be a
// laptop, and it gets its job when it returns.
func WasOffline(record fleet.Provision) bool {
	return record.ErrorKind == kindUnreachable && record.Stage == StageProbe
}

// HasFailed reports whether a machine's latest job has failed, although the machine was online.
func HasFailed(record fleet.Provision) bool {
	return LastOutcome(record) == Error && !WasOffline(record)
}

// IsRetrying reports whether the helper has failed for a machine or deferred it, and will be asked again.
func IsRetrying(record fleet.Provision) bool { return record.Attempts > 0 && !WasOffline(record) }

// deferralGrace is how long the helper may leave a machine without an answer before the status warns.
const deferralGrace = 5 * time.Minute

// WhyAwaitsRow explains a machine for which fleet.View.AwaitsRow is true.
const WhyAwaitsRow = "the inventory has a row with its name, but has not given it that row"

// IsDeferredTooLong reports whether the helper keeps deferring a machine that has no answer for its present labels,
// for an apply command, or for the renewal of a further certificate. Some helpers report every error as a deferral.
// now is in Unix seconds.
func IsDeferredTooLong(m *fleet.Member, now int64) bool {
	record := m.Provision
	isWanted := record.Asked || record.OtherCertificate.IsOverdue(now)
	isLate := isWanted && m.Deployment.Upgrade == "" // An upgrade may wait for the night.
	lacksAnswer := record.ConfigDigest == "" || m.InputChanged() > record.HelperRevision || isLate
	return lacksAnswer && StateOf(record) == StateDeferred && now-record.FirstSeen >= int64(deferralGrace.Seconds())
}

// Explain says why a machine's latest job did not provision it, or returns "".
func Explain(record fleet.Provision) string {
	switch last := LastOutcome(record); {
	case WasOffline(record):
		return "it is offline"
	case last == Deferred:
		return cmp.Or(record.LastError, "the helper deferred it")
	case last == Upgraded:
		return "the helper asked for an upgrade first"
	case last == ShutDown:
		return "the helper shut it down"
	case last == Exempt: // The machine refuses to be provisioned.
		return "it takes no work"
	}
	return record.LastError
}

// LastOutcome returns how a machine's latest job ended, or "" if it had none.
func LastOutcome(record fleet.Provision) Outcome { return Outcome(lastJob(record).Result) }

func lastJob(record fleet.Provision) fleet.ProvisionResult {
	if len(record.Outcomes) == 0 {
		return fleet.ProvisionResult{}
	}
	return record.Outcomes[len(record.Outcomes)-1]
}

// Obstacle says why a job has not started yet. Failures and deferrals are not obstacles: the record explains those.
type Obstacle string

// The obstacles.
const (
	NoObstacle Obstacle = ""
	NoWorker   Obstacle = "it needs a free worker"
	NoRoom     Obstacle = "the queue is full"
	Unready    Obstacle = "it is busy, or does not know this leader yet"
	Restarting Obstacle = "it restarted within a minute of its last job"
)

// Pending returns what keeps a machine's next job from starting, and when the queue tries again, if it knows.
func (q *Queue) Pending(id string) (Obstacle, time.Time) {
	m := q.machines[id]
	switch {
	case m == nil:
		return NoObstacle, time.Time{}
	case m.phase == waiting || m.again: // again means that another job follows the current one.
		return NoWorker, time.Time{}
	}
	return m.obstacle, m.due
}

// Stats are the queue's gauges.
type Stats struct {
	Waiting int           // machines that wait for a worker
	Tracked int           // machines that wait, run or are within their RestartDelay
	Oldest  time.Duration // the longest current wait
}

// Stats returns the current gauges. It loops over all machines.
func (q *Queue) Stats(now time.Time) Stats {
	stats := Stats{Waiting: q.waiting}
	for _, m := range q.machines {
		if m.phase != idle || now.Before(m.delayedUntil) {
			stats.Tracked++
		}
		if m.phase == waiting {
			stats.Oldest = max(stats.Oldest, now.Sub(m.added))
		}
	}
	return stats
}

// Failing returns the number of machines that keep failing, and the lowest id among them.
// A machine counts after failingAfter attempts, unless it is only offline or deferred.
func (q *Queue) Failing() (count int, first string) {
	for id := range q.failing {
		if first == "" || id < first {
			first = id
		}
	}
	return len(q.failing), first
}
