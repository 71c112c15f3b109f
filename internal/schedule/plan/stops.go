package plan

import (
	"slices"

	"pace-node/internal/fleet"
)

// This file decides whether a machine must not get a change, mostly because it has failed elsewhere.
// The leader checks that at three moments:
//
//   - When an attempt is planned, stopper reads the failures that fleet/failures.go has recorded.
//   - Before the leader commits the plan, CouldStop looks at the failures that it has heard of since.
//   - Before the leader sends the order to apply, MayStart looks at the commands since the grant.
//
// A family shares one limit of failures. So failures with rack=1, rack=2 and rack=3 add up, and can stop rack=4.
//
// A failure under a limited key's push stops only the machines that this key's pushes select.
// Otherwise a thief with the key could stop the whole fleet, with a script that fails.
// Failure.Within names that key, and Rollout.Heeds reports whether the failure counts for a given machine.

// stops is an index of the recorded failures.
type stops struct {
	failures map[fleet.Change][]*fleet.Failure
	counted  map[fleet.Change][]*fleet.Failure // by family: those that count towards its limit, one per machine
	blamed   map[string]uint64                 // by machine id: its latest attempt that has a recorded failure
}

// gatherStops reads all failures. wanted has the changes that some machine lacks.
func (p *Plan) gatherStops(wanted map[fleet.Change]bool) {
	if len(p.rollout.Failures) == 0 {
		return
	}
	p.stops = stops{
		failures: map[fleet.Change][]*fleet.Failure{}, counted: map[fleet.Change][]*fleet.Failure{},
		blamed: map[string]uint64{},
	}

	assigned := map[fleet.Change]bool{}
	for m := range p.view.Members() {
		for key, value := range m.Labels {
			assigned[fleet.Change{Kind: fleet.OfLabel, Name: key, Value: value}] = true
		}
	}

	for i := range p.rollout.Failures {
		failure := &p.rollout.Failures[i]
		c := failure.Change
		p.failures[c] = append(p.failures[c], failure)
		p.blamed[failure.ID] = max(p.blamed[failure.ID], failure.Attempt)

		// Say rack=1 has failed, and the operator has replaced it with rack=2 on all machines. The failures of rack=1
		// then no longer count towards the limit of the family rack. Otherwise they would stop rack=2.
		inUse := assigned[c] || wanted[c]
		takenBack := c.Kind == fleet.OfLabel && !inUse
		sameMachine := func(other *fleet.Failure) bool { return other.ID == failure.ID }
		if !takenBack && !slices.ContainsFunc(p.counted[c.Family()], sameMachine) {
			p.counted[c.Family()] = append(p.counted[c.Family()], failure)
		}
	}
}

// stopper returns a failure that keeps a change from m in a group, or nil.
func (p *Plan) stopper(c fleet.Change, m *machine, group string) *fleet.Failure {
	// One failure is enough if it is a canary's or a voter's.
	for _, failure := range p.failures[c] {
		stops := failure.Stops == fleet.StopsAll || (failure.Stops == fleet.StopsGroup && failure.Group == group)
		if stops && p.rollout.Heeds(&m.Member, failure.Within) {
			return failure
		}
	}

	// Otherwise count the family's failures, including those that stop only another group.
	// Each failure has the --max-failures of the push that its machine tried, and the lowest of these limits applies.
	count := 0
	var strictest *fleet.Failure
	for _, failure := range p.counted[c.Family()] {
		if !p.rollout.Heeds(&m.Member, failure.Within) {
			continue
		}
		count++
		if strictest == nil || failure.Limit < strictest.Limit {
			strictest = failure
		}
	}
	if strictest == nil || count < strictest.Limit {
		return nil
	}
	return strictest
}

// isBlamed reports whether m's latest attempt counts against a change.
func (s *stops) isBlamed(m *machine) bool {
	return m.Deployment.Attempt != 0 && s.blamed[m.ID] == m.Deployment.Attempt
}

// CouldStop reports whether a failure of failedMachine's latest attempt could stop attempt, which is planned for
// another machine.
func CouldStop(v *fleet.View, failedMachine *fleet.Member, attempt fleet.Attempt) bool {
	failed := &failedMachine.Deployment
	otherMachine, _ := v.Member(attempt.ID) // An attempt's ID is the id of its machine.
	limitedSigner := v.Rollout().Push(failed.AttemptPush).LimitedSigner()
	if !v.Rollout().Heeds(&otherMachine, limitedSigner) {
		return false
	}

	// Carried has the changes that an attempt brings to its machine. A failure counts against their families.
	// Failed repairs have a limit too, so a failed repair can stop another repair.
	sharesFamily := slices.ContainsFunc(attempt.Carried, func(part fleet.Part) bool {
		return slices.ContainsFunc(failed.Carried, func(own fleet.Part) bool { return own.Family() == part.Family() })
	})
	return sharesFamily || (failed.Repair && attempt.Repair)
}

// MayStart reports whether m's latest attempt should still start, if m has not started it yet.
// The order to apply would have m's present labels and secrets. Anything that is newer than the grant would then reach
// m without a canary. deployment.Attempt is the state's revision at the grant, so any higher revision is newer.
func MayStart(v *fleet.View, m *fleet.Member) bool {
	deployment := &m.Deployment
	if deployment.State != fleet.AttemptRunning || deployment.Hold.On {
		return false
	}
	if v.Recovery().Predates(deployment.Attempt) { // The attempt was granted before the last "pacectl recover".
		return false
	}

	newest := v.Rollout().NewestFor(m)
	pushedSince := newest == nil || newest.Revision > deployment.Attempt // nil: no push selects m any more

	// Relabeled and Secrets are the revisions at which m's labels and m's secrets last changed.
	changedSince := max(m.Relabeled, deployment.Secrets) > deployment.Attempt

	// deployment.Upgrade is the version of pace-node that m should install now. If an operator has changed that since
	// the grant, the attempt still carries the version that m was to install before.
	upgradeWithdrawn := slices.ContainsFunc(deployment.Carried, func(part fleet.Part) bool {
		return part.Kind == fleet.OfUpgrade && part.Value != deployment.Upgrade
	})
	return !pushedSince && !changedSince && !upgradeWithdrawn
}
