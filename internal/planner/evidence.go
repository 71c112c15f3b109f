package planner

import (
	"slices"

	"pace-node/internal/fleet"
)

// This file reads where each change works. Successes are read from the machines, and are not stored.
// So a change stops counting as working when its machines fail or go away.
//
// A change is wanted if some machine still lacks it.

// groupWithFiles says where a success counts: for the machines of the same group that get the same bundle files.
// Say a secret works on alder. birch then needs no canary for it, if birch has alder's group and gets alder's files.
// The files matter, because a secret that works with staging's scripts may break production's.
type groupWithFiles struct {
	group string
	files int // identifies a bundle's files: the number of the first push that had them
}

// cohort is the machines of one group that get the changes of one family.
// Each success in a cohort lets one more of its machines apply at the same time.
//
// Say 400 machines each get another value of the label rack. Without families, each machine would be the canary of its
// own change, and all 400 would start at once.
type cohort struct {
	family fleet.Change
	group  string
}

type evidence struct {
	working   map[fleet.Change]map[groupWithFiles]int // how many healthy machines have each change
	early     map[fleet.Change]map[groupWithFiles]int // how many of those are not in the last stage
	successes map[cohort]int                          // how many have succeeded since the family began to roll out
}

// gatherEvidence reads the successes of all pushes, and of the other changes that are wanted.
func (p *Plan) gatherEvidence(wanted map[fleet.Change]bool) {
	p.evidence = evidence{
		working: map[fleet.Change]map[groupWithFiles]int{}, early: map[fleet.Change]map[groupWithFiles]int{},
		successes: map[cohort]int{},
	}

	secrets := p.secretsAmong(wanted)
	for _, m := range p.roster {
		p.readSuccesses(m, wanted, secrets)
	}
}

func (p *Plan) secretsAmong(changes map[fleet.Change]bool) (secrets []*fleet.Secret) {
	for c := range changes {
		if c.Kind == fleet.OfSecret {
			secrets = append(secrets, p.view.SecretOf(c))
		}
	}
	return secrets
}

// forEachWanted calls note for each wanted change that m has succeeded with. secrets has the wanted secrets.
func forEachWanted(m *fleet.Member, wanted map[fleet.Change]bool, secrets []*fleet.Secret, note func(fleet.Change)) {
	if len(wanted) == 0 { // This only saves time.
		return
	}
	// Pending has the changes that m still lacks, such as a label that is assigned to m but not applied yet.
	noteIfWanted := func(c fleet.Change) {
		if wanted[c] && !slices.Contains(m.Deployment.Pending, c) {
			note(c)
		}
	}

	for key, value := range m.Labels {
		noteIfWanted(fleet.Change{Kind: fleet.OfLabel, Name: key, Value: value})
	}
	for _, secret := range secrets {
		if secret.Selects(m.ID, m.Labels) {
			noteIfWanted(secret.Change())
		}
	}

	// The other changes show only in m's latest attempt, if that has succeeded: an apply command, an upgrade, and the
	// removal of a label or secret.
	if m.Deployment.State != fleet.AttemptApplied {
		return
	}
	for _, part := range m.Deployment.Carried {
		setsLabel := part.Kind == fleet.OfLabel && part.Value != "" // An empty value removes the label.
		if part.Kind != fleet.OfPush && part.Kind != fleet.OfSecret && !setsLabel {
			noteIfWanted(part.Change)
		}
	}
}

// readSuccesses counts the success of m for its push, and for the wanted changes that it has.
// secrets has the wanted secrets.
// m proves nothing unless it is healthy, and its last run of apply has succeeded.
// Drifted files do not matter, because a daemon that rewrites resolv.conf must not stop or delay a change.
func (p *Plan) readSuccesses(m listing, wanted map[fleet.Change]bool, secrets []*fleet.Secret) {
	deployment := &m.Deployment
	if !deployment.Clean() || deployment.Unhealthy != "" {
		return
	}

	// SucceededIn is the group that m was in when it succeeded. A new label may have moved m to another group.
	count := func(counts map[fleet.Change]map[groupWithFiles]int, c fleet.Change) {
		if counts[c] == nil {
			counts[c] = map[groupWithFiles]int{}
		}
		counts[c][groupWithFiles{deployment.SucceededIn, deployment.FilesPush}]++
	}
	credit := func(c fleet.Change) {
		count(p.working, c)
		if m.after > 0 {
			count(p.early, c)
		}
	}

	// CreditedPush is m's push, or an earlier push that gave m the same files.
	credit(fleet.PushChange(deployment.CreditedPush))
	forEachWanted(m.Member, wanted, secrets, credit)

	// The rest reads m's latest attempt, if that has succeeded. Carried has the changes that were new to m in it.
	if deployment.State != fleet.AttemptApplied {
		return
	}
	for _, part := range deployment.Carried {
		// Spreading has the families that are rolling out now, each with the state's revision at which it began.
		// deployment.Attempt is the revision at which m's attempt was granted. Earlier attempts do not count. So if ten
		// machines were off during a push and return a week later, the push starts slowly again.
		since, spreads := p.observed.Spreading[part.Family()]
		if spreads && deployment.Attempt >= since {
			// Group is the group of this attempt. SucceededIn can be older, if the attempt ran no script.
			p.successes[cohort{part.Family(), deployment.Group}]++
		}
	}
}

// works reports whether a machine of a group runs a change successfully, with the files of push.
func (e *evidence) works(c fleet.Change, group string, push *fleet.Push) bool {
	return e.working[c][groupWithFiles{group, push.FilesPush}] > 0
}

// worksSomewhere reports whether a change has passed its first canary.
func (e *evidence) worksSomewhere(c fleet.Change) bool { return len(e.working[c]) > 0 }

// wentAhead reports whether a change has gone beyond its canaries. That is so if it works on two machines of the last
// stage that are in the same group, and also have the same bundle files.
// Earlier stages do not count. Otherwise two successes in staging would let a change break each group of production.
func (e *evidence) wentAhead(c fleet.Change) bool {
	for where, count := range e.working[c] {
		if count-e.early[c][where] > 1 {
			return true
		}
	}
	return false
}
