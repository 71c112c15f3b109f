package rollouts

import (
	"strings"
	"testing"
	"time"

	"pace-node/internal/planner"
)

func TestRestartedVoterWaitsOnlyForMachinesThatWereOnline(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		voter, server, laptop := s.hosts[0], s.hosts[1], s.hosts[2]
		s.rollOut(change{name: "first"})
		laptop.Stop()
		timePush := func(name string) (time.Duration, string) {
			began := time.Now()
			output := s.wantExit(s.startPush(change{name: name}), 0)
			return time.Since(began), output
		}
		usual, _ := timePush("second")

		voter.Restart()
		s.Soon(voter.Leads)
		took, output := timePush("third")
		s.wantState(planner.UpToDate, voter, server)
		if took > usual+15*time.Second || strings.Contains(output, "still rolling out") {
			s.Errorf("the push took %s instead of %s:\n%s", took, usual, output)
		}

		// Control: a machine that was online at the restart may only be slow.
		voter.Stop()
		server.Stop()
		s.Soon(voter.Start().Leads)
		if took, _ := timePush("fourth"); took < 35*time.Second {
			s.Errorf("the push waited for only %s", took)
		}
	})
}

func TestVoterWaitsAfterAPowerCutForTheLearnerThatHadReturned(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		voter, server := s.hosts[0], s.hosts[1]
		timePush := func(name string) time.Duration {
			began := time.Now()
			s.wantExit(s.startPush(change{name: name}), 0)
			return time.Since(began)
		}
		server.Stop()
		s.wait(time.Second)
		usual := timePush("first")
		s.Soon(server.Start().Follows(voter.Machine))
		s.wantState(planner.UpToDate, server)

		image := voter.Disk() // A simulated crash still saves the files.
		voter.Crash()
		server.Stop()
		s.Soon(voter.SetDisk(image).Start().Leads)
		if took := timePush("second"); took < usual+30*time.Second {
			s.Errorf("the push took %s, and %s without a learner to wait for", took, usual)
		}
	})
}
