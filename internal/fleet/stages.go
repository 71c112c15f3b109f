package fleet

import (
	"maps"
	"slices"
)

// This file decides whether a change works in a stage. planner/stages.go keeps it from the later stages until then.
//
// A change works in a stage if it works in each group there that it is for. It works in a group if a machine there has
// it, and most of those that have it are healthy. Why a machine lacks the change never matters. So no hold, absence,
// resume or stop can open a stage.
// The majority decides, because one unhealthy machine in 200 must not block production.

// Stages has the members of one view, by their stage in one order. It is not safe for concurrent use.
type Stages struct {
	view    *View
	order   Order
	members [][]grouped
	byLabel []map[Change][]grouped // for each stage; candidates fills it
}

// grouped is a member with its group, which is slow to compute.
type grouped struct {
	*Member
	group string
}

// Stages sorts the members into the stages of an order. v must have a rollout.
func (v *View) Stages(order Order) *Stages {
	s := v.EmptyStages(order)
	for m := range v.ReadMembers() {
		s.Add(m, m.Group(), order.StageOf(m))
	}
	return s
}

// EmptyStages is Stages for a caller that knows the groups already. It must Add every member before any other use.
func (v *View) EmptyStages(order Order) *Stages {
	n := len(order) + 1
	return &Stages{view: v, order: order, members: make([][]grouped, n), byLabel: make([]map[Change][]grouped, n)}
}

// Add puts a member into its stage.
func (s *Stages) Add(m *Member, group string, stage int) {
	s.members[stage] = append(s.members[stage], grouped{m, group})
}

// AwaitedGroup is a group in which a change does not work. The change cannot pass the group's stage until it does.
type AwaitedGroup struct {
	Name    string
	Awaited []*Member // they lack the change, or are unhealthy with it; never empty
}

// FurthestStage returns the first stage in which c does not work and which c may not skip, or else the last stage.
// c may go to that stage, and no further. groups says where in that stage c does not work, unless it has no machine.
func (s *Stages) FurthestStage(c Change) (stage int, groups []AwaitedGroup) {
	return s.FurthestStageFrom(c, 0)
}

// FurthestStageFrom is FurthestStage for a change that has got past all stages before first.
func (s *Stages) FurthestStageFrom(c Change, first int) (stage int, groups []AwaitedGroup) {
	for stage := first; stage < len(s.order); stage++ {
		if s.view.Rollout().Skipped(c, s.order[stage]) {
			continue
		}
		groups := s.awaitedGroups(c, stage)
		if len(groups) > 0 || s.isEmptyFor(c, stage) {
			return stage, groups
		}
	}
	return len(s.order), nil
}

// isEmptyFor reports whether c must wait because a stage has no machine that could test anything.
// Only pushes and secrets wait, because a label must be able to fill that stage.
func (s *Stages) isEmptyFor(c Change, stage int) bool {
	if c.Kind == OfSecret {
		hasPush := func(m grouped) bool { return s.view.Rollout().NewestFor(m.Member) != nil }
		return !slices.ContainsFunc(s.members[stage], hasPush)
	}
	return c.Kind == OfPush && len(s.members[stage]) == 0
}

// awaitedGroups returns the groups of a stage that c is for, and in which it does not work, sorted by name.
func (s *Stages) awaitedGroups(c Change, stage int) (groups []AwaitedGroup) {
	majority := map[string]int{} // by group: the healthy machines with c, less the unhealthy ones
	awaited := map[string][]*Member{}
	for _, candidate := range s.candidates(c, stage) {
		m, group := candidate.Member, candidate.group
		runs := s.view.Runs(m, c)
		isHealthy := m.Deployment.countsAsHealthyWith(c)

		switch {
		case runs && isHealthy && m.Deployment.hasRunIn(group):
			majority[group]++
		case s.isFor(c, m, stage):
			awaited[group] = append(awaited[group], m)
			if runs && !isHealthy {
				majority[group]--
			}
		}
	}

	for _, group := range slices.Sorted(maps.Keys(awaited)) {
		if majority[group] <= 0 {
			groups = append(groups, AwaitedGroup{Name: group, Awaited: awaited[group]})
		}
	}
	return groups
}

// GroupsBeyond returns the groups that already run c in a later stage than this one, each with its latest such stage.
func (s *Stages) GroupsBeyond(c Change, stage int) map[string]int {
	groups := map[string]int{}
	for later := stage + 1; later < len(s.members); later++ {
		for _, m := range s.candidates(c, later) {
			if s.view.Runs(m.Member, c) && m.Deployment.hasRunIn(m.group) {
				groups[m.group] = later
			}
		}
	}
	return groups
}

// candidates returns the members of a stage that c may concern.
// Labels have an index, because thousands of machines may each get another value at once.
func (s *Stages) candidates(c Change, stage int) []grouped {
	if !c.setsLabel() {
		return s.members[stage]
	}

	if s.byLabel[stage] == nil {
		index := map[Change][]grouped{}
		for _, m := range s.members[stage] {
			for key, value := range m.Labels {
				label := Change{Kind: OfLabel, Name: key, Value: value}
				index[label] = append(index[label], m)
			}
		}
		s.byLabel[stage] = index
	}
	return s.byLabel[stage][c]
}

func (c Change) setsLabel() bool { return c.Kind == OfLabel && c.Value != "" }

