// Package plan decides which machine applies a bundle next, and says where a rollout stands. It is pure.
//
// An attempt is one try of one bundle on one machine. A group is machines that are alike, and its canary is the first
// of them to try a bundle. Voters are the machines that replicate the fleet's state, and learners are all others.
//
// The planner keeps two promises. Where they conflict, the first wins:
//
//  1. A bad change stops at its canary.
//  2. Once the canaries have passed, no single learner stops a good change.
//
// Start reading at Next. It calls survey, which sorts the machines into lists by what they need, and then grants
// attempts from those lists. There are three kinds of attempts, in order of priority:
//
//   - The push spreads the newest bundle (plan.go).
//   - Maintenance applies a bundle again, or the last known good one (maintenance.go).
//   - A repair applies a bundle again because its check script keeps failing (repair.go).
//
// widening.go limits how many machines apply at once. deferral.go covers machines that say "not now".
// states.go derives what the status shows.
package plan

import (
	"fmt"
	"slices"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/rollout/tracker"
)

// Facts is what the leader knows besides the replicated state.
type Facts struct {
	Leader   string             // id
	Now      int64              // Unix seconds; only for limits that outlast a leader
	Helper   bool               // the leader delivers files from a helper program, which apply may read
	Age      time.Duration      // since this leader first saw the newest bundle
	Settling bool               // the leader is new, so machines that look offline may still be reconnecting
	Contacts map[string]Contact // the connected machines, by id
	// Silent has the machines that do not answer during an attempt, by id, with the time until each counts as missing.
	Silent map[string]time.Duration
	// StaleEpoch has the ids of the machines that have not followed the fleet's last "pacectl recover".
	StaleEpoch map[string]bool
	// Clones has the ids whose key several running machines use. Those machines get no attempts.
	Clones map[string]bool
	// Unheard has the ids of the machines that have not answered since a recovery. Their results may be outdated.
	Unheard map[string]bool
	// Sites lists the sites that have waited for their link for SlowDownload or longer.
	Sites []tracker.Wait
}

// Contact is what the leader knows about a connected machine.
type Contact struct {
	Answers     bool // it answered the latest probe
	CanReboot   bool
	Connected   time.Duration // for how long
	Idle        time.Duration // since its last attempt ended, as far as this leader has seen
	Has         fleet.Bundle  // it has downloaded this bundle, and is ready to apply it
	Downloading time.Duration // for how long; 0 if it is not downloading
	Left        int64         // bytes that the download still needs; 0 if unknown
	Site        string        // names the machines with which it shares a link
	Queued      time.Duration // for how long downloads at its site have had to queue; 0 if it is downloading
	Problem     string        // why its last probe, download or start failed
	BackingOff  bool          // it is too early to retry after Problem
	StaleEpoch  bool          // Problem is that it keeps refusing this leader, as after a recovery
	Activity    string        // what its open attempt is doing
	InApply     bool          // its open attempt was running the apply script when it last answered

	UnhealthyFor time.Duration // as far as this leader has seen

	Deferral      string // its latest reason to say "not now"; empty if it was not asked since its attempt
	DeferralEnded bool   // it no longer says "not now"
}

func (c Contact) describeDownload() string {
	if c.Left <= 0 {
		return "still downloading the bundle"
	}
	return fmt.Sprintf("still downloading the bundle, %.1f MB left", float64(c.Left)/1e6)
}

// Step is where a rollout stands, and what the leader does next.
type Step struct {
	Progress Progress
	Why      string // what the rollout, or one of its groups, waits for; empty while everything moves
	Remedy   string // the command that helps with Why
	Blocked  bool   // failures keep some machines waiting, even if the others continue

	Download []Download
	Ask      []string // the ids of the deferred machines, which the leader asks again from time to time
	Grant    []fleet.Attempt
	Finish   bool
}

// Download tells a machine to fetch a bundle, before its attempt is granted.
type Download struct {
	ID     string
	Bundle fleet.Bundle
}

