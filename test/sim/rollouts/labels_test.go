package rollouts

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/rollout/plan"
	"pace-node/test/sim"
)

// assign sets the label role, or removes it if role is empty.
func (s *site) assign(h *host, role string) {
	s.Helper()
	request := api.LabelRequest{ID: h.ID(), Assign: map[string]string{"role": role}}
	if role == "" {
		request = api.LabelRequest{ID: h.ID(), Remove: []string{"role"}}
	}
	s.Must(s.leader().Do(api.Label.With(request)))
}

// seenBy returns the value of a variable in each apply on h.
func (s *site) seenBy(h *host, variable string) (values []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.runs {
		at := slices.IndexFunc(r.env, func(entry string) bool { return strings.HasPrefix(entry, variable+"=") })
		if r.host == h && at >= 0 {
			values = append(values, r.env[at][len(variable)+1:])
		}
	}
	return values
}

// inviteAs returns an invite that assigns a role.
func (s *site) inviteAs(role string) api.NewInvite {
	request := api.InviteRequest{Seconds: 3600, Uses: 1, Labels: map[string]string{"role": role}}
	return sim.Ask(s.leader().Machine, api.CreateInvite, request)
}

func TestAssignedLabelWinsUntilItIsRemoved(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		birch := s.add(role("web"))
		s.rollOut(v1)

		s.assign(birch, "db")
		s.Equal(s.status(birch).Configuration == plan.UpToDate, false) // Its turn may have begun already.
		s.wantState(plan.UpToDate, birch)
		s.Contains(s.leader().Entry(birch.Machine).Deployment.Group, "role=db")

		s.assign(birch, "db") // no change, so no run
		birch.Restart(role("mail"), birch.configure)
		s.wantRuns("v1", 4)
		s.Equal(s.status(birch).Labels["role"], "db")

		birch.Stop()
		s.assign(birch, "")
		birch.Start()
		s.wantRuns("v1", 5)
		s.Equal(s.seenBy(birch, "PACE_LABEL_role"), []string{"web", "db", "mail"})
	})
}

func TestLabelThatChangesDuringApplyIsAppliedToo(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		birch := s.hosts[1]
		s.rollOut(v1)

		birch.slowDown(time.Minute)
		s.assign(birch, "web")
		s.waitForStart("v1", 3)
		s.assign(birch, "db")
		s.wantState(plan.UpToDate, birch)
		s.Equal(s.seenBy(birch, "PACE_LABEL_role"), []string{"web", "db"})
	})
}

func TestInviteAssignsLabelsUntilTheMachineLeaves(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		leader := s.leader()
		s.rollOut(v1)

		birch := s.trust(s.boot(role("db"), joinWith(s.inviteAs("web").Invite)))
		s.wantState(plan.UpToDate, birch)
		s.Equal(s.seenBy(birch, "PACE_LABEL_role"), []string{"web"})

		s.Must(birch.Leave())
		birch.Restart(birch.configure, sim.InvitedBy(leader.Machine))
		s.Soon(birch.Follows(leader.Machine))
		s.Equal(len(s.status(birch).Assigned), 0)
	})
}
