package planner

import (
	"strings"

	"pace-node/internal/fleet"
)

// This file finds the stops that no member waits for, but that the next machine with an invite would meet.
// Say three new machines of a build farm have failed, and were removed. The fleet looks healthy, but cannot grow.

// addStopsOfInvites adds those stops to the verdicts of Plan.Changes.
func (p *Plan) addStopsOfInvites(verdicts map[fleet.Change]*Verdict) {
	if p.rollout == nil || len(p.rollout.Failures) == 0 {
		return
	}

	future := p.planForInvites()
	for _, m := range future.machines {
		for _, c := range m.lacks() {
			failure := future.stopper(c, m, future.likelyGroup(m, c), m.newest)
			isShown := verdicts[c] != nil && verdicts[c].Progress >= Stopped
			if failure == nil || isShown {
				continue
			}

			if verdicts[c] == nil {
				verdicts[c] = &Verdict{Change: p.view.NameOfChange(c), Counts: map[Outcome]int{}}
			}
			explain := func() explanation { return p.explainStopOfInvite(m, failure) }
			verdicts[c].note(finding{progress: Stopped, weight: forStop, explain: explain})
		}
	}
}

// planForInvites returns a plan that can only find stops. It has one machine for each invite that can still be used.
// That machine's Name is the invite's id.
func (p *Plan) planForInvites() *Plan {
	future := emptyPlan(p.view, p.observed)
	for _, invite := range p.view.Invites() {
		next := &fleet.Member{Name: invite.ID(), Role: fleet.RoleLearner, Labels: invite.Labels}
		isUsable := invite.Active(p.observed.Now) && invite.Used < invite.Uses
		if isUsable && p.rollout.NewestFor(next) != nil {
			future.include(future.listingOf(next))
		}
	}

	if len(future.machines) > 0 {
		future.roster = p.roster // The evidence is that of the real machines.
		wanted := future.wantedChanges()
		future.gatherEvidence(wanted)
		future.gatherStops(wanted)
	}
	return future
}

// likelyGroup returns the group of an invite's machine. An invite has labels, but names no system.
// So if c is stopped in a group with those labels, assume the system of that group.
func (p *Plan) likelyGroup(m *machine, c fleet.Change) string {
	_, labels, _ := strings.Cut(m.group, " ")
	for _, failure := range p.failures[c] {
		_, failedLabels, _ := strings.Cut(failure.Group, " ")
		if failure.Stops == fleet.StopsGroup && failedLabels == labels {
			return failure.Group
		}
	}
	return m.group
}

func (p *Plan) explainStopOfInvite(m *machine, failure *fleet.Failure) explanation {
	e := p.explainStop(m, failure)
	e.why = "the next machine with the invite " + m.Name + " would not get it: " + e.why
	if e.replaces && failure.Change.Kind == fleet.OfLabel { // No command changes the labels of an invite.
		e.remedy = "pacectl invite revoke " + m.Name
		e.replaces = false
	}
	return e
}