// Next plans the next step. v must have a rollout.
//
// One canary goes first, alone. The other groups' canaries follow, then the learners, then the voters one at a time.
// While a stage is open, that concerns only its machines. Maintenance attempts take the slots that remain.
func Next(v *fleet.View, facts Facts) Step {
	p := survey(v, facts)
	switch {
	case v.Bool(fleet.SettingProvisionPaused):
		return Step{Progress: Paused, Why: "an operator paused the rollout", Remedy: "pacectl rollout resume"}
	case p.stopped:
		p.spread() // Only retries are due.
	case !p.proven && !p.rollout.Done():
		p.startFirstCanary()
	case p.canariesPending():
		p.step.Progress = Canaries
		p.startLearners(filter(p.learners, (*machine).isCanary), p.slots)
	case p.rollout.Staged():
		if p.spread() {
			p.step.Progress = Staged
		}
	default:
		p.step.Finish = p.spread() && !p.rollout.Done()
	}

	p.maintain()
	p.repair()

	if p.stopped {
		p.step.Progress = Stopped
	} else if p.rollout.Done() {
		p.step.Progress = Done
	}
	p.askDeferred()
	p.explainFailures()
	p.explainMaintenance()
	p.explainBehindCanary()
	p.explainSilence()
	return p.step
}

// startFirstCanary picks the machine that tries the bundle before any other.
func (p *planner) startFirstCanary() {
	p.step.Progress = Canaries
	if slices.ContainsFunc(p.running, (*machine).spreads) {
		return
	}

	chosen := func(m *machine) bool { return p.rollout.AllowsFirst(&m.Member) }
	learners := filter(p.learners, chosen)
	voters := filter(p.voters, chosen)
	occupied := filter(p.occupied, chosen)
	deferred := filter(p.deferred, chosen)

	p.startLearners(learners, len(p.running)+1)
	switch {
	case len(p.step.Grant) > 0:
	case slices.ContainsFunc(learners, (*machine).expected):
		p.explainDelay(learners)
	case p.startVoter(voters), p.awaitsMachines():
	case len(occupied) > 0:
		p.explainOccupied(occupied)
	case len(deferred) > 0:
		p.explainNotReady(deferred)
	default:
		p.explainNoCanary()
	}
}

// canariesPending reports whether the other learners must still wait for a canary.
func (p *planner) canariesPending() bool {
	if p.rollout.Spreading || p.rollout.Done() {
		return false
	}

	running := func(m *machine) bool { return m.spreads() && m.Deployment.Canary }
	next := func(m *machine) bool { return m.isCanary() && m.imminent() }
	return slices.ContainsFunc(p.running, running) || slices.ContainsFunc(p.learners, next)
}

// spread starts learners or, after them, a voter. It reports whether no machine is left to wait for.
func (p *planner) spread() (complete bool) {
	p.step.Progress = Learners
	p.startLearners(p.learners, p.slots)
	busyLearner := func(m *machine) bool { return m.spreads() && m.isLearner() }
	if slices.ContainsFunc(p.running, busyLearner) || slices.ContainsFunc(p.learners, (*machine).imminent) {
		return false
	}

	p.step.Progress = Voters
	if p.startVoter(p.voters) || p.awaitsMachines() {
		return false
	}

	// Learners that download slowly, or still run an earlier bundle, delay no other machine.
	// But the rollout stays open, so that their failures count.
	slow := filter(p.learners, (*machine).expected)
	p.explainOccupied(p.occupied)
	p.explainDelay(slow)
	return len(slow) == 0 && len(p.occupied) == 0 && !slices.ContainsFunc(p.behindCanary, (*machine).spreads)
}

