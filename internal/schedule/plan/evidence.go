package plan

import (
	"slices"

	"pace-node/internal/fleet"
)

// This file reads where each change works, and where it is stopped. Successes are read from the machines, and are not
// stored. So a change stops counting as proven when its machines fail or go away.

// groupWithFiles is the machines that one success vouches for.
type groupWithFiles struct {
	group string
	files int // fleet.Push.Files
}

// cohort is the machines of one group that get one fleet.Change.Family. Its successes let more of them start.
type cohort struct {
	family fleet.Change
	group  string
}

type evidence struct {
	proofs    map[fleet.Change]map[groupWithFiles]int // how many healthy machines have each change
	successes map[cohort]int                          // since the family began to spread
	failures  map[fleet.Change][]*fleet.Failure
	counted   map[fleet.Change][]*fleet.Failure // by family: those that count towards its limit, one per machine
	blamed    map[string]uint64                 // by id: the latest attempt that counts against a change
}

// gatherEvidence reads the successes of the changes that some machine lacks, and all failures.
func (p *Plan) gatherEvidence() {
	p.evidence = evidence{
		proofs: map[fleet.Change]map[groupWithFiles]int{}, successes: map[cohort]int{},
		failures: map[fleet.Change][]*fleet.Failure{}, counted: map[fleet.Change][]*fleet.Failure{},
		blamed: map[string]uint64{},
	}

	if !slices.ContainsFunc(p.machines, func(m *machine) bool { return !isOnTarget(&m.Member, m.newest) }) {
		return // Nothing needs proof, and a failure keeps nobody waiting.
	}

	wanted := map[fleet.Change]bool{}
	var secrets []*fleet.Secret
	for _, m := range p.machines {
		for _, c := range m.pending {
			if !wanted[c] && c.Kind == fleet.OfSecret {
				secrets = append(secrets, p.view.SecretOf(c))
			}
			wanted[c] = true
		}
	}

	inUse := map[fleet.Change]bool{} // the labels that some machine has, or still lacks
	for m := range p.view.Members() {
		if len(p.rollout.Failures) > 0 {
			for key, value := range m.Labels {
				inUse[fleet.Change{Kind: fleet.OfLabel, Name: key, Value: value}] = true
			}
		}
		p.readSuccesses(&m, wanted, secrets)
	}

	for i := range p.rollout.Failures {
		failure := &p.rollout.Failures[i]
		c := failure.Change
		p.failures[c] = append(p.failures[c], failure)
		p.blamed[failure.ID] = max(p.blamed[failure.ID], failure.Attempt)

		sameMachine := func(other *fleet.Failure) bool { return other.ID == failure.ID }
		current := c.Kind != fleet.OfLabel || inUse[c] || wanted[c]
		if current && !slices.ContainsFunc(p.counted[c.Family()], sameMachine) {
			p.counted[c.Family()] = append(p.counted[c.Family()], failure)
		}
	}
}

// readSuccesses lets m vouch for its push, and for those of the wanted changes that it has.
func (p *Plan) readSuccesses(m *fleet.Member, wanted map[fleet.Change]bool, secrets []*fleet.Secret) {
	deployment := &m.Deployment
	if !deployment.Clean() || deployment.Unhealthy != "" {
		return
	}

	prove := func(c fleet.Change) {
		if p.proofs[c] == nil {
			p.proofs[c] = map[groupWithFiles]int{}
		}
		p.proofs[c][groupWithFiles{deployment.SucceededIn, deployment.Files}]++
	}
	proveIfWanted := func(c fleet.Change) {
		if wanted[c] && !slices.Contains(deployment.Pending, c) {
			prove(c)
		}
	}

	prove(fleet.PushChange(deployment.ProvenPush))
	if len(wanted) > 0 {
		for key, value := range m.Labels {
			proveIfWanted(fleet.Change{Kind: fleet.OfLabel, Name: key, Value: value})
		}
	}
	for _, secret := range secrets {
		if secret.Selects(m.ID, m.Labels) {
			proveIfWanted(secret.Change())
		}
	}

	if deployment.State != fleet.AttemptApplied {
		return
	}
	for _, part := range deployment.Carried {
		isLabel := part.Kind == fleet.OfLabel && part.Value != ""
		isState := part.Kind == fleet.OfPush || part.Kind == fleet.OfSecret || isLabel
		if !isState { // Nothing else shows that a machine has had a removal or a request.
			proveIfWanted(part.Change)
		}
		if since, spreads := p.facts.Spreading[part.Family()]; spreads && deployment.Attempt >= since {
			p.successes[cohort{part.Family(), deployment.Group}]++
		}
	}
}

// isBlamed reports whether m's latest attempt counts against a change.
func (e *evidence) isBlamed(m *machine) bool {
	return m.Deployment.Attempt != 0 && e.blamed[m.ID] == m.Deployment.Attempt
}

// works reports whether a machine of a group runs a change successfully, with the files of push.
func (e *evidence) works(c fleet.Change, group string, push *fleet.Push) bool {
	return e.proofs[c][groupWithFiles{group, push.Files}] > 0
}

// worksSomewhere reports whether a change has passed its first canary.
func (e *evidence) worksSomewhere(c fleet.Change) bool { return len(e.proofs[c]) > 0 }

// wentAhead reports whether more machines than the canaries have a change.
func (e *evidence) wentAhead(c fleet.Change) bool {
	for _, count := range e.proofs[c] {
		if count > 1 {
			return true
		}
	}
	return false
}

// stopper returns a failure that keeps a change from m in a group, or nil.
func (e *evidence) stopper(c fleet.Change, m *machine, group string) *fleet.Failure {
	for _, failure := range e.failures[c] {
		stops := failure.Stops == fleet.StopsAll || (failure.Stops == fleet.StopsGroup && failure.Group == group)
		if stops && m.heeds(failure.Within) {
			return failure
		}
	}

	count := 0
	var strictest *fleet.Failure
	for _, failure := range e.counted[c.Family()] {
		if !m.heeds(failure.Within) {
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

// heeds reports whether m waits for what happens under the pushes of a key. It is "" for all keys without a limit.
// A limited key must not keep a secret or label from machines that it does not sign for.
func (m *machine) heeds(limitedSigner string) bool {
	return limitedSigner == "" || limitedSigner == m.newest.LimitedSigner()
}

// MayStop reports whether a failure of m's latest attempt could stop another machine's attempt.
func MayStop(v *fleet.View, m *fleet.Member, attempt fleet.Attempt) bool {
	failed := &m.Deployment
	within := v.Rollout().Push(failed.Tried).LimitedSigner()
	sharesFamily := slices.ContainsFunc(attempt.Carried, func(part fleet.Part) bool {
		return slices.ContainsFunc(failed.Carried, func(own fleet.Part) bool { return own.Family() == part.Family() })
	})
	heeds := within == "" || within == v.Rollout().Push(attempt.Push).LimitedSigner()
	return heeds && (sharesFamily || (failed.Repair && attempt.Repair))
}
