package fleet

import "slices"

// Blockers returns the sorted ids of the failed machines that keep a renewal or a change from other machines.
// Removing one could let its fault spread, so a clean-up leaves that to a person.
func (v *View) Blockers() []string {
	ids := slices.Concat(v.renewalBlockers(), v.changeBlockers())
	slices.Sort(ids)
	return slices.Compact(ids)
}

// renewalBlockers returns the ids of the machines that block another machine's renewal, even one that is not due yet.
// An id may repeat.
func (v *View) renewalBlockers() (ids []string) {
	byGroup := v.RenewalBrakes()
	for m := range v.ReadMembers() {
		if blocker := byGroup[m.Group()]; blocker != nil && blocker.ID != m.ID && v.CertificateInUse(m).Exists() {
			ids = append(ids, blocker.ID)
		}
	}
	return ids
}

// changeBlockers returns the ids of the machines that block a change which a later stage waits for. An id may repeat.
func (v *View) changeBlockers() (ids []string) {
	for number, changes := range v.changesForLaterStages() {
		stages := v.Stages(v.Rollout().Push(number).Order)
		for c := range changes {
			for _, blocker := range stages.unhealthyWith(c) {
				ids = append(ids, blocker.ID)
			}
		}
	}
	return ids
}

// changesForLaterStages returns the changes that machines after the first stage do not run yet.
// The key is the number of the push whose order those machines follow.
func (v *View) changesForLaterStages() map[int]map[Change]bool {
	byPush := map[int]map[Change]bool{}
	for m := range v.ReadMembers() {
		push := v.Rollout().NewestFor(m)
		if push == nil || push.Order.StageOf(m) == 0 {
			continue
		}
		if byPush[push.Number] == nil {
			byPush[push.Number] = map[Change]bool{}
		}
		for _, c := range append([]Change{PushChange(push.Number)}, m.Deployment.Pending...) {
			if !v.Runs(m, c) {
				byPush[push.Number][c] = true
			}
		}
	}
	return byPush
}

// unhealthyWith returns the machines that count against c in the groups that c waits for.
func (s *Stages) unhealthyWith(c Change) (unhealthy []*Member) {
	_, groups := s.FurthestStage(c)
	for _, group := range groups {
		for _, m := range group.Awaited {
			if s.view.Runs(m, c) && !m.Deployment.countsAsHealthyWith(c) {
				unhealthy = append(unhealthy, m)
			}
		}
	}
	return unhealthy
}
