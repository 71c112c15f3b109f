package plan

import (
	"cmp"
	"slices"
	"time"

	"pace-node/internal/fleet"
)

const (
	// SlowDownload is how long other machines wait for one machine's download.
	SlowDownload = 10 * time.Second
	// helperWait is how long after a push the rollout waits for a machine's secrets and helper files.
	helperWait = 30 * time.Second
)

// retryDelays are the waits before a failed machine tries again by itself. Together they last about a day.
var retryDelays = []time.Duration{2 * time.Minute, 10 * time.Minute, time.Hour, 6 * time.Hour, 16 * time.Hour}

// planner holds the fleet, sorted by what each machine needs, and the step that is being planned.
type planner struct {
	view    *fleet.View
	rollout *fleet.Rollout
	facts   Facts

	stopped       bool
	votersStopped bool
	proven        bool // the newest bundle has succeeded on some machine
	slots         int  // how many machines may apply at once
	groups        map[string]*group
	cohorts       map[cohortKey]*cohort

	running          []*machine // each takes a slot
	learners, voters []*machine // due for the newest bundle, in the order of compare
	occupied         []*machine // learners that are due once they have finished an earlier bundle
	deferred         []*machine // due, but their ready script says "not now", or their reboot has to wait
	behindCanary     []*machine // due, but their canary waits to reboot
	unhealthy        []*machine // their next attempt is a repair
	busyVoter        *machine   // a voter with an open attempt
	absentVoter      *machine   // a voter that does not answer
	maintenance      maintenance

	step Step
}

// group is the machines with one distribution, one processor type and one role.
type group struct {
	online  int
	busy    int // machines that apply, or are about to
	stopped bool
	proven  bool // the newest bundle has succeeded here
	hasGood bool // the last known good bundle has succeeded here
}

func (g *group) half() int { return max(g.online/2, 1) }

// machine is a member, with what the leader knows about it.
type machine struct {
	fleet.Member
	Contact
	group       string
	wants       fleet.Bundle // for its next attempt; zero if it may apply none
	needsHelper bool         // it still lacks its secrets or the helper's files
	cohort      *cohort      // of the attempt that it runs, or is due for
	maintains   bool         // that attempt does not spread the newest bundle
}

// isCanary reports whether the machine would be the first of its cohort.
func (m *machine) isCanary() bool { return !m.cohort.proven }

// spreads reports whether the machine's attempt is part of the push.
func (m *machine) spreads() bool { return !m.maintains }

// isLearner is false during a promotion or demotion, because the quorum may depend on the machine.
func (m *machine) isLearner() bool { return m.Role == fleet.RoleLearner }

// ready reports whether the machine has all that it needs to start. It is not about the bundle's ready script.
func (m *machine) ready() bool { return m.Has == m.wants && !m.needsHelper }

// imminent reports whether the machine can start in a moment, so that it keeps its position in the queue.
// Machines at a slow site are not imminent, so they reserve no slots that other sites could use.
func (m *machine) imminent() bool {
	slow := m.Has != m.wants && max(m.Downloading, m.Queued) >= SlowDownload
	return m.expected() && !slow
}

// expected reports whether the machine will probably become ready without an operator's help.
func (m *machine) expected() bool { return m.ready() || m.Problem == "" }

// skippedByHold reports whether an operator's hold lets other machines go ahead of m's open attempt.
// A canary is skipped only while it answers and apply still runs. In any other state, the bundle may have broken it.
func (m *machine) skippedByHold() bool {
	hangs := m.Answers && m.InApply
	return m.Deployment.Held && (hangs || !m.Deployment.Canary)
}

// IsStopped reports whether failures keep the newest bundle from all further machines.
func IsStopped(r *fleet.Rollout) bool {
	return len(withEffect(r.Failures, fleet.StopsRollout)) > 0 || reachesLimit(r.Failures, r.Newest.MaxFailures)
}

// reachesLimit reports whether too many learners have failed, or the next failure could not be recorded.
func reachesLimit(failures []fleet.Failure, limit int) bool {
	return len(withEffect(failures, fleet.Counts)) >= max(limit, 1) || len(failures) == fleet.MaxRecordedFailures
}

func withEffect(failures []fleet.Failure, effect fleet.Effect) []fleet.Failure {
	return filter(failures, func(f fleet.Failure) bool { return f.Effect == effect })
}

func newPlanner(v *fleet.View, facts Facts) *planner {
	return &planner{
		view:    v,
		rollout: v.Rollout(),
		facts:   facts,
		stopped: IsStopped(v.Rollout()),
		slots:   Batch(v),
		groups:  map[string]*group{},
		cohorts: map[cohortKey]*cohort{},
	}
}

