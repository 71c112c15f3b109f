package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/test/sim"
)

// A learner whose only voter has left still takes that key for its leader's, whichever fleet the voter leads now.
func TestFormerLeaderGivesNoOrdersForAStrangersFleet(t *testing.T) {
	// begin pushes a bundle that the learner does not get yet.
	begin := func(s *site) (leader, learner *host, file []byte) {
		leader = s.hosts[0]
		learner = s.hosts[1]
		s.do(api.Hold, learner)
		file = s.push(v1)
		s.wantRuns("v1", 1)
		return leader, learner, file
	}

	t.Run("for its own fleet", func(t *testing.T) {
		run(t, 1, 1, func(s *site) {
			_, learner, _ := begin(s)
			s.do(api.Release, learner)
			s.wantRuns("v1", 2)
		})
	})

	t.Run("for the stranger's", func(t *testing.T) {
		run(t, 1, 1, func(s *site) {
			s.Allow("") // Both fleets have reason to warn.
			defector, victim, file := begin(s)
			release := *defector.View().Rollout().Newest()

			stranger := s.Start(sim.FoundedAt(sim.LongAgo))
			s.Must(stranger.AutoApprove(time.Hour))
			s.Must(defector.ForceLeave())
			s.Within(time.Minute, defector.Follows(stranger))
			stranger.HandOver(stranger.MakeVoter(defector.Machine))

			// As a voter, the stranger can forge any history. Beacons have told it the victim's key.
			defector.plant(file)
			member := fleet.NewMember{ID: victim.ID(), Key: victim.Key(), Format: fleet.Format}
			claim := fleet.Command{Payload: fleet.Approve{Member: member}}
			for _, command := range []fleet.Command{claim, {Payload: fleet.AddPush{Push: release}, At: 1}} {
				_, err := defector.Propose(s.Context(), command)
				s.Must(err)
			}

			s.Within(time.Minute, func() bool { return defector.StatusOf(victim.Machine).Status == api.Online })
			s.wait(2 * time.Minute)
			s.Equal(victim.installed(), "")
		})
	})
}