// isFor reports whether m, which is one of the candidates of a stage, should show that c works.
func (s *Stages) isFor(c Change, m *Member, stage int) bool {
	r := s.view.Rollout()
	newest := r.NewestFor(m)

	switch {
	case newest == nil:
		return false
	case c.Kind == OfPush:
		push := r.Push(int(c.Number))
		hasMovedOn := newest.FilesPush != push.FilesPush && stage < push.Passed && push.Order.Equal(s.order)
		return push.Only.Selects(m) && push.RunsOn(m) && !hasMovedOn
	case !newest.RunsOn(m):
		return false
	case c.Kind == OfSecret:
		return s.view.SecretOf(c).Selects(m.ID, m.Labels)
	}
	return c.setsLabel() || s.view.Has(m, c) || slices.Contains(m.Deployment.Pending, c)
}

// Runs reports whether m's last success had all that c brings. m may be unhealthy.
// Unlike Has, it accepts another push with the same files, and any removal that m does not lack.
func (v *View) Runs(m *Member, c Change) bool {
	deployment := &m.Deployment
	switch {
	case c.Kind == OfPush:
		push := v.Rollout().Push(int(c.Number))
		return push != nil && deployment.FilesPush == push.FilesPush
	case c.Kind == OfUpgrade && m.Version == c.Value: // It runs that version, however it got it.
	case c.Kind == OfSecret, c.Kind == OfApply, c.Kind == OfUpgrade, c.setsLabel():
		return v.Has(m, c)
	}
	return deployment.Push != 0 && !slices.Contains(deployment.Pending, c)
}

// HasBundle reports whether a bundle is in place on the machine. None is before its first success, or after a failed
// revert, which leaves the machine between two bundles.
func (d *Deployment) HasBundle() bool { return d.Serial != 0 }

// countsAsHealthyWith reports whether the later stages may rely on the machine's result with c.
// A success with a secret or label says nothing new about the changes that the machine was unhealthy with.
// But it counts for that secret or label, because half of the fleet must not be left with an old password.
func (d *Deployment) countsAsHealthyWith(c Change) bool {
	hasNewSuccess := c.Kind != OfPush && d.State == AttemptApplied && d.Carries(c)
	isInDoubt := d.UnhealthyBeforeRerun && !hasNewSuccess
	return d.Unhealthy == "" && !isInDoubt && d.HasBundle()
}

// hasRunIn reports whether the machine's last success was in group, which is its present one.
// A web server that has only just been labelled role=db proves nothing about databases.
func (d *Deployment) hasRunIn(group string) bool {
	if d.Clean() {
		return d.SucceededIn == group
	}
	return !d.Lacks(OfLabel) // A later attempt has erased SucceededIn, but a new label would still be pending.
}

// noteRerun updates m's UnhealthyBeforeRerun. Call it when an attempt has a result, before m's new health is recorded.
//
// Say a push leaks memory, and staging's check fails hours later. A renewal or a secret restarts the service, and check
// passes again. Production must still not get that push, until a push or an apply command succeeds in staging.
func (tx *transaction) noteRerun(r *Rollout, m *Member) {
	testsFiles := func(part Part) bool { return part.Kind == OfPush || part.Kind == OfApply }

	switch deployment := &m.Deployment; {
	case deployment.State == AttemptApplied && slices.ContainsFunc(deployment.Carried, testsFiles):
		deployment.UnhealthyBeforeRerun = false
	case deployment.Unhealthy != "" && !deployment.Adopt && r.goesEarly(m):
		deployment.UnhealthyBeforeRerun = deployment.UnhealthyBeforeRerun || tx.isAwaited(m)
	}
}

// isAwaited reports whether a machine of a later stage than m's lacks a change that m runs.
func (v *View) isAwaited(m *Member) bool {
	runs := func(c Change) bool { return v.Runs(m, c) }
	for other := range v.ReadMembers() {
		newest := v.Rollout().NewestFor(other)
		if newest == nil || !newest.RunsOn(other) {
			continue
		}
		lacksPush := other.Deployment.Push != newest.Number && runs(PushChange(newest.Number))
		lacksChange := lacksPush || slices.ContainsFunc(other.Deployment.Pending, runs)
		if lacksChange && newest.Order.Precedes(m, other) {
			return true
		}
	}
	return false
}

// goesEarly reports whether some machine's order may put m in an earlier stage. m's own push need not have that order.
func (r *Rollout) goesEarly(m *Member) bool {
	for i := range r.Pushes {
		if r.Pushes[i].Order.StagesAfter(m) > 0 {
			return true
		}
		if len(r.Pushes[i].Only) == 0 { // It has replaced all older pushes.
			break
		}
	}
	return false
}

// pushesBefore returns a copy of the pushes, with Passed up to date for those that lose machines to next.
func (v *View) pushesBefore(next *Push) []Push {
	r := v.Rollout()
	if r == nil {
		return nil
	}

	replacedFiles := map[int]bool{}
	for m := range v.ReadMembers() {
		if old := r.NewestFor(m); old != nil && next.Only.Selects(m) {
			replacedFiles[old.FilesPush] = true
		}
	}

	pushes := slices.Clone(r.Pushes)
	for i, push := range pushes {
		if replacedFiles[push.FilesPush] && len(push.Order) > 0 {
			pushes[i].Passed, _ = v.Stages(push.Order).FurthestStage(PushChange(push.Number))
		}
		if next.Origin.Restores != 0 { // A rollback passes nothing, because its reason may be a bug that check misses.
			pushes[i].Passed = min(pushes[i].Passed, push.Passed)
		}
	}
	return pushes
}
