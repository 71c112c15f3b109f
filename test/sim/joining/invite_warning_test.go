package joining

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/membership/invite"
	"pace-node/test/sim"
)

const inviteEnding = "invite-ending"

func TestStatusWarnsBeforeTheInviteOfAnImageEnds(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		const week = 7 * 24 * 60 * 60
		leader := s.Founder()
		request := api.InviteRequest{Seconds: week + 60, Uses: 9}
		inv, err := invite.Parse(sim.Ask(leader, api.CreateInvite, request).Invite)
		s.Must(err)
		learner := s.Start(invited(inv))
		s.Soon(learner.Follows(leader))
		s.Now(sim.Not(leader.HasProblem(inviteEnding)))

		time.Sleep(time.Minute)
		s.Now(leader.HasProblem(inviteEnding, inv.ID()), sim.Not(learner.HasProblem(inviteEnding)))
		s.Must(leader.Do(api.RevokeInvite.With(api.InviteRef{ID: inv.ID()})))
		s.Now(sim.Not(leader.HasProblem(inviteEnding)))
	})
}

func TestTheAdvisedInviteHasTheLabelsOfTheEndingOne(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader := s.Founder()
		voter := leader.AddVoter()
		request := api.InviteRequest{Seconds: 3600, Uses: 1, Labels: map[string]string{"role": "pupil", "room": "b12"}}
		inv, err := invite.Parse(sim.Ask(leader, api.CreateInvite, request).Invite)
		s.Must(err)
		inv.Labels = request.Labels
		s.Soon(s.Start(invited(inv)).Follows(leader))

		s.Start(invited(inv))
		const flags = "--label=role=pupil --label=room=b12"
		s.Within(3*time.Minute, leader.HasProblem(inviteEnding, flags), voter.HasProblem(inviteEnding, flags))
	})
}

func TestBothSidesSayWhyAnInviteIsRefused(t *testing.T) {
	for _, end := range []string{"revoked", "approved", "switched off"} {
		sim.Sub(t, end, func(s *sim.Sim) {
			voter := s.Founder()
			inv := newInvite(s, voter, 1)
			leader := voter.AddVoter() // The invite does not name it.
			voter.HandOver(leader)
			s.Soon(s.Start(invited(inv)).Follows(leader))
			isQuiet := sim.Not(leader.HasProblem(inviteEnding))

			s.Equal(redeems(voter, &invite.Invite{Fleet: inv.Fleet}, sim.ID(0), sim.Key(0).Public()), false)
			s.Now(isQuiet)

			late := s.Start(invited(inv))
			for _, cause := range []string{"used up", "expired"} {
				s.Within(3*time.Minute, late.Reports(inviteFailed, cause),
					leader.HasProblem(inviteEnding, inv.ID(), cause), voter.HasProblem(inviteEnding, cause))
			}

			switch end {
			case "revoked":
				s.Must(leader.Do(api.RevokeInvite.With(api.InviteRef{ID: inv.ID()})))
			case "approved":
				leader.Enroll(late)
			case "switched off":
				late.Stop()
				time.Sleep(5 * time.Minute)
			}
			s.Now(isQuiet)
		})
	}
}

// With a plain invite in its image, each re-imaged machine of a pool would join under a new id.
func TestAdviceReplacesAPoolsInviteWithAnother(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		p := newPool(s)
		second := p.voter.AddVoter()
		s.Must(p.voter.Demote(p.voter))
		s.Soon(second.Leads, second.HasProblem(inviteEnding, "--pool", "--label=role=render"))
	})
}
