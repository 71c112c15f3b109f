package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/node"
)

func oneWorker(c *node.Config) { c.Settings.Provision.Workers = 1 }

// onEitherVoter runs f with the helper on the leader, and on another voter. That helper has one worker.
func onEitherVoter(t *testing.T, learners int, f func(s *copiesSite, voter *host)) {
	for index, name := range []string{"on the leader", "on another voter"} {
		t.Run(name, func(t *testing.T) {
			runWithCopies(t, 3, learners, func(s *copiesSite) {
				s.restart(s.hosts[0], func(c *node.Config) { c.Settings.Provision.Workers = 8 })
				s.giveCopy(s.hosts[index], s.newCopy(0), oneWorker)
				s.makeLeader(s.hosts[0])
				s.wantToken("old", s.hosts...)
				f(s, s.hosts[index])
			})
		})
	}
}

func TestEveryRunOfTheHelperTakesAWorker(t *testing.T) {
	onEitherVoter(t, 1, func(s *copiesSite, voter *host) {
		cedar, web := s.hosts[2], s.hosts[3]
		s.alter(func(c *helperCopy) { c.takes, c.token = 8*time.Second, "new" }, voter)
		s.ctl("apply", web.Name, "--no-wait")
		job := s.pacectl("apply", cedar.Name, "--dry-run")
		chosen := s.pacectl("apply", cedar.Name, "--dry-run", "--on="+voter.Name)
		s.wantExit(job, 0)
		s.wantExit(chosen, 0)
		s.wantToken("new", web)

		// A dry run outlasts the term of its leader.
		s.setToken("newer", voter)
		before := s.helperRuns(voter)
		earlier := s.pacectl("apply", cedar.Name, "--dry-run")
		s.until(patience, func() bool { return s.helperRuns(voter) > before })
		s.makeLeader(cedar)
		s.ctl("apply", web.Name)
		s.until(patience, earlier.hasExited)
		s.Equal(storedSetting(web, "token"), "newer")
		s.alter(func(c *helperCopy) { s.Equal(c.mostAtOnce, 1) }, voter)
	})
}

func TestSilentMachineHoldsNoWorkerOfAnotherVoter(t *testing.T) {
	runWithCopies(t, 3, 1, func(s *copiesSite) {
		voter, cedar, laptop := s.hosts[1], s.hosts[2], s.hosts[3]
		s.giveCopy(voter, s.newCopy(0), oneWorker)
		s.makeLeader(s.hosts[0])
		s.wantToken("old", s.hosts...)

		s.alter(func(c *helperCopy) { c.takes, c.token = 2*time.Second, "new" }, voter)
		before := s.helperRuns(voter)
		s.ctl("apply", laptop.Name, "--no-wait")
		s.until(patience, func() bool { return s.helperRuns(voter) > before })
		s.TCP.Freeze(laptop.Addr, true)
		s.ctl("apply", cedar.Name, "--no-wait")
		s.Within(5*time.Second, func() bool { return storedSetting(cedar, "token") == "new" })
		s.TCP.Freeze(laptop.Addr, false)
		s.wantToken("new", laptop)
	})
}

func TestHangingHelperDelaysAHealthyMachineByOneTimeout(t *testing.T) {
	const oneTimeout = 12 * time.Second // and a margin for the rest of the job
	onEitherVoter(t, 4, func(s *copiesSite, voter *host) {
		healthy, hanging := s.hosts[0], s.hosts[1:]
		hangsFor := map[string]bool{}
		for _, h := range hanging {
			hangsFor[h.ID()] = true
		}
		s.alter(func(c *helperCopy) { c.hangsFor = hangsFor }, voter)
		wantPromptAnswer := func(token string) {
			s.Helper()
			s.setToken(token, voter)
			s.ctl("apply", healthy.Name, "--no-wait")
			s.Within(oneTimeout, func() bool { return storedSetting(healthy, "token") == token })
		}

		for _, h := range hanging {
			s.ctl("apply", h.Name, "--no-wait")
		}
		wantPromptAnswer("during first attempts")
		s.wait(time.Minute)
		wantPromptAnswer("during retries")

		s.setToken("", voter)
		s.wantExit(s.pacectl("apply", healthy.Name), 75)
		wantPromptAnswer("after a deferral")

		s.setToken("new machine", voter)
		joiner := s.add()
		s.Within(oneTimeout, func() bool { return storedSetting(joiner, "token") != "" })
	})
}
