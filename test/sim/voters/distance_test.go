package voters

import (
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/test/sim"
)

const (
	betweenContinents = 600 * time.Millisecond
	statedLimit       = 800 * time.Millisecond // in docs/fleet/formation.md
	overTheLimit      = time.Second
)

// distantVoters promotes two learners over links with this round trip, and returns all three voters.
func distantVoters(s *sim.Sim, roundTrip time.Duration) []*sim.Machine {
	s.Delay(sim.Everywhere, roundTrip)
	a, b := s.Pair()
	for _, learner := range []*sim.Machine{b, a.AddLearner()} {
		s.Must(a.Promote(learner))
		s.Soon(learner.VotesWith(a))
		time.Sleep(30 * time.Second) // A promotion over a slow link may cost an election.
	}
	return s.Machines
}

func TestDistantVotersKeepTheirLeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader := s.Leader(distantVoters(s, betweenContinents)...)
		term := leader.API().Manager.Status().Term
		for minute := range 60 {
			s.Must(leader.Write(1 + minute))
			time.Sleep(time.Minute)
		}
		s.Equal(leader.API().Manager.Status().Term, term)
	})
}

func TestDistantVotersSurviveTheLossOfAnyOne(t *testing.T) {
	for _, roundTrip := range []time.Duration{betweenContinents, statedLimit} {
		sim.Sub(t, roundTrip.String(), func(s *sim.Sim) {
			voters := distantVoters(s, roundTrip)
			for i, lost := range voters {
				lost.Crash()
				commits := func(m *sim.Machine) bool { return m.Write(10+i) == nil }
				s.Soon(func() bool { return slices.ContainsFunc(s.Running(), commits) })

				lost.Start()
				s.Soon(sim.Agree(voters...))
			}
		})
	}
}

func TestLearnerThatIsTooFarGetsNoVote(t *testing.T) {
	sim.Sub(t, "promoted", func(s *sim.Sim) {
		a, far := s.Pair()
		s.Delay(sim.Around(far), overTheLimit)
		s.Refused(a.Promote(far), "round trip")
		s.Equal(a.Entry(far).Role, fleet.RoleLearner)

		s.Delay(sim.Around(far), 0)
		a.MakeVoter(far)
	})

	sim.Sub(t, "approved as a voter before it joined", func(s *sim.Sim) {
		a, far := s.Founder(), s.Start()
		far.Stop()
		s.Delay(sim.Around(far), overTheLimit)
		request := api.PromoteRequest{ID: far.ID(), Key: far.Key().String(), Endpoint: far.RaftEndpoint()}
		s.Must(a.Do(api.Promote.With(request)))

		far.Start()
		s.Within(2*time.Minute, a.Reports("promotion-stalled", "round trip"))
		s.During(fleet.PromotionTimeout, a.Leads)
		s.Equal(a.Entry(far).Role, fleet.RoleLearner)
	})
}

func TestMajorityNeverComesToDependOnAVoterThatIsTooFar(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, far := s.ThreeVoters()
		s.Delay(sim.Around(far), overTheLimit)
		for _, needed := range []*sim.Machine{b, a} {
			s.Refused(a.Demote(needed), "pacectl demote "+far.Name)
			s.Refused(needed.Leave(), "pacectl demote "+far.Name)
		}

		s.Must(a.Demote(far))
		s.Must(a.Demote(b))
		wantWorkingFleet(s, a)
	})
}

func TestLeadershipStaysWithTheNearMajority(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, far := s.ThreeVoters()
		s.Delay(sim.Around(far), overTheLimit)
		s.Refused(a.Do(api.HandOver.With(api.MachineRef{ID: far.ID()})), "round trip")
		s.Now(a.Leads)

		// To a leader whose own link is slow, all voters are too far. It must still be able to hand over.
		s.Delay(sim.Around(far), 0)
		s.Delay(sim.Around(a), overTheLimit)
		a.HandOver(b)
	})
}

// Otherwise each of the two demotions would be refused, with the advice to make the other one first.
func TestVotersThatAreAllTooFarCanBeDemoted(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters()
		s.Delay(sim.Everywhere, overTheLimit)
		s.Must(a.Demote(b))
		s.Must(a.Demote(c))
		wantWorkingFleet(s, a)
	})
}

func TestStatusWarnsOfAVoterWhoseLinkHasBecomeTooSlow(t *testing.T) {
	for name, index := range map[string]int{"the leader": 0, "another voter": 2} {
		sim.Sub(t, name, func(s *sim.Sim) {
			a, b, _ := s.ThreeVoters()
			far := s.Machines[index]
			s.Delay(sim.Around(far), statedLimit)
			s.During(3*time.Minute, a.Healthy)

			s.Delay(sim.Around(far), overTheLimit)
			s.Within(3*time.Minute, a.HasProblem("voter-not-voting", "pacectl demote "+far.Name))
			s.Must(a.Demote(far))
			s.Soon(far.Is(formation.Learner), a.Clears("voter-not-voting"), b.Clears("voter-not-voting"))
			wantWorkingFleet(s, s.Machines...)
		})
	}
}
