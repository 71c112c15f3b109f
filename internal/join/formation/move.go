package formation

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

const (
	// RejectionFor is how long a machine avoids a fleet after a rejection, or after leaving it.
	RejectionFor = time.Hour
	// abandonPause is how long it avoids a fleet that stopped answering. It prefers others for AbandonAfter.
	abandonPause = time.Minute
	// moveRetry is the pause after the record could not be saved.
	moveRetry  = time.Minute
	maxAvoided = 64
)

// moves makes sure that only one change of mode runs at a time.
type moves struct {
	running  *Transition
	cause    Event   // of the running move, if the caller triggered it
	queue    []Event // triggers from the caller, each at most once
	retryAt  time.Time
	finished time.Time
}

func (m *Machine) canMove() bool { return m.moves.running == nil && m.reached(m.moves.retryAt) }

func (m *Machine) queueTrigger(e Event) {
	if !e.Trigger.external() || e.Trigger == MergedInto && e.Target == nil {
		m.counts[CountMovesIgnored]++
	} else if !slices.ContainsFunc(m.moves.queue, func(q Event) bool { return q.Trigger == e.Trigger }) {
		m.moves.queue = append(m.moves.queue, e)
	}
}

// runTriggers starts the first queued move that applies. Merges and recoveries lead into a fleet, so the pin applies.
func (m *Machine) runTriggers() {
	for len(m.moves.queue) > 0 && m.canMove() {
		e := m.moves.queue[0]
		m.moves.cause, m.moves.queue = e, m.moves.queue[1:]
		fleet := m.own.FleetID
		if e.Target != nil {
			fleet = e.Target.FleetID
		}

		switch {
		case e.Trigger != MergedInto && e.Trigger != RecoveryFollowed:
			m.move(e.Trigger, Action{})
		case m.adminPin().Allows(fleet, e.From):
			m.move(e.Trigger, Action{Target: e.Target.clone(), Roster: e.Roster, From: e.From, Chosen: m.chosen()})
		case e.Trigger == MergedInto:
			m.refuseByPin(e.Target.fleet(), WhyOrderUnpinned, e.From)
		default:
			m.counts[CountPinRefusals]++
		}
	}
	if m.moves.running == nil {
		m.moves.cause = Event{}
	}
}

// move starts a transition. It updates the avoided fleets first, so that the caller saves them with the record.
func (m *Machine) move(on Trigger, a Action) {
	transition, ok := Next(m.own.Mode, on)
	if !ok {
		m.counts[CountMovesIgnored]++
	}
	if !ok || !m.canMove() {
		return
	}
	fleet := m.own.FleetID
	if m.own.Target != nil {
		fleet = m.own.Target.FleetID
	}

	switch {
	case on == Removed || a.Revoked:
		m.avoid.revoked.add(fleet, m.now)
	case on == Rejected || on == RequestCancelled || on == Left || on == Disowned:
		m.avoid.rejected.add(fleet, m.now.Add(RejectionFor))
	case on == Abandoned || on == TargetClosed:
		m.avoid.abandoned.add(fleet, m.now)
	}
	if on == TargetClosed {
		m.choice.drop(fleet)
	}
	if transition.Rebuild { // A merge order ends with the replica that holds it. The next one learns it again.
		m.moves.queue = slices.DeleteFunc(m.moves.queue, func(e Event) bool { return e.Trigger == MergedInto })
	}
	m.closeRequest()
	m.moves.running = &transition
	a.Kind, a.Transition = ActMove, transition
	m.emit(a)
}

// finishMove adopts the saved record, and drops the state that belonged to the old mode.
func (m *Machine) finishMove(own Own) {
	changed := m.moves.running != nil || own.Mode != m.own.Mode
	m.own = own
	m.own.Target = own.Target.clone()
	m.updatePin()
	if !changed {
		return
	}

	done := cmp.Or(m.moves.running, &Transition{})
	m.moves = moves{queue: m.moves.queue, finished: m.now}
	m.request = request{lastAnswer: m.now}
	if done.Rebuild && own.Mode == Solitary { // Machines heard earlier may have joined the fleet that it left.
		m.choice = choice{began: m.now}
	}
	m.witnesses = nil
	m.choice.drop(own.FleetID)
	m.dropSeedAnswers()
	delete(m.avoid.revoked, own.FleetID) // The fleet took this machine back, so the revocation was false.
	m.dropWarnings(func(f *VisibleFleet) bool {
		return f.FleetID == own.FleetID || done.Rebuild && f.Why >= WhySplitYields
	})
}

// failMove plans a retry. Only the caller's triggers are queued, because the Machine repeats its own decisions.
func (m *Machine) failMove(err string) {
	if m.moves.running == nil {
		return
	}
	if m.moves.cause.Trigger != "" {
		m.queueTrigger(m.moves.cause)
	}
	m.moves.running, m.moves.retryAt = nil, m.now.Add(moveRetry)
	m.emit(Action{Kind: ActLog, Message: LogMoveRefused, Err: err})
}

// avoided holds the fleets that this machine does not ask.
type avoided struct {
	rejected  fleetTimes // until when
	abandoned fleetTimes // since when
	revoked   fleetTimes // since when; never expires
}

// fleetTimes maps fleet ids to times. Strangers can invent fleets, so a full map drops its earliest entry.
type fleetTimes map[string]time.Time

func (t *fleetTimes) add(id string, at time.Time) {
	if *t == nil {
		*t = fleetTimes{}
	}
	times := *t
	times[id] = at
	if len(times) > maxAvoided {
		delete(times, slices.MinFunc(times.ids(), func(a, b string) int { return times[a].Compare(times[b]) }))
	}
}

func (t fleetTimes) has(id string) bool { return !t[id].IsZero() }
func (t fleetTimes) ids() []string      { return slices.Sorted(maps.Keys(t)) }

func (a *avoided) expire(now time.Time) {
	maps.DeleteFunc(a.rejected, func(_ string, until time.Time) bool { return !now.Before(until) })
	maps.DeleteFunc(a.abandoned, func(_ string, since time.Time) bool { return now.Sub(since) >= AbandonAfter })
}

// avoids reports whether a fleet must not be asked now.
func (m *Machine) avoids(id string) bool {
	return m.avoid.revoked.has(id) || !m.reached(later(m.avoid.rejected[id], m.avoid.abandoned[id].Add(abandonPause)))
}

// Rejection is a fleet to avoid. It holds a duration, because the clock may be wrong after a restart.
type Rejection struct {
	FleetID string
	Left    time.Duration
}

// Rejections returns the rejections to save, sorted by fleet id.
func (m *Machine) Rejections(now time.Time) (out []Rejection) {
	for _, id := range m.avoid.rejected.ids() {
		if left := m.avoid.rejected[id].Sub(now); left > 0 {
			out = append(out, Rejection{id, left})
		}
	}
	return out
}

// Revoked returns the sorted ids of the fleets that have revoked this machine's key.
func (m *Machine) Revoked() []string { return m.avoid.revoked.ids() }
