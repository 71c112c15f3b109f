package formation

import (
	"maps"
	"slices"
	"time"

	"pace-node/internal/format/wire"
)

// The FSM only starts a move. Its caller saves the new mode in the record, and reports back with EvMoved or
// EvMoveFailed.

const (
	// RejectionFor is how long a machine avoids a fleet after a rejection, or after leaving it.
	RejectionFor = time.Hour
	// abandonPause is how long a machine avoids a fleet that stopped answering.
	// After that, the machine may ask the fleet again, but prefers other fleets until AbandonAfter has passed.
	abandonPause = time.Minute
	// moveRetry is the pause after the record could not be saved.
	moveRetry = time.Minute
	// maxAvoided limits each of the maps in the struct avoided.
	maxAvoided = 64
)

// moves makes sure that only one move, a change of mode, runs at a time.
type moves struct {
	running  *Transition // nil between moves
	cause    Event       // the event that started the running move, if the caller triggered it
	queue    []Event     // triggers from the caller, each at most once
	retryAt  time.Time   // after a failed move, no move starts before this time
	finished time.Time   // when the latest move ended
}

// canMove reports whether no move is running, and the pause after a failed move is over.
// During that pause, it also plans a tick for the end of the pause.
func (m *FSM) canMove() bool {
	if m.moves.running != nil {
		return false
	}
	return m.reachedOrWake(m.moves.retryAt)
}

// queueTrigger queues a trigger from the caller, unless the same trigger is already queued.
// It ignores a trigger that only the FSM itself may raise, and a merge that names no fleet.
func (m *FSM) queueTrigger(event Event) {
	lacksTarget := event.Trigger == MergedInto && event.Target == nil
	if !event.Trigger.external() || lacksTarget {
		m.counts[CountMovesIgnored]++
		return
	}

	m.cancelDepartures(event.Trigger)

	queued := slices.ContainsFunc(m.moves.queue, func(other Event) bool { return other.Trigger == event.Trigger })
	if !queued {
		m.moves.queue = append(m.moves.queue, event)
	}
}

// cancelDepartures drops the queued moves that end a voter's role, if trigger makes this machine the only voter.
// Before or after a recovery, each of them would delete the last copy of the secrets.
func (m *FSM) cancelDepartures(trigger Trigger) {
	if trigger == Recovered || trigger == Reinstated {
		m.moves.queue = slices.DeleteFunc(m.moves.queue, func(e Event) bool {
			return slices.Contains([]Trigger{Demoted, Left, Removed, Disowned}, e.Trigger)
		})
	}
}

// runTriggers starts the first queued move that applies.
func (m *FSM) runTriggers() {
	for len(m.moves.queue) > 0 && m.canMove() {
		event := m.moves.queue[0]
		m.moves.queue = m.moves.queue[1:]
		m.moves.cause = event

		if event.Trigger == MergedInto || event.Trigger == RecoveryFollowed {
			m.moveIntoFleet(event)
		} else {
			m.move(event.Trigger, Action{})
		}
	}

	if m.moves.running == nil {
		m.moves.cause = Event{}
	}
}

// moveIntoFleet starts a merge or follows a recovery. Both lead into a fleet. So if an administrator has pinned a fleet
// and its keys, with --fleet-id or an invite, that pin must allow the move. event.From is the key that has signed for
// the fleet. Action.Chosen records that an administrator has chosen the fleet, so that it is not a stranger's.
func (m *FSM) moveIntoFleet(event Event) {
	fleet := m.own.FleetID
	if event.Target != nil {
		fleet = event.Target.FleetID
	}

	switch {
	case m.adminPin().Allows(fleet, event.From):
		m.move(event.Trigger, Action{
			Target: event.Target.clone(), Roster: event.Roster, From: event.From, Chosen: m.hasAdminPin(),
		})
	case event.Trigger == MergedInto:
		m.refuseByPin(event.Target.fleet(), WhyOrderUnpinned, event.From)
	default: // The pin refuses a recovery. Unlike a refused merge, that is only counted.
		m.counts[CountPinRefusals]++
	}
}

// move starts a transition. It updates the avoided fleets first, so that the caller saves them with the record.
// While canMove is false, move does nothing. The FSM must then make the same decision again later.
func (m *FSM) move(on Trigger, action Action) {
	transition, ok := Next(m.own.Mode, on)
	if !ok {
		m.counts[CountMovesIgnored]++
		return
	}
	if !m.canMove() {
		return
	}

	m.cancelDepartures(on) // The caller may have reported them again while this move was queued.
	m.avoidAfter(on, action.Revoked)
	// Rebuild closes this machine's copy of the fleet's state, and a queued merge, promotion or demotion came from that
	// copy. So drop those triggers. The caller reports each of them again for as long as it holds.
	if transition.Rebuild {
		m.moves.queue = slices.DeleteFunc(m.moves.queue, func(e Event) bool {
			return e.Trigger == MergedInto || e.Trigger == Promoted || e.Trigger == Demoted
		})
	}
	m.closeRequest()

	m.moves.running = &transition
	action.Kind = ActMove
	action.Transition = transition
	m.emit(action)
}