// survey sorts the members into the planner's lists.
func survey(v *fleet.View, facts Facts) *planner {
	p := newPlanner(v, facts)
	p.surveyGroups()

	for member := range v.Members() {
		deployment := &member.Deployment
		meant := p.rollout.ReleaseFor(&member).Bundle
		healthy := deployment.State == fleet.AttemptApplied && deployment.Unhealthy == ""
		finished := healthy && !needs(&member, meant, 0)
		if !finished || member.Role != fleet.RoleLearner {
			p.classify(&machine{Member: member, Contact: facts.Contacts[member.ID], group: member.Group()})
		}
	}

	for _, due := range [][]*machine{p.learners, p.voters, p.maintenance.learners, p.maintenance.voters} {
		slices.SortStableFunc(due, p.compare)
	}
	return p
}

func (p *planner) group(name string) *group {
	if p.groups[name] == nil {
		p.groups[name] = &group{}
	}
	return p.groups[name]
}

func (p *planner) surveyGroups() {
	for m := range p.view.Members() {
		own := p.group(m.Group())
		if p.facts.Contacts[m.ID].Answers || m.Deployment.State == fleet.AttemptRunning {
			own.online++
		}
		p.countSuccess(&m)
		p.noteWaitingCanary(&m)

		switch deployment := &m.Deployment; {
		case deployment.Proves == "":
		case deployment.Serial == p.rollout.Newest.Serial:
			p.group(deployment.Proves).proven = true
			p.proven = true
		case deployment.Serial == p.rollout.LastGood.Serial:
			p.group(deployment.Proves).hasGood = true
		}
	}

	for _, failure := range p.rollout.Failures {
		switch group := p.group(failure.Group); failure.Effect {
		case fleet.StopsGroup:
			group.stopped = true
			if m, member := p.view.Member(failure.ID); member { // It may have been a canary under a new role since.
				latest := p.group(m.Deployment.Group)
				latest.stopped = latest.stopped || !latest.proven
			}
		case fleet.StopsVoters:
			p.votersStopped = true
			group.stopped = group.stopped || !group.proven
		default:
		}
	}
}

// classify adds m to the planner's lists that it belongs in.
func (p *planner) classify(m *machine) {
	deployment := &m.Deployment
	if m.Role == fleet.RoleVoter && !m.Answers {
		p.absentVoter = m
	}
	if deployment.State.Open() {
		p.classifyBusy(m)
		return
	}

	m.wants = p.bundleFor(&m.Member)
	p.joinCohort(m, m.wants)
	m.needsHelper = p.facts.awaitsHelper(&m.Member)
	awaitsNewSecret := m.maintains && m.AwaitsSecrets() // Wait for it, or a voter with a fast delivery would go first.
	helperIsLate := m.needsHelper && (m.Provision.LastError != "" || (p.facts.Age > helperWait && !awaitsNewSecret))
	reachable := m.Answers && !m.BackingOff && !m.Awaited // Its group is unknown until it has announced itself.
	available := reachable && !deployment.Held && deployment.Unable == "" && !helperIsLate

	// A machine may leave the stage while its attempt is deferred. That attempt would also have applied any changed
	// secrets, so the machine applies the last known good bundle instead.
	leftUnapplied := deployment.Unapplied() && m.wants.Serial != 0 && !p.rollout.Includes(&m.Member)
	due := leftUnapplied || needs(&m.Member, m.wants, m.Idle)

	switch {
	case available && p.needsRepair(m):
		p.unhealthy = append(p.unhealthy, m)
	case !available || !due:
	case isDeferred(&m.Member, m.wants, m.Contact):
		p.deferred = append(p.deferred, m)
	case m.isBehindCanary():
		p.behindCanary = append(p.behindCanary, m)
	case m.maintains:
		p.addMaintenance(m)
	case m.isLearner():
		p.learners = append(p.learners, m)
	default:
		p.voters = append(p.voters, m)
	}
}

// classifyBusy decides whether other machines must wait for m's open attempt.
func (p *planner) classifyBusy(m *machine) {
	deployment := &m.Deployment
	m.group = deployment.Group
	p.joinCohort(m, deployment.Tried)

	// The quorum is at stake until a voter has a result, whichever bundle it runs and even if it is held.
	if !m.isLearner() {
		p.busyVoter = m
	}

	// An earlier bundle takes no slot. Holding a learner is how an operator gets past one that hangs.
	m.wants = p.bundleFor(&m.Member)
	current := deployment.Tried == p.rollout.Newest.Bundle || deployment.Tried == m.wants
	passedOver := m.isLearner() && (m.skippedByHold() || deployment.State != fleet.AttemptRunning)
	due := m.wants == p.rollout.Newest.Bundle && !deployment.Held && deployment.Unable == ""

	switch {
	case passedOver:
	case current:
		p.running = append(p.running, m)
		p.reserve(m)
	case due && m.isLearner():
		p.occupied = append(p.occupied, m)
	}
}

// BundleFor returns the bundle that m would apply in its next attempt, or the zero value. v must have a rollout.
func BundleFor(v *fleet.View, m *fleet.Member) fleet.Bundle {
	p := newPlanner(v, Facts{})
	if len(p.rollout.Failures) > 0 { // Otherwise the groups do not matter, and a large fleet is slow to survey.
		p.surveyGroups()
	}
	return p.bundleFor(m)
}

