package rollout

import (
	"context"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/plan"
)

// A stage limits the newest bundle to some machines. Package fleet has the rules that need only the replicated state.

// Extend adds machines to the open stage.
func (s *Service) Extend(ctx context.Context, from api.Sender, request api.ExtendRequest) (api.None, error) {
	v := s.node.View()
	extend := fleet.ExtendRollout(request.Serial, request.Stage, from.Key.String(), time.Now().Unix())
	if trial := v.Try(extend); trial.Err != "" {
		return api.None{}, api.Refuse(trial.Err, trial.Hint)
	}

	r := v.Rollout()
	succeeded := func(m *fleet.Member) bool { return m.Deployment.Serial == r.Newest.Serial }
	added := func(m *fleet.Member) bool {
		return request.Stage.Selects(m) && !r.Includes(m) && s.node.Connected(m.ID)
	}
	switch {
	case plan.IsStopped(r):
		return api.None{}, api.Refuse("failures have stopped the rollout", "To see them, run: pacectl rollout")
	case !anyMember(v, succeeded):
		return api.None{}, api.Refuse("the staged bundle has not succeeded on any machine yet", progressHint)
	case !request.Stage.IsAll() && !anyMember(v, added):
		reason := fmt.Sprintf("%q adds no online machine to the stage", request.Stage)
		return api.None{}, api.Refuse(reason, machinesHint)
	}
	return api.None{}, s.node.Propose(ctx, extend)
}

const machinesHint = "To list the machines, run: pacectl machines"

// checkFirstStage fails if the selector of a push matches no online machine. An empty one is a push to all machines.
func (s *Service) checkFirstStage(stage fleet.Stage) error {
	online := func(m *fleet.Member) bool { return stage.Selects(m) && s.node.Connected(m.ID) }
	if len(stage) > 0 && !anyMember(s.node.View(), online) {
		return api.Refuse(fmt.Sprintf("nothing was pushed, because no online machine matches %q", stage), machinesHint)
	}
	return nil
}

func anyMember(v *fleet.View, matches func(*fleet.Member) bool) bool {
	for m := range v.Members() {
		if matches(&m) {
			return true
		}
	}
	return false
}

// describeStage returns the status of the open stage, or nil if there is none.
func describeStage(v *fleet.View) *api.Stage {
	r := v.Rollout()
	if !r.Staged() {
		return nil
	}

	stage := &api.Stage{Selectors: r.Stages, Kept: r.LastGood.Number}
	for m := range v.Members() {
		if r.Includes(&m) {
			stage.Machines++
		} else {
			stage.Outside++
		}
	}
	return stage
}
