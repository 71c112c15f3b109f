package fleet

import (
	"maps"
	"slices"
)

// Blockers returns the sorted ids of the failed machines that keep a renewal or a change from other machines.
// Removing one could let its fault spread, so a clean-up leaves that to a person.
func (v *View) Blockers() []string {
	brakes := v.RenewalBrakes()
	ids := map[string]bool{}
	lacked := map[int]map[Change]bool{} // by the push whose order they follow

	for m := range v.ReadMembers() {
		// A renewal that is not due yet will need the brake too.
		if failed := brakes[m.Group()]; failed != nil && failed.ID != m.ID && v.CertificateInUse(m).Exists() {
			ids[failed.ID] = true
		}

		push := v.Rollout().NewestFor(m)
		if push == nil || push.Order.StageOf(m) == 0 {
			continue
		}
		if lacked[push.Number] == nil {
			lacked[push.Number] = map[Change]bool{}
		}
		for _, c := range append([]Change{PushChange(push.Number)}, m.Deployment.Pending...) {
			if !v.Runs(m, c) {
				lacked[push.Number][c] = true
			}
		}
	}

	for number, changes := range lacked {
		stages := v.Stages(v.Rollout().Push(number).Order)
		for c := range changes {
			for _, m := range stages.unhealthyWith(c) {
				ids[m.ID] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(ids))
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