// avoidAfter keeps the machine from asking again the fleet that it has just left or given up on.
// revoked means that the fleet has revoked this machine's key. Such a fleet is avoided with no time limit.
func (m *FSM) avoidAfter(on Trigger, revoked bool) {
	fleet := m.own.FleetID
	if m.own.Target != nil {
		fleet = m.own.Target.FleetID
	}
	if on == Removed || revoked {
		m.avoid.revoked.add(fleet, m.now)
		return
	}

	switch on {
	case Rejected:
		m.avoid.rejected.add(fleet, m.now.Add(RejectionFor))
		m.avoid.byFleet.add(fleet, m.now.Add(RejectionFor))
	case RequestCancelled, Left, Disowned:
		delete(m.avoid.byFleet, fleet) // Avoid the fleet as after a rejection, but do not report one.
		m.avoid.rejected.add(fleet, m.now.Add(RejectionFor))
	case Abandoned:
		m.avoid.abandoned.add(fleet, m.now)
	case TargetYielded: // The target is joining another fleet, so forget it as a fleet to ask.
		m.choice.drop(fleet)
	case TargetClosed: // The target is joining a fleet that this machine may not ask.
		m.avoid.abandoned.add(fleet, m.now)
		m.choice.drop(fleet)
	}
}

// finishMove adopts the saved record, and drops the state that belonged to the old mode.
func (m *FSM) finishMove(own Own) {
	moved := m.moves.running != nil || own.Mode != m.own.Mode
	m.own = own
	m.own.Target = own.Target.clone() // Do not share the Target with the caller.
	m.updatePin()
	if !moved {
		return
	}

	rebuilt := m.moves.running != nil && m.moves.running.Rebuild
	m.moves = moves{queue: m.moves.queue, finished: m.now}
	m.request = request{lastAnswer: m.now}

	// m.choice holds the other fleets that this machine could ask to join. After leaving a fleet, forget them all,
	// because they may have joined that fleet since they were heard.
	if rebuilt && own.Mode == Solitary {
		m.choice = choice{began: m.now}
	}
	m.choice.found = time.Time{} // No fleet to ask has been found in the new mode yet.
	m.splitVoters = nil          // These voters of the old fleet were heard in another fleet.
	m.choice.drop(own.FleetID)
	m.dropSeedAnswers()

	delete(m.avoid.revoked, own.FleetID) // Never avoid the fleet that this machine is now in.
	m.dropWarnings(func(f *VisibleFleet) bool {
		joined := f.FleetID == own.FleetID
		// A warning that the fleet has split was based on the members in the closed copy of the state.
		staleSplit := rebuilt && f.Why.Split()
		return joined || m.mayJoinNow(f) || staleSplit
	})
}

// mayJoinNow reports whether this machine is solitary again, and so can ask to join a fleet that it has warned about.
func (m *FSM) mayJoinNow(f *VisibleFleet) bool {
	return f.Why == WhyNeitherYields && m.own.State() != wire.StateEstablished
}

// failMove plans a retry. Only the caller's triggers are queued, because the FSM repeats its own decisions.
func (m *FSM) failMove(err error) {
	if m.moves.running == nil {
		return
	}

	if m.moves.cause.Trigger != "" {
		m.queueTrigger(m.moves.cause)
	}
	m.moves.running = nil
	m.moves.retryAt = m.now.Add(moveRetry)
	m.emit(Action{Kind: ActLog, Message: LogMoveRefused, Err: err})
}

// avoided holds the fleets that this machine does not ask.
type avoided struct {
	rejected  fleetTimes // until when
	byFleet   fleetTimes // the entries of rejected where the fleet said no; in the others, this machine withdrew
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
		earliest := slices.MinFunc(times.ids(), func(a, b string) int { return times[a].Compare(times[b]) })
		delete(times, earliest)
	}
}

func (t fleetTimes) has(id string) bool { return !t[id].IsZero() }
func (t fleetTimes) ids() []string      { return slices.Sorted(maps.Keys(t)) }

func (a *avoided) expire(now time.Time) {
	maps.DeleteFunc(a.rejected, func(_ string, until time.Time) bool { return !now.Before(until) })
	maps.DeleteFunc(a.abandoned, func(_ string, since time.Time) bool { return now.Sub(since) >= AbandonAfter })
}

// avoids reports whether a fleet must not be asked now. If that is temporary, it plans a tick for the end.
func (m *FSM) avoids(id string) bool {
	if m.avoid.revoked.has(id) {
		return true
	}
	until := later(m.avoid.rejected[id], m.avoid.abandoned[id].Add(abandonPause))
	return !m.reachedOrWake(until)
}

// Rejection is a fleet to avoid for a while.
type Rejection struct {
	FleetID string
	Left    time.Duration // the remaining time; New caps it at RejectionFor, in case the clock was wrong
	ByFleet bool          // false if this machine has left the fleet, or cancelled its join request
}

// Rejections returns the rejections to save, sorted by fleet id.
func (m *FSM) Rejections(now time.Time) (out []Rejection) {
	for _, id := range m.avoid.rejected.ids() {
		if left := m.avoid.rejected[id].Sub(now); left > 0 {
			out = append(out, Rejection{FleetID: id, Left: left, ByFleet: m.avoid.byFleet.has(id)})
		}
	}
	return out
}

// Revoked returns the sorted ids of the fleets that have revoked this machine's key.
func (m *FSM) Revoked() []string { return m.avoid.revoked.ids() }
