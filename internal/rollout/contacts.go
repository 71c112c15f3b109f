package rollout

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/wire"
	"pace-node/internal/planner"
	"pace-node/internal/planner/downloads"
	"pace-node/internal/rollout/agent"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
	"pace-node/internal/util/limit"
)

// This file is how the leader gets machines ready for an attempt, which is one try of one bundle on one machine.
// The leader probes each machine, which means that it asks for the machine's state. It keeps the answer in a contact.
// Each request has its own goroutine, so no machine delays another.
// A method whose name ends in Locked needs leader.mu.
//
// A recovery is "pacectl recover", which restarts a fleet that has lost its voters, perhaps from an older state.
// A machine follows the recovery when it accepts the recovered fleet's leader. Until then, it refuses that leader.

const (
	parallelProbes = 64
	// excusedProbes is how many probes in a row a machine may fail before that counts as a lasting problem.
	// A few failures are normal after an election.
	excusedProbes = 2
	// excusedTimeouts is how many probes in a row may time out before that is a problem. The first timeout starts
	// a ping, which closes the session of a machine that has lost power. These probes outlast that ping.
	excusedTimeouts = 3
	// excusedRefusals is how many probes in a row a learner may refuse because it does not know this leader yet. With
	// problemBackoff they take 31 seconds. A learner whose voter has vanished needs follow.SilenceLimit to notice that.
	excusedRefusals = 5
	// probeGap limits how often a machine's announcements make the leader probe it, and commit its answer.
	probeGap = time.Second
)

// problemBackoff is the wait after a machine's own problem, such as a full disk.
var problemBackoff = limit.Backoff{First: time.Second, Max: 5 * time.Minute}

// contact is the leader's memory of one machine. leader.mu guards it.
type contact struct {
	announced time.Time // when it last connected, or announced a change
	seen      time.Time // when this leader last saw it connected, or began to lead
	stale     bool      // it must be probed again
	probing   bool
	probed    time.Time // when the latest probe began; zero if none has since the push
	asked     int       // the number of the push that the latest probe has asked about
	answers   bool      // its latest probe succeeded
	agrees    bool      // its latest answer to this leader matched the fleet's state
	canReboot bool
	inUse     bool       // somebody's work would keep it from rebooting
	hold      fleet.Hold // its local hold, as of the latest probe

	network  string       // its site according to its addresses, as of the latest probe
	site     string       // network, unless an operator's label overrides that
	stored   string       // the digest of a bundle file on its disk, which may not be verified yet
	has      fleet.Bundle // the bundle that it is ready to apply
	mustCopy fleet.Bundle // its latest download has ended with api.PrepareAnswer.MustCopy for this bundle

	problem    string
	failures   int // in a row
	timeouts   int // of probes, since it has connected or answered
	retryAt    time.Time
	staleEpoch bool // it does not know this leader, perhaps because it has not followed a recovery

	attempt     *attempt  // nil unless it has an attempt without a result
	lines       lastLines // what its failed scripts printed last
	sideEffects sideEffects
	deferral    *deferral        // its latest answer to whether it is ready; never nil
	labels      *messages.Labels // as the machine last reported them; nil if it has not
	name        string           // the name that its scripts see; reported with the labels

	repairableSince time.Time // zero while it is offline, or has nothing to repair
	reported        *health   // what this leader has last put into a report; nil if nothing
}

// health is the part of a machine's answer to a probe that the fleet's state records. See fleet.Report.
type health struct{ unable, unhealthy, drift string }

// contactLocked returns a machine's contact, and creates it if there is none.
func (l *leader) contactLocked(id string) *contact {
	if l.contacts[id] == nil {
		// Until the machine announces itself, count it as connected since this leader's term began.
		l.contacts[id] = &contact{announced: l.since, seen: l.since, deferral: &deferral{}}
	}
	return l.contacts[id]
}

// fail records a problem that is not the bundle's fault, and starts a backoff.
// The machine no longer counts as ready to apply its bundle.
func (c *contact) fail(problem string) {
	c.has = fleet.Bundle{}
	c.problem = display.Sentence(problem)
	c.staleEpoch = false
	c.failures++
	c.retryAt = time.Now().Add(problemBackoff.Delay(c.failures))
}