// startLearners grants attempts while slots are free. As many machines again download the bundle in advance.
func (p *planner) startLearners(learners []*machine, slots int) {
	free := min(slots-len(p.running), fleet.MaxGrant-len(p.step.Grant))
	ahead := 2 * slots

	for _, m := range learners {
		switch room := p.room(m); {
		case m.ready() && free > 0 && room > 0:
			p.grant(m)
			free--
		case !m.imminent():
			p.download(m) // It reserves nothing, so it delays nobody.
		case ahead > 0 && p.fitsNextWave(m):
			p.download(m)
			p.reserve(m) // Otherwise the fastest download would choose the canary.
			ahead--
			if room > 0 {
				free--
			}
		}
	}
}

// startVoter grants an attempt to the first of voters, if the fleet can spare it. It reports whether voters remain.
func (p *planner) startVoter(voters []*machine) (remain bool) {
	if busy := p.busyVoter; busy != nil && (len(voters) > 0 || p.rollout.Includes(&busy.Member)) {
		if busy.Deployment.State == fleet.AttemptMissing || busy.Problem != "" { // No timeout ends this wait.
			p.explainAbsentVoter(busy)
		} else if busy.Deployment.Tried != p.rollout.Newest.Bundle {
			p.explain("the voter %s is still busy with an earlier bundle", busy.ID)
		}
		return true
	}

	for _, m := range voters {
		p.download(m)
	}
	voters = filter(voters, (*machine).expected)

	switch {
	case len(voters) == 0:
		return false
	case p.awaitsMachines():
	case p.absentVoter != nil:
		p.explainAbsentVoter(p.absentVoter)
	case voters[0].ready():
		p.grant(voters[0])
	default:
		p.explainDelay(voters)
	}
	return true
}

// awaitsMachines reports whether it is too early to treat the machines that do not answer as offline.
func (p *planner) awaitsMachines() bool {
	if p.facts.Settling && !p.rollout.Done() {
		p.step.Why = "the leader is waiting for the machines to answer"
		p.step.Remedy = "pacectl machines"
	}
	return p.facts.Settling
}

func (p *planner) grant(m *machine) {
	p.step.Grant = append(p.step.Grant, fleet.Attempt{ID: m.ID, Serial: m.wants.Serial, Canary: m.isCanary()})
	p.running = append(p.running, m)
	p.reserve(m)
}

func (p *planner) download(m *machine) {
	if m.Has != m.wants && m.Downloading == 0 {
		p.step.Download = append(p.step.Download, Download{ID: m.ID, Bundle: m.wants})
	}
}

// explain says what the rollout waits for. The format's first argument is the name of the machine id.
func (p *planner) explain(format, id string, args ...any) {
	name := p.view.NameOf(id)
	p.step.Why = fmt.Sprintf(format, append([]any{name}, args...)...)
	p.step.Remedy = "pacectl show " + name
}

// explainDelay names the first of machines, or its site, if its download is slow.
func (p *planner) explainDelay(machines []*machine) {
	if len(machines) == 0 {
		return
	}
	first := machines[0]
	holdsUpSeveral := func(w tracker.Wait) bool { return w.Site == first.Site && w.Machines > 1 }

	switch {
	case slices.ContainsFunc(p.facts.Sites, holdsUpSeveral) && first.Has != first.wants:
		p.explain("%s needs the bundle, which is still crossing the link to the site %s", first.ID, first.Site)
	case first.Downloading >= SlowDownload:
		p.explain("%s is %s", first.ID, first.describeDownload())
		p.step.Remedy = "pacectl rollout hold " + p.view.NameOf(first.ID)
	}
}

// explainOccupied names the first of learners, which all still run an earlier bundle.
func (p *planner) explainOccupied(learners []*machine) {
	if len(learners) > 0 {
		p.explain("%s is still busy with an earlier bundle", learners[0].ID)
		p.step.Remedy = "pacectl output " + p.view.NameOf(learners[0].ID)
	}
}

func (p *planner) explainAbsentVoter(voter *machine) {
	p.step.Progress = Waiting
	if problem := voter.Problem; problem != "" { // It is online, so do not suggest removing it.
		p.explain("the voter %[1]s needs a repair: %[2]s", voter.ID, problem)
		return
	}
	p.explain("voters change only while all of them answer, and %[1]s does not. "+
		"To go on without it, use pacectl demote. If it is gone for good, use pacectl remove", voter.ID)
}

