package rollout

import (
	"sync"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// recentPlan lets one plan answer a series of questions. "pacectl label --sign" may make a change for each machine,
// and then asks about one after the other. A plan for each would look at every machine again.
type recentPlan struct {
	mu   sync.Mutex    // also guards the use of plan, which fills its indexes on demand
	plan *planner.Plan // may be nil
}

// withRecentPlan calls use with a plan for v. Its observations are no older than the leader's own may be.
func (s *Service) withRecentPlan(v *fleet.View, use func(*planner.Plan)) {
	r := &s.recent
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.plan == nil || r.plan.View() != v {
		p := s.Plan(v)
		r.plan = p
		time.AfterFunc(time.Duration(v.Len())*stepGapPerMachine, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.plan == p {
				r.plan = nil
			}
		})
	}
	use(r.plan)
}