// noteTimeout follows fail if a probe got no answer at all. It hides the problem while the machine may just be offline.
func (c *contact) noteTimeout() {
	c.timeouts++
	if c.timeouts <= excusedTimeouts {
		c.problem = ""
	}
}

func (c *contact) forgetProblem() {
	c.problem = ""
	c.staleEpoch = false
	c.failures = 0
	c.retryAt = time.Time{}
}

// probeIsDue reports whether the leader lacks a current answer from a connected machine, and may ask for one now.
func (c *contact) probeIsDue() bool {
	if c.probing || time.Now().Before(c.retryAt) {
		return false
	}
	return c.stale || !c.answers
}

// noteHealth records since when a machine's check script fails, or its files have drifted.
// The time starts over when the machine reconnects, because a machine that was switched off has not run check.
func (c *contact) noteHealth(m *fleet.Member, connected bool) {
	if !m.Deployment.Repairable() || !connected {
		c.repairableSince = time.Time{}
	} else if c.repairableSince.IsZero() {
		c.repairableSince = time.Now()
	}
}

// Announced says that a machine has connected, or that its state has changed. It never blocks for long.
func (s *Service) Announced(id string) {
	s.wakeSurvey() // After a recovery, the leader asks each machine whether it has newer data than the fleet.
	s.editContact(id, func(c *contact) {
		c.announced = time.Now()
		c.stale = true
		if c.staleEpoch { // It may follow this leader now.
			c.retryAt = time.Time{}
		}
	})
}

// ProbeAgain makes the leader probe a machine soon, because its answer may have changed.
func (s *Service) ProbeAgain(id string) { s.editContact(id, func(c *contact) { c.stale = true }) }

// ForgetProblem ends a machine's backoff, because an operator's command may have fixed its problem.
// Call it before the command is answered, so that a pacectl that waits for the result does not see the old problem.
func (s *Service) ForgetProblem(id string) {
	s.editContact(id, func(c *contact) {
		c.stale = true
		c.forgetProblem()
	})
}

// editContact changes what the leader remembers of a machine. It does nothing unless this node leads.
func (s *Service) editContact(id string, edit func(*contact)) {
	if l := s.leader.Load(); l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		edit(l.contactLocked(id))
		s.wakeLeader.Send()
	}
}

// contactMachines starts the probes that are due, and follows each open attempt, even an earlier leader's.
func (l *leader) contactMachines(ctx context.Context, v *fleet.View) {
	if v.Rollout() == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetOutdatedLocked(v)

	running := map[string]time.Duration{}
	for m := range v.ReadMembers() {
		c := l.contactLocked(m.ID)
		c.site = siteOf(m, c)
		if c.asked != nextPush(v, m).Number { // Its labels have moved it to another push.
			c.stale = true
		}
		connected := l.node.Connected(m.ID)
		if connected {
			c.seen = time.Now()
		}
		c.noteHealth(m, connected)
		l.followAttemptLocked(ctx, v, m, c)
		if c.attempt != nil && c.attempt.state == fleet.AttemptRunning {
			running[m.ID] = time.Since(c.attempt.began)
		}

		if !connected {
			c.answers = false
			c.timeouts = 0
			c.forgetProblem()
		} else if c.probeIsDue() {
			l.startProbeLocked(ctx, v, *m, c)
		}
	}

	for _, m := range planner.Overdue(v, running) {
		l.advanceLocked(l.contacts[m.ID].attempt, api.Progress{State: fleet.AttemptOverdue})
	}
}

// forgetOutdatedLocked drops removed machines, and clears the problems and backoffs of a new push's machines.
func (l *leader) forgetOutdatedLocked(v *fleet.View) {
	if len(l.contacts) > v.Len() {
		maps.DeleteFunc(l.contacts, func(id string, _ *contact) bool {
			_, member := v.Member(id)
			return !member
		})
	}

	if l.newest == newestUnlimited(v) {
		return
	}

	// There is a new push. Its machines must answer a new probe, and get a fresh start.
	earlier := l.newest
	l.newest = newestUnlimited(v)
	l.pushed = time.Now()
	l.tracker.ForgetMachines()

	for m := range v.ReadMembers() {
		// Several pushes may have arrived since the last call.
		push := nextPush(v, m)
		hasNewPush := push.Bundle == l.newest || push.Serial > earlier.Serial
		if c := l.contacts[m.ID]; c != nil && hasNewPush {
			c.answers = false
			c.probed = time.Time{}
			c.forgetProblem()
		}
	}
}

