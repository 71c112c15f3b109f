package queue

import (
	"cmp"
	"slices"

	"pace-node/internal/fleet"
)

// The states of a machine's configuration, as people and scripts see them.
const (
	UpToDate = "up to date"
	Outdated = "outdated"
	Applying = "applying"
	Failed   = "failed"
	Held     = "held"
)

// batchesPerFleet makes a batch a tenth of the fleet.
const batchesPerFleet = 10

// RolloutFacts is what the leader knows besides the replicated state.
type RolloutFacts struct {
	Leader string          // id
	Online map[string]bool // by id
	Helper bool            // a helper or a default provisions machines
}

// RolloutStep is what the leader does next. The zero value means nothing.
type RolloutStep struct {
	Bundle  fleet.Bundle
	Grant   []string // the machines that apply Bundle now
	Needs   []string // the machines that must be online for that, including Grant
	Finish  bool     // the rollout of Bundle is complete
	Waiting string   // why the rollout cannot continue
}

// NextRolloutStep plans the next batch: one canary, learners by tenths, voters one at a time, and the leader last.
// A batch starts when the previous one has ended. Offline and held machines are skipped. v must have a rollout.
func NextRolloutStep(v *fleet.View, f RolloutFacts) RolloutStep {
	if v.Bool(fleet.SettingProvisionPaused) {
		return RolloutStep{}
	}
	for m := range v.Members() {
		// Holding a learner is how an operator gets past an apply that hangs.
		if d := m.Deployment; d.Turn != 0 && (!d.Held || m.Role != fleet.RoleLearner) {
			return RolloutStep{}
		}
	}
	r, waiting := v.Rollout(), ""
	if !r.Proven && r.Stopped == "" {
		canary := f.batch(v, r.Newest, 1, func(m fleet.Member) bool { return m.Matches(r.CanaryRule) })
		if canary.Grant != nil {
			return canary
		}
		waiting = "no machine can be the canary: it must be online, trust a key, and not be held or failed"
		if r.CanaryRule != "" {
			waiting = "the chosen canary is offline, held or removed. To choose another, push again"
		}
		waiting = cmp.Or(canary.Waiting, waiting)
	}
	size := (v.Len() + batchesPerFleet - 1) / batchesPerFleet
	for _, b := range []fleet.Bundle{r.Newest, r.Good} {
		step := f.batch(v, b, size, func(m fleet.Member) bool { return BundleFor(r, m.Deployment) == b })
		if step.Grant != nil {
			return step
		}
		waiting = cmp.Or(waiting, step.Waiting)
	}
	finish := waiting == "" && r.Stopped == "" && !r.Done()
	return RolloutStep{Bundle: r.Newest, Finish: finish, Waiting: waiting}
}

// BundleFor returns the bundle that a machine other than the canary may apply now, or the zero value.
func BundleFor(r *fleet.Rollout, d fleet.Deployment) fleet.Bundle {
	switch {
	case r.Proven && r.Stopped == "", d.Again && d.Tried == r.Newest:
		return r.Newest
	case !r.Done() && d.Tried.Serial <= r.Good.Serial: // A machine refuses a bundle older than one that it has tried.
		return r.Good
	}
	return fleet.Bundle{}
}

// batch picks up to size selected learners that need b. If there are none, it picks one voter.
func (f RolloutFacts) batch(v *fleet.View, b fleet.Bundle, size int, selected func(fleet.Member) bool) RolloutStep {
	var learners, voters []string
	var next, offline string
	for m := range v.Members() {
		if m.Role == fleet.RoleVoter {
			voters = append(voters, m.ID)
			if !f.Online[m.ID] {
				offline = cmp.Or(m.Name, m.ID)
			}
		}
		switch {
		case b.Serial == 0 || !f.due(&m, b) || !selected(m):
		case m.Role == fleet.RoleLearner:
			learners = append(learners, m.ID)
		case next == "" || next == f.Leader:
			next = m.ID
		}
	}
	switch {
	case learners != nil:
		learners = learners[:min(size, len(learners))]
		return RolloutStep{Bundle: b, Grant: learners, Needs: learners}
	case next == "":
		return RolloutStep{}
	case offline != "":
		return RolloutStep{Waiting: "voters are only changed while all voters are online, and " + offline + " is not"}
	case !slices.Contains(voters, next): // It is being promoted or removed.
		voters = append(voters, next)
	}
	return RolloutStep{Bundle: b, Grant: []string{next}, Needs: voters}
}

// due reports whether m needs b and can apply it now. A failed machine is only retried on request.
func (f RolloutFacts) due(m *fleet.Member, b fleet.Bundle) bool {
	d := &m.Deployment
	if !f.Online[m.ID] || d.Held || d.Unable != "" || d.Turn != 0 {
		return false
	}
	// The helper goes first, because apply may read its answer. With an upgrade, the helper waits for apply instead.
	if f.Helper && awaitsHelper(&m.Provision) && m.Provision.LastError == "" && d.Upgrade == "" {
		return false
	}
	return d.Tried != b || d.Again || d.Lost
}

func awaitsHelper(p *fleet.Provision) bool {
	return p.Asked || p.ConfigDigest == "" && !p.Exempt
}

// Configuration returns the state of a machine's configuration, and the cause if it has one.
// The state is empty if nothing configures the machine. r may be nil; helper is as in RolloutFacts.
func Configuration(r *fleet.Rollout, m fleet.Member, helper bool) (state, cause string) {
	d, p := &m.Deployment, &m.Provision
	outdated := r != nil && (d.Serial != r.Newest.Serial || d.Again)
	switch {
	case d.Turn != 0 && d.Held && m.Role == fleet.RoleLearner: // The rollout does not wait for it, so push must not.
		return Held, "an operator holds it, and its apply is still running"
	case d.Turn != 0:
		return Applying, ""
	case d.Held:
		return Held, "an operator holds it"
	case r != nil && d.Error != "" && !d.Again && (d.Tried == r.Newest || d.Tried == r.Good):
		return Failed, d.Error
	case StateOf(*p) == StateDeferred:
		return Outdated, p.LastError
	case p.LastError != "":
		return Failed, p.LastError
	case outdated && d.Unable != "":
		return Held, d.Unable
	case outdated || helper && awaitsHelper(p):
		return Outdated, ""
	case r != nil || p.LastSuccess != 0 || p.ConfigDigest != "":
		return UpToDate, ""
	}
	return "", ""
}
