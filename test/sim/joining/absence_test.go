package joining

import (
	"encoding/json"
	"os"
	"testing"
	"time"

	"pace-node/internal/machine/statedir"
	"pace-node/test/sim"
)

// cleanUp removes the learners that have been offline for ten minutes.
func cleanUp(s *sim.Sim, voter *sim.Machine) {
	s.Helper()
	operatorOn(s, voter).run(0, "remove", "--offline-for=10m", "--yes")
}

// visit switches a machine on for a moment.
func visit(s *sim.Sim, laptop, voter *sim.Machine) {
	s.Helper()
	s.Soon(laptop.Start().Follows(voter))
	laptop.Stop()
	time.Sleep(time.Second)
}

func TestAbsenceAddsUpWhileThereIsALeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, laptop := s.Pair()
		laptop.Stop()
		for range 3 {
			time.Sleep(3 * time.Minute)
			voter.Stop()
			time.Sleep(24 * time.Hour)
			s.Soon(voter.Start().Leads)
			cleanUp(s, voter)
			s.Now(voter.Lists(laptop))
		}

		time.Sleep(70 * time.Second)
		cleanUp(s, voter)
		s.Now(voter.Revokes(laptop))
	})
}

func TestAbsenceIgnoresTheTimeOfDay(t *testing.T) {
	for name, jump := range map[string]time.Duration{"forward": 1000 * time.Hour, "back": -1000 * time.Hour} {
		sim.Sub(t, name, func(s *sim.Sim) {
			voter, laptop := s.Pair()
			laptop.Stop()
			time.Sleep(9 * time.Minute)
			voter.Stop()

			var file map[string]any
			content, err := os.ReadFile(voter.Path(statedir.FactsFile))
			s.Must(err)
			s.Must(json.Unmarshal(content, &file))
			file["saved"] = time.Now().Add(-jump)
			s.WriteFile(voter.Path(statedir.FactsFile), string(sim.JSON(file)))

			s.Soon(voter.Start().Leads)
			cleanUp(s, voter)
			s.Now(voter.Lists(laptop))
			time.Sleep(70 * time.Second)
			cleanUp(s, voter)
			s.Now(voter.Revokes(laptop))
		})
	}
}

func TestPowerCutKeepsALongAbsenceAndItsEnd(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, laptop := s.Pair()
		dead := voter.AddLearner()
		laptop.Stop()
		dead.Stop()
		time.Sleep(7 * time.Hour)
		visit(s, laptop, voter)

		image := voter.Disk() // A simulated crash still saves the files.
		voter.Crash()
		s.Soon(voter.SetDisk(image).Start().Leads)
		cleanUp(s, voter)
		s.Now(voter.Lists(laptop), voter.Revokes(dead))
	})
}

func TestAbsenceStartsOverWhenTheOnlyVoterHasLostChanges(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("changes-lost")
		voter, laptop := s.Pair()
		witness := voter.AddLearner()
		laptop.Stop()
		time.Sleep(11 * time.Minute)
		voter.Stop()
		snapshot := voter.Disk()

		s.Soon(voter.Start().Leads)
		visit(s, laptop, voter)
		s.Must(voter.Write(7))
		s.Within(time.Minute, witness.Follows(voter))
		voter.Stop()
		voter.SetDisk(snapshot).Start()
		s.Within(time.Minute, voter.HasProblem("changes-lost"))
		cleanUp(s, voter)
		s.Now(voter.Lists(laptop))
	})
}

func TestVoterThatWasOffLearnsWhoWasAbsent(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters()
		laptop, dead := a.AddLearner(), a.AddLearner()
		laptop.Stop()
		dead.Stop()
		time.Sleep(time.Minute)
		c.Stop()
		time.Sleep(5 * time.Minute)
		visit(s, laptop, a)
		time.Sleep(5 * time.Minute)

		s.Within(time.Minute, c.Start().VotesWith(a))
		a.HandOver(c)
		a.Stop()
		s.Soon(b.LedBy(c))
		cleanUp(s, c)
		s.Now(c.Lists(laptop), c.Revokes(dead))
	})
}

func TestCleanUpKeepsAMachineThatOnlyALostVoterSaw(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters()
		shop, dead := a.AddLearner(), a.AddLearner()
		dead.Stop()
		s.Cut(sim.Between(shop, b, c))
		time.Sleep(13 * time.Minute)

		a.Crash()
		leader := s.Leader(b, c)
		time.Sleep(time.Minute)
		cleanUp(s, leader)
		s.Now(leader.Lists(shop), leader.Revokes(dead))
	})
}

func TestAbsenceNeedsAMajorityAndStartsOverAtARecovery(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, laptop := s.Pair()
		second := voter.AddVoter()
		laptop.Stop()
		time.Sleep(8 * time.Minute)
		second.Stop()
		time.Sleep(5 * time.Minute)
		s.Within(time.Minute, second.Start().Sees(voter))
		leader := s.Leader(voter, second)
		cleanUp(s, leader)
		s.Now(leader.Lists(laptop))

		time.Sleep(3 * time.Minute)
		second.Stop()
		time.Sleep(2 * time.Minute)
		s.Must(voter.Recover())
		s.Soon(voter.Leads)
		cleanUp(s, voter)
		s.Now(voter.Lists(laptop))
		time.Sleep(11 * time.Minute)
		cleanUp(s, voter)
		s.Now(voter.Revokes(laptop))
	})
}