// observe returns the planner's input. complete is false just after a push, while machines have yet to answer.
func (l *leader) observe(v *fleet.View) (observed planner.Observations, complete bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	observed = planner.Observations{
		Leader:       l.node.ID(),
		Now:          now.Unix(),
		Helper:       l.node.UsesHelper(),
		HelperUsable: l.node.HasHelper(),
		Age:          now.Sub(l.pushed),
		Contacts:     make(map[string]planner.Contact, len(l.contacts)),
		Spreading:    l.spreading,
		Usual:        l.usual,
		Silent:       map[string]time.Duration{},
		LostVoters:   l.lostVotersLocked(v),
		StaleEpoch:   l.node.StaleEpoch(),
		Clones:       l.node.Clones(),
		Unheard:      map[string]bool{},
		Sites:        l.tracker.Waits(now, planner.LongDownload),
	}
	complete = l.newest == newestUnlimited(v)
	if v.Recovered() {
		for m := range v.ReadMembers() {
			if l.isUnheardLocked(v, m) {
				observed.Unheard[m.ID] = true
			}
		}
	}

	answering := 0
	for id, c := range l.contacts {
		connected := l.node.Connected(id)
		// For a machine that is silent during its attempt, note the time that is left until it counts as missing.
		// That time is at least a second, so that it is never zero or negative.
		if t := c.attempt; t != nil {
			silence := now.Sub(t.heard)
			if !connected || silence > agent.Heartbeat+probeTimeout {
				observed.Silent[id] = max(t.silenceTimeout()-silence, time.Second)
			}
		}
		if !connected {
			continue
		}
		observed.Contacts[id] = c.describe(now, l.tracker.Status(now, id, c.site))

		answerExpected := c.failures == 0 && c.attempt == nil
		if c.answers {
			answering++
		} else if answerExpected && observed.Age < 2*probeTimeout {
			complete = false
		}
	}

	// While Settling is set, a machine that looks offline may only be slow to answer. No voter starts then.
	awaitsReconnects := answering < v.Len() && now.Sub(l.since) < settleTime
	observed.Settling = !complete || awaitsReconnects
	return observed, complete
}

// lostVotersLocked returns planner.Observations.LostVoters.
func (l *leader) lostVotersLocked(v *fleet.View) map[string]bool {
	lost := map[string]bool{}
	for _, voter := range v.Voters() {
		c := l.contacts[voter.ID]
		if c != nil && !l.node.Connected(voter.ID) && time.Since(c.seen) >= planner.VoterPatience {
			lost[voter.ID] = true
		}
	}
	return lost
}

// observeMachine adds what the leader knows about one machine's state.
// It is a cheap replacement for observe, where only that machine's status is needed.
func (l *leader) observeMachine(v *fleet.View, m *fleet.Member, observed *planner.Observations) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	id := m.ID
	c := l.contacts[id]
	observed.Leader = l.node.ID()
	observed.Age = now.Sub(l.pushed)
	if l.isUnheardLocked(v, m) {
		observed.Unheard = map[string]bool{id: true}
	}
	if c != nil && l.node.Connected(id) {
		observed.Contacts = map[string]planner.Contact{id: c.describe(now, l.tracker.Status(now, id, c.site))}
	}
}

// isUnheardLocked reports whether m's recorded result is from before a recovery, and m has not confirmed it to this
// leader. The recovered state may be old, so m may have had other attempts since.
func (l *leader) isUnheardLocked(v *fleet.View, m *fleet.Member) bool {
	c := l.contacts[m.ID]
	return v.Recovery().Predates(m.Deployment.Attempt) && (c == nil || !c.agrees)
}

