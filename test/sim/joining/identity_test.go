package joining

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/wire"
	"pace-node/test/sim"
)

func TestJoinerCannotChooseItsID(t *testing.T) {
	for _, way := range []string{"invite", "auto-approve", "comparing keys"} {
		sim.Sub(t, way, func(s *sim.Sim) {
			leader, member := s.Pair()
			removed := leader.AddLearner()
			s.Must(leader.Remove(removed))
			s.Must(leader.PreApprove(sim.ID(1), sim.Key(1).Public()))
			inv := newInvite(s, leader, 1)

			key := sim.Key(0)
			joins := func(id string) bool {
				leader.SendJoinRequest(id, key, sim.Addr(100))
				switch way {
				case "invite":
					redeems(leader, inv, id, key.Public())
				case "auto-approve":
					s.Must(leader.AutoApprove(time.Minute))
				default:
					_ = leader.Do(api.Approve.With(api.JoinRef{ID: id, Key: key.Public()}))
				}
				return leader.SendJoinRequest(id, key, sim.Addr(100)) == wire.JoinApproved
			}

			for _, id := range []string{member.ID(), removed.ID(), sim.ID(1), sim.ID(2), "vault.corp.example"} {
				s.Equal(joins(id), false)
			}
			s.Now(leader.Lists(member), leader.Counts(`pace_enrollment_requests_refused_total{reason="id"}`, 10))
			s.Equal(joins(sim.ID(0)), true)
		})
	}
}

func TestOnlyARemovalFreesAMembersID(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader, member := waiting(s)
		early, late := sim.Key(0), sim.Key(1)
		s.Must(leader.PreApprove(member.ID(), early.Public()))
		leader.Enroll(member)

		s.Equal(leader.SendJoinRequest(member.ID(), early, sim.Addr(100)), wire.CodeOtherID)
		s.Refused(leader.PreApprove(member.ID(), late.Public()), member.Name)
		s.During(5*time.Second, leader.Lists(member), sim.Not(leader.Revokes(member)))

		s.Must(leader.Remove(member))
		s.Must(leader.PreApprove(member.ID(), late.Public()))
		s.Equal(leader.SendJoinRequest(member.ID(), late, sim.Addr(100)), wire.JoinApproved)
	})
}
