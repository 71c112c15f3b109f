package recovery

import (
	"slices"
	"testing"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/test/sim"
)

// startStranger starts the oldest fleet of all. It approves whoever asks.
func startStranger(s *sim.Sim, options ...sim.Option) *sim.Machine {
	s.Helper()
	s.Allow(splitHealing, "fleet-unreachable")
	stranger := s.Start(append(options, sim.FoundedAt(sim.LongAgo))...)
	s.Must(stranger.Write(5))
	s.Must(stranger.AutoApprove(3 * time.Hour))
	return stranger
}

// site is a fleet of three voters and a learner. One voter is about to join another fleet.
type site struct {
	leader, voter, defector, learner *sim.Machine

	fleetID   string
	blankDisk sim.Disk // of defector, from before it joined
}

func newSite(s *sim.Sim) (x site) {
	s.Helper()
	x.leader = s.Founder()
	x.defector = s.Start()
	x.blankDisk = x.defector.Image()
	x.leader.MakeVoter(x.leader.Enroll(x.defector))
	x.voter = x.leader.AddVoter()
	x.learner = x.leader.AddLearner()
	x.fleetID = x.leader.FleetID()
	return x
}

// rollBack gives defector its blank disk, and lets it find only the stranger.
func (x site) rollBack(s *sim.Sim, stranger *sim.Machine) {
	x.defector.Stop()
	s.Cut(sim.Around(x.defector, stranger))
	x.defector.SetDisk(x.blankDisk).Start()
}

func (x site) intact() bool {
	return x.leader.In(x.fleetID)() && x.voter.In(x.fleetID)() && x.learner.In(x.fleetID)()
}

func TestFleetDoesNotFollowAVoterThatTrustedOnFirstUse(t *testing.T) {
	// Each case does something more with the voter once the stranger has it.
	for name, then := range map[string]func(s *sim.Sim, defector, stranger *sim.Machine){
		"as a learner": func(*sim.Sim, *sim.Machine, *sim.Machine) {},
		"as the only voter": func(s *sim.Sim, defector, stranger *sim.Machine) {
			stranger.HandOver(stranger.MakeVoter(defector))
			s.Must(defector.Demote(stranger))
			s.Soon(stranger.Follows(defector))
			defector.Restart()
		},
		"demoted": func(s *sim.Sim, defector, stranger *sim.Machine) {
			s.Must(stranger.Demote(stranger.MakeVoter(defector)))
			s.Soon(defector.Follows(stranger))
		},
		"merged into a second stranger": func(s *sim.Sim, defector, stranger *sim.Machine) {
			second := startStranger(s)
			s.Cut(sim.Around(defector, stranger, second))
			order := split{older: second}.order(stranger.FleetID(), second.FleetID(), stranger)
			merge := fleet.MergeInto{Order: order.Append(nil)}
			_, err := stranger.Propose(s.Context(), fleet.NewCommand(merge, stranger.Key().String(), 1))
			s.Must(err)
			s.Soon(defector.Follows(second))
		},
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			x := newSite(s)
			stranger := startStranger(s)
			if name == "as a learner" {
				s.Must(x.defector.ForceLeave())
			} else {
				x.rollBack(s, stranger)
			}
			s.Soon(x.defector.Follows(stranger))
			then(s, x.defector, stranger)

			s.Heal()
			s.During(2*time.Minute, x.intact)
			s.Now(x.leader.Reports(splitHealing, x.defector.Name))
		})
	}
}

func TestFleetFollowsAVoterThatWasInvited(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSite(s)
		s.Must(x.defector.ForceLeave())
		x.defector.Stop()
		older := startStranger(s)
		x.defector.Start(sim.InvitedBy(older))
		s.Within(2*time.Minute, older.LeadsAll)
	})
}

func TestOnlyTheVoterTellsTheAgeOfItsFleet(t *testing.T) {
	sim.Sub(t, "an impostor says older", func(s *sim.Sim) {
		x := newSite(s)
		s.Must(x.defector.ForceLeave())
		s.Must(x.defector.Write(5))
		s.Soon(x.leader.Reports(splitHealing))
		startStranger(s, sim.WithFleetSecretOf(x.defector))
		s.During(2*time.Minute, x.intact)
	})
	sim.Sub(t, "its founder says older", func(s *sim.Sim) {
		s.Allow(splitHealing)
		founder := s.Founder()
		founder.Stop()
		ownFleet := founder.Disk()
		leader := s.Founder()
		leader.AddVoter()
		leader.MakeVoter(leader.Enroll(founder.Start()))

		founder.Stop()
		s.Must(founder.SetDisk(ownFleet).Start().Write(5))
		s.Within(2*time.Minute, leader.WaitsAt(founder))
	})
}

// Members trust their voter's key. In a fleet with the same id, that voter would hand them the stranger's state.
func TestVoterDoesNotJoinACopyOfItsFleetsID(t *testing.T) {
	sim.Sub(t, "without the secret", func(s *sim.Sim) {
		x := newSite(s)
		x.rollBack(s, startStranger(s, sim.PosingAs(x.fleetID)))
		s.During(time.Minute, sim.Not(x.defector.In(x.fleetID)))
		s.Now(x.defector.Counted("pace_formation_admissions_refused_total"))
		s.Now(x.defector.Reports("join-failing", "impostor"))
	})
	sim.Sub(t, "with the secret", func(s *sim.Sim) {
		x := newSite(s)
		x.rollBack(s, startStranger(s, sim.WithFleetSecretOf(x.learner)))
		s.Soon(x.defector.In(x.fleetID))
	})
}

func TestMergingMachineJoinsOnlyTheSurvivor(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		s.Heal()
		s.Within(2*time.Minute, x.merged)
		s.Must(x.older.Reject(x.voter.ID()))
		s.Soon(x.voter.Is(formation.Solitary))
		x.older.Stop()
		x.moved.Stop()
		stranger := startStranger(s)
		impostor := startStranger(s, sim.WithFleetSecretOf(x.older))
		nobodyJoined := func() bool {
			return !slices.ContainsFunc(s.Running(), func(m *sim.Machine) bool { return m.Mode() == formation.Learner })
		}

		s.During(formation.AbandonAfter+time.Minute, nobodyJoined)
		x.learner.Restart()
		s.During(time.Minute, nobodyJoined)
		s.Now(x.learner.Reports("join-failing", x.older.FleetID()))

		impostor.Stop()
		x.leader.Stop()
		x.older.Start().Enroll(x.learner)
		s.Must(x.voter.Leave())
		s.Within(2*time.Minute, x.voter.Follows(stranger))
	})
}

func TestMergingMachineFollowsTheSurvivorsNextLeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		s.Heal()
		s.Within(2*time.Minute, x.merged)
		x.older.HandOver(x.older.MakeVoter(x.moved))
		x.moved.Enroll(x.learner)
	})
}

func TestVoterOfARolledBackFounderJoinsNoStranger(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		founder := s.Founder()
		s.Must(founder.Write(5))
		alone := founder.Image()
		voter := founder.AddVoter()
		stranger := startStranger(s)

		founder.Stop()
		founder.SetDisk(alone).Start()
		s.During(3*time.Minute, sim.Not(stranger.Lists(voter)))
		s.Must(voter.Leave())
		s.Soon(voter.Follows(stranger))
	})
}