func (c *contact) describe(now time.Time, download downloads.Status) planner.Contact {
	out := planner.Contact{
		Status:     download,
		Answers:    c.answers,
		CanReboot:  c.canReboot,
		Connected:  now.Sub(c.announced),
		InUse:      c.inUse,
		Has:        c.has,
		Site:       c.site,
		Problem:    c.problem,
		BackingOff: now.Before(c.retryAt),
		StaleEpoch: c.staleEpoch && c.problem != "",

		Deferral:      c.deferral.reason,
		DeferralEnded: c.deferral.ended,
	}
	if !c.repairableSince.IsZero() {
		out.RepairableFor = now.Sub(c.repairableSince)
	}
	if c.attempt != nil {
		out.Activity = c.attempt.activity(now)
		out.InApply = c.attempt.order.Seen == messages.Applying
		if c.attempt.order.Seen != messages.Soaking {
			out.InPhase = now.Sub(c.attempt.phaseBegan)
		}
	}
	return out
}

// startProbeLocked probes a machine in the background, at least probeGap after its previous probe.
func (l *leader) startProbeLocked(ctx context.Context, v *fleet.View, m fleet.Member, c *contact) {
	wait := max(time.Until(c.probed.Add(probeGap)), 0)
	c.probed = time.Now().Add(wait)
	c.asked = nextPush(v, &m).Number
	c.probing = true
	c.stale = false

	l.workers.Go(func() {
		async.Sleep(ctx, wait)
		l.probing <- struct{}{} // This blocks while parallelProbes other probes run.
		l.probe(ctx, v, m)
		<-l.probing
		l.editContact(m.ID, func(c *contact) { c.probing = false })
	})
}