// bundleFor is BundleFor once the groups are surveyed. A case without a return statement means no bundle.
func (p *planner) bundleFor(m *fleet.Member) fleet.Bundle {
	r := p.rollout
	group := p.group(m.Group())
	waitsForVoter := p.votersStopped && m.Role != fleet.RoleLearner && !r.HasFailure(m.ID)
	// Its first reboot into the bundle is no retry. That reboot may be what has broken the other machines.
	awaitsFirstReboot := m.Deployment.RebootDue && !m.Deployment.Repeat && !r.HasFailure(m.ID)

	switch {
	case !r.ReleaseFor(m).RunsOn(m), r.LeftStage(m):
	case !r.Includes(m):
		return r.LastGood.Bundle
	case waitsForVoter:
	case !p.stopped && !group.stopped:
		return r.Newest.Bundle
	case r.Touched(m) && !awaitsFirstReboot: // It already ran this bundle, so a retry spreads nothing.
		return r.Newest.Bundle
	case group.hasGood && r.AcceptsLastGood(m):
		return r.LastGood.Bundle
	}
	return fleet.Bundle{}
}

// needs reports whether m should apply b now. idle is the time since its last attempt ended.
func needs(m *fleet.Member, b fleet.Bundle, idle time.Duration) bool {
	switch deployment := &m.Deployment; {
	case b.Serial == 0:
		return false
	case deployment.Again:
		return true
	case deployment.Tried != b:
		return deployment.Serial != b.Serial
	case willRetry(m):
		return idle >= retryDelays[deployment.Failures-1]
	default:
		return deployment.State.Postponed()
	}
}

// willRetry reports whether m has a failure that is probably transient: other machines have succeeded, or it only
// lost its network. Never retry after a reboot, to avoid a reboot loop. Repairs have their own limits.
func willRetry(m *fleet.Member) bool {
	deployment := &m.Deployment
	transient := deployment.Late || (deployment.State == fleet.AttemptCutOff && m.Role == fleet.RoleLearner)
	triesLeft := deployment.Failures > 0 && deployment.Failures <= len(retryDelays)
	return deployment.State.Failed() && transient && triesLeft && !deployment.Rebooted && !deployment.Repairs.Latest
}

// awaitsHelper reports whether m lacks its secrets or the files from the helper program, which apply may read.
// If the helper has asked for an upgrade, the order is reversed: the helper waits for apply.
func (f Facts) awaitsHelper(m *fleet.Member) bool {
	if m.AwaitsSecrets() {
		return true
	}

	provision := &m.Provision
	unanswered := provision.ConfigDigest == "" || provision.LastError != "" || m.Relabeled > provision.Inputs.Labels
	return f.Helper && m.Deployment.Upgrade == "" && (provision.Asked || (unanswered && !provision.Exempt))
}

// compare orders machines by which goes first. The first of each group becomes its canary.
func (p *planner) compare(a, b *machine) int {
	prefer := func(good func(*machine) bool) int {
		switch {
		case good(a) == good(b):
			return 0
		case good(a):
			return -1
		}
		return 1
	}

	// A voter that failed may still be damaged. If it goes first, a second bad push does not cost a second voter.
	failedVoter := func(m *machine) bool { return !m.isLearner() && m.Deployment.State.Failed() }
	return cmp.Or(
		prefer(func(m *machine) bool { return m.ID != p.facts.Leader }),
		prefer(failedVoter),
		prefer(func(m *machine) bool { return m.Problem == "" && !m.needsHelper }),
		prefer(func(m *machine) bool { return p.rollout.Newest.AllowsCanary(&m.Member) }),
		prefer(func(m *machine) bool { return m.CanReboot }),
		cmp.Compare(b.Connected, a.Connected),
	)
}

// Overdue lists the learners that take far longer than their canary. running says how long each attempt has lasted.
func Overdue(v *fleet.View, running map[string]time.Duration) (late []fleet.Member) {
	if len(running) == 0 {
		return nil
	}

	const assumedSeconds = 600 // if no canary's time is known
	var slowest int64
	byGroup := map[string]int64{}
	for m := range v.Members() {
		if done := &m.Deployment; done.Canary && !done.Repeat && done.State == fleet.AttemptApplied {
			byGroup[done.Group] = max(byGroup[done.Group], done.Seconds, 1)
			slowest = max(slowest, done.Seconds, 1)
		}
	}

	for m := range v.Members() {
		deployment := &m.Deployment
		allWait := m.Role != fleet.RoleLearner || (deployment.Canary && !deployment.Late && !deployment.Repeat)
		usual := time.Duration(cmp.Or(byGroup[deployment.Group], slowest, assumedSeconds)) * time.Second
		if deployment.Tried != v.Rollout().Newest.Bundle { // The canaries' times are for the newest bundle only.
			allWait = m.Role != fleet.RoleLearner
			usual = assumedSeconds * time.Second
		}

		if deployment.State == fleet.AttemptRunning && !allWait && running[m.ID] > 3*usual+2*time.Minute {
			late = append(late, m)
		}
	}
	return late
}
