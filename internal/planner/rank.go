package planner

import (
	"cmp"
	"slices"

	"pace-node/internal/fleet"
)

// This file decides in which order the queued machines may start.
// A machine never waits for a queued machine that comes after it in the order.

// rank is a queued machine's place in its stage. Lower ranks go first.
type rank uint8

const (
	resumingCanary  rank = iota // it has run apply as a canary, and had to wait for its reboot
	chosenCanary                // --canary names it, and its push works nowhere yet
	resumingLearner             // like resumingCanary, but it has a new change that earlier stages try first
	canaryLearner               // one of its changes does not work in its group yet
	otherLearner
	resumingVoter // a voter that waited for its reboot as a canary, but has a new change that learners try first
	otherVoter
)

func (p *Plan) rankOf(m *machine) rank {
	push := fleet.PushChange(m.push.Number)
	// changeToCredit returns the push whose successes count for m. That is an earlier push if it gave m the same files.
	pushWorksNowhere := m.carries(push) && !p.worksSomewhere(m.changeToCredit(push))
	// Say the canary alder has run apply, and had to wait for its reboot. alder then goes early, so that no second
	// machine gets the change meanwhile. But if alder is a voter and has got another change since, it goes after the
	// learners, because a learner must try that change first. If that voter is no longer the canary of any change, it
	// ranks like any other voter.
	resumes := m.Deployment.IsWaitingCanary() && (m.isLearner() || m.isCanary())

	switch {
	case resumes && m.repeatsLastAttempt():
		return resumingCanary
	case pushWorksNowhere && m.isNamedBy(m.push):
		return chosenCanary
	case resumes && m.isLearner():
		return resumingLearner
	case m.isLearner() && m.isCanary():
		return canaryLearner
	case m.isLearner():
		return otherLearner
	case resumes:
		return resumingVoter
	}
	return otherVoter
}

// precedesStages reports whether m, which is queued, goes before all stages.
// That is so for a canary that waits to reboot, and has passed the gate with all of its changes before.
func (m *machine) precedesStages() bool { return m.rank == resumingCanary }

// compare orders the queued machines by stage, and then by rank.
// Within a rank, the better choice for a canary goes first.
// If it returns 0, the caller's stable sort keeps the machines in the order of their ids.
func (p *Plan) compare(a, b *machine) int {
	// The stages are counted from the end, so that the machines without an order go with the last stage of the others.
	if a.after != b.after && !a.precedesStages() && !b.precedesStages() {
		return cmp.Compare(b.after, a.after)
	}
	if a.rank != b.rank {
		return cmp.Compare(a.rank, b.rank)
	}

	// prefer puts the machine first for which good is true. Below, the first preference that differs decides.
	prefer := func(good func(*machine) bool) int {
		switch {
		case good(a) == good(b):
			return 0
		case good(a):
			return -1
		}
		return 1
	}

	return cmp.Or(
		prefer((*machine).isLearner),
		// The stages can still differ if both machines precede them.
		cmp.Compare(b.after, a.after),
		prefer(func(m *machine) bool { return m.attempt.Retries == 0 }), // The attempt is not a retry.
		// If a machine that is broken already goes first, a second bad push breaks no second machine.
		prefer(p.isBrokenByChange),
		prefer(func(m *machine) bool { return m.ID != p.observed.Leader }), // Its restart causes an election.
		// Any other failure is probably the machine's own. As a canary, that machine would stop each good change.
		prefer(func(m *machine) bool { return len(m.Deployment.FailedWith) == 0 && !p.isBlamed(m) }),
		// A bad certificate should not count against a change.
		prefer(func(m *machine) bool { return !m.renews }),
		prefer(func(m *machine) bool { return m.Problem == "" && !p.needsHelper(m) }), // Nothing delays its start.
		prefer(func(m *machine) bool { return m.push.AllowsCanary(m.Member) }),        // --canary allows it.
		prefer(func(m *machine) bool { return !m.InUse }),                             // No person is working there.
		prefer(func(m *machine) bool { return m.CanReboot }),
		cmp.Compare(b.Connected, a.Connected), // The machine that has been connected longest goes first.
	)
}

// isBrokenByChange reports whether m has failed or turned unhealthy with a change that is stopped, or just resumed.
func (p *Plan) isBrokenByChange(m *machine) bool {
	deployment := &m.Deployment
	if len(deployment.FailedWith) == 0 {
		return p.isBlamed(m) && p.stopsAny(m, fleet.ChangesOf(deployment.Carried))
	}

	// The record of a canary's failure may be gone, as after the helper has replaced an upgrade.
	hadWorked := func(part fleet.Part) bool { return !part.IsCanary() }
	triedAllFirst := deployment.IsCanary() && !slices.ContainsFunc(deployment.Carried, hadWorked)
	return triedAllFirst || deployment.DueNow || p.stopsAny(m, deployment.FailedWith)
}

// stopsAny reports whether one of the changes is stopped in the group of m's latest attempt.
func (p *Plan) stopsAny(m *machine, changes []fleet.Change) bool {
	isStopped := func(c fleet.Change) bool { return p.stopper(c, m, m.Deployment.Group, nil) != nil }
	return slices.ContainsFunc(changes, isStopped)
}
