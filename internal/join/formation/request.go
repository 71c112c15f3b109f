package formation

import (
	"time"

	"pace-node/internal/identity"
	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

const (
	// AbandonAfter is how long a machine waits for a signed answer before it gives up.
	AbandonAfter = 10 * time.Minute
	// lostAfter is how many attempts in a row must go unanswered before the target counts as lost.
	lostAfter    = 2
	maxRedirects = 2
)

// request is the state of a pending machine's join request. Every move resets it.
type request struct {
	open      bool
	answered  bool // the current attempt got a signed answer
	resumed   bool // it dates from before a restart, and has not been sent since
	warned    bool // an invalid answer was logged
	redirects int  // how many led to the current attempt

	lastAnswer time.Time
	retryAt    time.Time
	failures   int // attempts since the last signed answer
	unanswered int // the same, without those that found the list full

	probe       *probe
	probeBudget limit.Bucket
	successor   *Fleet // a summary that names another leader, to use if the target is lost
}

func (r *request) lost() bool { return r.unanswered >= lostAfter }

func (m *Machine) requesting() bool {
	return m.own.Mode == Pending && m.own.Target != nil && m.moves.running == nil
}

// keepRequesting keeps the join request open, or gives it up.
func (m *Machine) keepRequesting() {
	t, r := m.own.Target, &m.request
	switch {
	case t == nil:
		m.move(RequestCancelled, Action{})
	case !m.pin.Allows(t.FleetID, t.Keys...):
		m.cancelUnpinned(t)
	case m.reached(r.lastAnswer.Add(AbandonAfter)):
		m.counts[CountJoinsAbandoned]++
		m.move(Abandoned, Action{})
	case m.switchToSeed():
	default:
		if r.lost() && r.successor != nil {
			m.updateLeader(*r.successor)
		}
		if !r.open && m.reached(r.retryAt) && !m.seedsDelayResume() {
			m.openRequest(0)
		}
		m.pollSeeds()
	}
}

// cancelUnpinned cancels a join request that is older than the pin.
func (m *Machine) cancelUnpinned(t *Target) {
	if m.bound() { // Cancelling would end the binding.
		m.move(TargetClosed, Action{})
		return
	}
	if m.pinnedByInvite() {
		m.move(RequestCancelled, Action{})
		delete(m.avoid.rejected, t.FleetID) // The old target may have the id of the invite's fleet.
		return
	}
	if m.pin.isFor(t.FleetID) && len(t.Keys) > 0 {
		m.refuseByPin(t.fleet(), WhyPinnedKey, t.Keys[0])
	} else {
		m.refuseByPin(t.fleet(), WhyPinnedFleet, identity.PublicKey{})
	}
	m.log(LogTargetRefused, t.Endpoint, t.Origin, "")
	m.move(RequestCancelled, Action{})
}

func (m *Machine) openRequest(redirects int) {
	r := &m.request
	r.open, r.answered, r.resumed, r.redirects = true, false, false, redirects
	m.requests++
	m.emit(Action{Kind: ActRequest, Target: m.own.Target.clone(), Request: m.requests})
}

func (m *Machine) closeRequest() {
	if m.request.open {
		m.emit(Action{Kind: ActStopRequest, Request: m.requests})
	}
	m.request.open, m.request.probe = false, nil
	m.requests++ // Late replies are ignored.
}

// handleReply takes an event of the join request.
func (m *Machine) handleReply(e Event) {
	t, r := m.own.Target, &m.request
	current := m.requesting() && (e.Request == 0 || e.Request == m.requests)
	switch {
	case e.Kind == EvAnswer && (!current || e.FleetID != t.FleetID):
		m.counts[CountAdmissionsRefused]++
	case !current:
	case e.Kind == EvAnswer:
		m.handleAnswer(e)
	case e.Kind == EvAnswerRefused:
		m.counts[CountAdmissionsRefused]++
		if !r.warned {
			m.log(LogAnswerRefused, t.Endpoint, t.Origin, e.Err)
		}
		r.warned = true
	case e.Kind == EvKeyRefused:
		m.refuseSigner(e, WhyLeaderUnpinned)
	default:
		m.planRetry(e.Full)
		if e.Kind == EvRedirect && wire.ValidEndpoint(e.Endpoint) && r.redirects < maxRedirects {
			m.startProbe(probe{endpoint: e.Endpoint, redirect: true})
		}
	}
}

func (m *Machine) handleAnswer(e Event) {
	if !m.pin.Allows(e.FleetID, e.From) {
		m.refuseSigner(e, WhyAnswerUnpinned)
		return
	}
	r := &m.request
	r.answered, r.lastAnswer = true, m.now
	r.failures, r.unanswered, r.successor = 0, 0, nil

	switch e.Outcome {
	case wire.OutcomeApproved:
		m.move(Approved, Action{Target: m.own.Target.clone(), Roster: e.Roster, From: e.From, Chosen: m.chosen()})
	case wire.OutcomeRejected, wire.OutcomeRevoked:
		m.move(Rejected, Action{Revoked: e.Outcome == wire.OutcomeRevoked})
	}
}

func (m *Machine) refuseSigner(e Event, why Why) {
	if m.pin != nil {
		f := m.own.Target.fleet()
		f.SpeakerKey, f.SpeakerEndpoint = e.From, e.Endpoint
		m.refuseByPin(f, why, e.From)
	}
}

// planRetry records the end of an attempt.
func (m *Machine) planRetry(listFull bool) {
	r, backoff := &m.request, quickRetry
	if !r.answered {
		r.failures++
	}
	if !r.answered && !listFull {
		r.unanswered++
	}
	if listFull && m.own.OldFleetID != "" { // In a merge, a whole fleet waits for room at once.
		backoff = slowRetry
	}
	r.open, r.retryAt = false, m.retryAt(backoff, r.failures)
}