// probe asks a machine for its state, and records the answer or the failure in the machine's contact.
// It reports whether the machine answered.
func (l *leader) probe(ctx context.Context, v *fleet.View, m fleet.Member) bool {
	push := nextPush(v, &m)
	request := api.ProbeRequest{Bundle: push.Bundle, Signer: push.Signer}
	if m.Role == fleet.RoleVoter {
		request.Revision = v.Revision() // A voter answers only once its state has caught up to this revision.
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	source := l.node.Source(m.ID)
	answer, err := api.OrderProbe.Send(ctx, l.node, m.ID, request)

	l.editContact(m.ID, func(c *contact) {
		switch {
		case l.newest != newestUnlimited(v): // After a new push, the answer may be about the wrong bundle.
			c.stale = true
		case m.Role == fleet.RoleLearner && doesNotKnowLeader(err):
			c.answers = false
			problem := ""
			if c.failures >= excusedRefusals {
				problem = "it does not follow this leader. After a recovery, run on your workstation: " +
					"pacectl recover --confirm=KEY --via=VOTER"
			}
			c.fail(problem)
			c.staleEpoch = true
			if c.stale { // It has announced itself since this probe began.
				c.retryAt = time.Time{}
			}
		case err != nil:
			// A machine closes its session when it follows a recovery, which may be the cause of this error.
			// So drop the long backoff from the time when it refused this leader.
			if c.staleEpoch {
				c.forgetProblem()
			}
			// No voter gets an attempt until all voters answer, so keep a voter's backoff short.
			// c.fail adds one failure, so the count ends at no more than excusedProbes.
			if m.Role == fleet.RoleVoter {
				c.failures = min(c.failures, excusedProbes-1)
			}
			c.answers = false
			c.fail(explainProbeError(err))
			if ctx.Err() != nil {
				c.noteTimeout()
			}
		default:
			if c.staleEpoch {
				c.forgetProblem()
			}
			// The machine answers again after only a few failures, so stop showing its problem.
			if !c.answers && c.failures <= excusedProbes {
				c.problem = ""
			}
			c.answers = true
			c.timeouts = 0
			c.canReboot = answer.CanReboot
			c.inUse = answer.InUse
			c.hold = answer.Hold.Shortened()
			c.network = downloads.SiteOf(source, answer.Subnet)
			c.site = siteOf(&m, c)
			if answer.Stored {
				c.stored = push.Digest
			} else if c.stored == push.Digest {
				c.stored = ""
			}
			c.lines.note(answer.Progress)
			c.sideEffects.note(answer.Progress)
			c.noteLabels(answer.Progress)
			l.noteAnswerLocked(m.ID, answer)

			// m was read before the probe. If it has had another attempt since, the state ignores this report.
			loss, lost := findLoss(v, &m, answer)
			c.agrees = !lost && !answer.Unsure
			if lost {
				l.reportLocked(loss)
			}
		}
	})
	return err == nil
}

// doesNotKnowLeader reports whether a machine has refused an order because its copy of the state lacks this leader.
// A restored voter has a new key, so it is not even a member in that copy.
func doesNotKnowLeader(err error) bool {
	return api.HasCode(err, wire.CodeRosterNotApplied, wire.CodeNotMember)
}

func explainProbeError(err error) string {
	if api.HasCode(err, wire.CodeRosterNotApplied) {
		return "it does not hear this leader. If that lasts, open its TCP ports 6680 and 6674, and check its disk. " +
			"pacectl run still reaches it"
	}
	return "it does not answer the leader properly: " + api.ReasonOf(err)
}

// newestUnlimited returns the bundle of the newest push by an unlimited key.
// When this bundle changes, the leader probes machines again before it plans. A limited key's push does not count, or a
// stream of such pushes would stall all machines. Such a push only marks the contacts of its own machines as stale.
func newestUnlimited(v *fleet.View) fleet.Bundle {
	return v.Rollout().NewestUnlimited().Bundle
}

// nextPush returns the newest push that selects m, or else the newest of all.
func nextPush(v *fleet.View, m *fleet.Member) *fleet.Push {
	return cmp.Or(v.Rollout().NewestFor(m), v.Rollout().Newest())
}

// noteAnswerLocked reports what a probe's answer adds to the fleet's state.
func (l *leader) noteAnswerLocked(id string, answer api.ProbeAnswer) {
	v := l.node.View()
	m, _ := v.Member(id)
	known := &m.Deployment

	// A probe can overtake the result of an attempt that has made the machine healthy. Leave that news to the result.
	// Otherwise the machine would seem to have recovered by itself; see fleet.Deployment.UnhealthyBeforeRerun.
	successIsDue := known.State.Open() && answer.AttemptID == attemptID(v, known) &&
		answer.State == fleet.AttemptApplied
	if successIsDue && known.Unhealthy != "" && answer.Unhealthy == "" {
		return
	}

	news := fleet.Report{ID: id, Unable: answer.Unable}
	// Ignore the machine's health unless its bundle is from this fleet. Its check script may be from a former fleet.
	// The bundle is from this fleet if the fleet has recorded its serial, or if the machine is applying one right now.
	bundleIsFromThisFleet := known.HasBundle() || known.State.Open()
	if bundleIsFromThisFleet {
		news.Unhealthy = answer.Unhealthy
		news.Drift = answer.Drift
	}
	news = news.Shortened()

	// The previous report may not be committed yet, so compare with that too. Say birch answers "unable", and then
	// "able" while the state still has "able". Without a second report, birch would stay "unable" for good.
	c := l.contactLocked(id)
	answered := health{news.Unable, news.Unhealthy, news.Drift}
	recorded := health{known.Unable, known.Unhealthy, known.Drift}
	if answered != recorded || (c.reported != nil && answered != *c.reported) {
		c.reported = &answered
		// Note whether a change of the machine's last attempt is still on its way to other machines.
		// If so, turning unhealthy counts as a failure of that attempt.
		news.Spreading = news.Unhealthy != "" && slices.ContainsFunc(known.Carried, func(part fleet.Part) bool {
			return l.spreading[part.Family()] != 0
		})
		l.reportLocked(news)
	}

	// If the attempt waited for a reboot and now has another state, somebody has rebooted the machine by hand.
	// Report the attempt as running again. Clearing contact.attempt makes followAttemptLocked follow it again.
	movedOn := answer.AttemptID == attemptID(v, known) && answer.State != known.State
	if known.AwaitsReboot() && movedOn {
		c.attempt = nil
		l.reportLocked(fleet.Report{ID: id, Attempt: known.Attempt, State: fleet.AttemptRunning, Rebooted: true})
	}
}