// explainSilence names a machine that keeps its slot although it does not answer.
func (p *planner) explainSilence() {
	for _, m := range p.running {
		left, silent := p.facts.Silent[m.ID]
		if !silent || p.step.Why != "" {
			continue
		}

		doing := "does not answer"
		if m.Deployment.Rebooted {
			doing = "is not back from its reboot"
		}
		p.explain("%s %s, and the rollout waits for it for another %s", m.ID, doing, left.Round(time.Second))

		// Do not suggest skipping a canary or voter, which the bundle may have broken, or a machine that reboots.
		if m.isLearner() && !m.Deployment.Canary && !m.Deployment.Rebooted {
			p.step.Remedy = "pacectl rollout hold " + p.view.NameOf(m.ID)
		}
	}
}

func (p *planner) explainNoCanary() {
	p.step.Progress = Waiting
	p.step.Why = "no machine can be the canary"
	p.step.Remedy = "pacectl push FOLDER"

	for m := range p.view.Members() {
		if !p.rollout.AllowsFirst(&m) {
			continue
		}
		if _, cause := StateOf(p.rollout, &m, p.facts); cause != "" {
			p.explain("no machine can be the canary. %s: %s", m.ID, cause)
			return
		}
		p.explain("no machine can be the canary. %s is offline", m.ID)
	}
}

// explainFailures names the machine that has stopped the rollout, or else the voters or a group.
func (p *planner) explainFailures() {
	ofRollout := withEffect(p.rollout.Failures, fleet.StopsRollout)
	ofVoters := withEffect(p.rollout.Failures, fleet.StopsVoters)
	ofGroups := withEffect(p.rollout.Failures, fleet.StopsGroup)
	p.step.Blocked = p.stopped || len(ofVoters)+len(ofGroups) > 0

	var id string
	switch {
	case len(ofRollout) > 0:
		id = ofRollout[0].ID
		p.explain("%s %s", id, p.describeFailure(id))
	case p.stopped:
		id = p.rollout.Failures[0].ID
		p.explain("the limit of failures (%[2]d) is reached, and %[1]s was the first", id, p.rollout.Newest.MaxFailures)
	case len(ofVoters) > 0:
		id = ofVoters[0].ID
		p.explain("%s %s, so the other voters wait", id, p.describeFailure(id))
	case len(ofGroups) > 0 && (p.step.Why == "" || !p.proven):
		id = ofGroups[0].ID
		p.explain("%s %s, so the group %q waits", id, p.describeFailure(id), ofGroups[0].Group)
	default:
		return
	}
	p.suggestRemedy(id)
}

// suggestRemedy names the command that helps with a machine's failure.
func (p *planner) suggestRemedy(id string) {
	switch m, member := p.view.Member(id); {
	case !member, m.Deployment.State == fleet.AttemptApplied && m.Deployment.Unhealthy == "":
		p.step.Remedy = "pacectl rollout resume"
	case m.Deployment.State != fleet.AttemptMissing:
		p.step.Remedy = "pacectl output " + p.view.NameOf(id)
	}
}

// describeFailure says in a few words what is wrong with a machine in Rollout.Failures.
func (p *planner) describeFailure(id string) string {
	m, member := p.view.Member(id)
	if !member {
		return "left the fleet before it had succeeded"
	}

	switch m.Deployment.State {
	case fleet.AttemptMissing:
		return "stopped answering after it got the bundle"
	case fleet.AttemptNeedsReboot:
		return "needs a reboot"
	case fleet.AttemptApplied:
		if m.Deployment.Unhealthy == "" {
			return "failed, and then succeeded only with a different role"
		}
		return "is unhealthy"
	case fleet.AttemptRunning, fleet.AttemptOverdue, fleet.AttemptDeferred:
		return "has not succeeded yet"
	default:
		return "failed"
	}
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(item T) bool { return !keep(item) })
}
