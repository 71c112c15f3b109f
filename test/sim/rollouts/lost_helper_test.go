package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// These tests take the recorded voter out of the fleet, or its helper away from it.

// helperLoss is a way in which a fleet loses the helper of voter. Afterwards, the fleet's first voter leads.
type helperLoss struct {
	voters int // the last of them has the helper
	happen func(s *copiesSite, voter *host)
}

var helperLosses = map[string]helperLoss{
	"demotion": {3, func(s *copiesSite, voter *host) { s.demote(voter) }},
	"removal":  {3, func(s *copiesSite, voter *host) { s.expel(voter) }},
	"restore": {1, func(s *copiesSite, voter *host) {
		backup := voter.Backup()
		voter.Stop()
		voter.Start(voter.configure) // The new machine has no helper.
		s.restore(backup, s.hosts[1:]...)
		s.resume()
	}},
}

func (s *copiesSite) demote(voter *host) {
	s.Helper()
	s.Must(s.leader().Demote(voter.Machine))
	s.Soon(voter.Follows(s.leader().Machine))
}

// expel removes a voter, which then has a fleet of its own.
func (s *copiesSite) expel(voter *host) {
	s.Helper()
	s.Must(s.leader().Remove(voter.Machine))
	s.wait(noticeTime)
}

// runWithLostHelper runs f after each kind of loss. The fleet has a bundle, and values without certificates.
func runWithLostHelper(t *testing.T, f func(s *copiesSite, alder, web *host)) {
	for name, loss := range helperLosses {
		t.Run(name, func(t *testing.T) {
			runWithCopies(t, loss.voters, 1, func(s *copiesSite) {
				voter := s.hosts[loss.voters-1]
				s.giveCopy(voter, s.newCopy(0))
				s.makeLeader(voter)
				s.wantToken("old", s.hosts...)
				s.rollOut(v1)
				s.makeLeader(s.hosts[0])

				loss.happen(s, voter)
				f(s, s.hosts[0], s.hosts[loss.voters])
			})
		})
	}
}

func TestBundlesWaitAfterTheLastHelperIsLost(t *testing.T) {
	runWithLostHelper(t, func(s *copiesSite, alder, web *host) {
		s.push(v1) // A push does not say that the fleet needs no helper.
		s.wantState(planner.UpToDate, web)
		applied := len(s.runsOf(v1.name))
		fresh := s.add()
		s.signs(1, "label", web.Name, "rack=7", "--yes")
		s.wait(time.Minute)
		s.Equal(s.verdict().Level, api.Warning)
		for _, attempt := range s.runsOf(v1.name)[applied:] {
			if attempt.host == fresh || attempt.host == web {
				s.Errorf("%s has run its bundle without the helper's answer", attempt.host.Name)
			}
		}
		s.wantWarning("provisioning-paused")

		s.giveCopy(alder, s.newCopy(0))
		s.wantWarning("helper-not-chosen")
		s.ctl("helper", alder.Name)
		s.wantState(planner.UpToDate, fresh, web)
		s.Equal(storedSetting(fresh, "token"), "old")
		s.Equal(s.helperRuns(alder, web), 1)
		s.wantNoHelperProblem()
	})
}

func TestOperatorEndsTheRecordOfALostHelper(t *testing.T) {
	runWithLostHelper(t, func(s *copiesSite, _, web *host) {
		fresh := s.add()
		s.wantWarning("provisioning-paused")

		s.ctl("helper", "none")
		s.wantState(planner.UpToDate, fresh, web)
		s.wantNoHelperProblem()
		s.Equal(s.recordedVoter(), "")
		s.Equal(s.audited("helper-ended"), 1)
		s.Equal(storedSetting(web, "token"), "old")
	})
}

func TestDeferredMachineKeepsWaitingAfterTheHelpersVoterIsDemoted(t *testing.T) {
	runWithCopies(t, 3, 0, func(s *copiesSite) {
		alder, cedar := s.hosts[0], s.hosts[2]
		s.giveCopy(cedar, s.newCopy(0))
		s.makeLeader(cedar)
		s.wantToken("old", s.hosts...)
		s.rollOut(v1)

		s.setToken("", cedar)
		fresh := s.add()
		s.wantState(planner.Deferred, fresh)
		s.makeLeader(alder)
		s.demote(cedar)
		s.wait(2 * time.Minute)
		s.Equal(fresh.installed(), "")
		s.wantWarning("provisioning-paused")

		s.setToken("new", cedar)
		alder.MakeVoter(cedar.Machine)
		s.wantState(planner.UpToDate, fresh)
		s.Equal(storedSetting(fresh, "token"), "new")
		s.wantQuiet()
	})
}

func TestRecordDoesNotMoveToASpareCopyByItself(t *testing.T) {
	for _, name := range []string{"demotion", "removal"} {
		t.Run(name, func(t *testing.T) {
			runWithCopies(t, 3, 1, func(s *copiesSite) {
				alder, cedar, web := s.hosts[0], s.hosts[2], s.hosts[3]
				s.giveCopies(shortLife, cedar, alder)
				helperLosses[name].happen(s, cedar)
				s.wantWarning("helper-not-chosen", alder)

				s.wantRenewal(web)
				s.Equal(s.helperRuns(alder, web), 1)
				s.wantExit(s.follow(s.wantWarning("helper-not-chosen", alder)), 0)
				s.Equal(s.recordedVoter(), alder.Name)
				s.wantNoHelperProblem()
			})
		})
	}
}

func TestRestoredVoterWithTheHelperNeedsOneCommand(t *testing.T) {
	runWithCopies(t, 1, 1, func(s *copiesSite) {
		alder, web := s.hosts[0], s.hosts[1]
		s.giveCopies(0, alder)
		s.rollOut(v1)
		s.restore(alder.Backup(), web)
		s.resume()

		s.wantExit(s.follow(s.wantWarning("helper-not-chosen")), 0)
		s.wantToken("old", alder)
		s.rollOut(v2)
		s.wantNoHelperProblem()
		s.Equal(s.helperRuns(alder, web), 1)
	})
}

func TestRestoredVoterWithAnEditedHelperMakesMachinesOutdated(t *testing.T) {
	runWithCopies(t, 1, 1, func(s *copiesSite) {
		alder, web := s.hosts[0], s.hosts[1]
		s.giveCopies(0, alder)
		backup := alder.Backup()
		alder.Stop()
		s.editScript("port 8080", alder)
		s.restore(backup, web)
		s.resume()

		s.wantExit(s.follow(s.wantWarning("helper-not-chosen")), 0)
		s.wait(noticeTime)
		s.wantOutdated(web)

		s.wantExit(s.follow(s.wantWarning("values-outdated")), 0)
		s.Equal(storedSetting(web, "port"), "8080")
		s.wantNoHelperProblem()
	})
}

func TestLearnerThatRecoversWithAnotherHelperIsOutdated(t *testing.T) {
	runWithCopies(t, 1, 1, func(s *copiesSite) {
		alder, web := s.hosts[0], s.hosts[1]
		s.giveCopies(0, alder)
		s.giveCopy(web, s.newCopy(0))
		s.editScript("port 8080", web)
		s.Allow("") // A fleet that has lost its voter has reason to warn.
		alder.Stop()
		s.wait(time.Minute)
		s.Must(web.Recover())
		s.Soon(web.Leads)

		sim.Ask(web.Machine, api.ChooseHelper, api.HelperChoice{Voter: web.ID()})
		s.Must(web.Resume())
		s.wait(noticeTime)
		s.Equal(storedSetting(web, "port"), "80")
		s.Equal(web.StatusOf(web.Machine).ValuesOutdated != "", true)
	})
}

// runWithFormerVoter runs f on a machine that was a voter with a helper, and now has a fleet of its own.
// That helper signs for any machine, and must not have run since.
func runWithFormerVoter(t *testing.T, depart func(*copiesSite, *host), f func(s *copiesSite, former *host)) {
	runWithCopies(t, 3, 0, func(s *copiesSite) {
		alder, former := s.hosts[0], s.hosts[2]
		s.giveCopies(shortLife, alder, former)
		depart(s, former)
		s.until(2*time.Minute, func() bool { return former.Leads() && former.FleetID() != alder.FleetID() })
		alder.Stop() // The others play no further part.
		s.hosts[1].Stop()

		s.wait(shortLife)
		former.Restart()
		s.wait(90 * time.Second)
		s.Equal(s.helperRuns(former), 0)
		s.Now(former.HasProblem("helper-not-chosen", "pacectl helper"))
		f(s, former)
	})
}

func TestFormerVoterRunsItsHelperOnlyAfterACommand(t *testing.T) {
	for name, depart := range map[string]func(*copiesSite, *host){
		"removed": (*copiesSite).expel,
		"removed while it is off": func(s *copiesSite, voter *host) {
			voter.Stop()
			s.expel(voter)
			voter.Start()
		},
		"left by force": func(s *copiesSite, voter *host) { s.Must(voter.ForceLeave()) },
	} {
		t.Run(name, func(t *testing.T) {
			runWithFormerVoter(t, depart, func(s *copiesSite, former *host) {
				s.typeOn(former, 0, "helper", former.Name)
				s.until(2*time.Minute, former.ProvisionedBy(former.Machine))
				s.Equal(s.helperRuns(former), 1)
				s.Now(sim.Not(former.HasProblem("helper-not-chosen")))
			})
		})
	}
}

func TestFormerVoterRunsItsHelperInAFleetThatItJoins(t *testing.T) {
	runWithFormerVoter(t, (*copiesSite).expel, func(s *copiesSite, former *host) {
		other := s.Start(sim.FoundedAt(sim.LongAgo))
		other.MakeVoter(other.Enroll(former.Machine))
		other.HandOver(former.Machine)
		s.until(2*time.Minute, other.ProvisionedBy(former.Machine))
		s.Now(sim.Not(former.HasProblem("helper-not-chosen")))
	})
}

func TestRestoreFromBeforeTheHelperWarnsOfValues(t *testing.T) {
	for name, end := range map[string]func(s *copiesSite, alder *host){
		"the helper is set":   func(s *copiesSite, alder *host) { s.giveCopy(alder, s.newCopy(0)) },
		"no helper is needed": func(s *copiesSite, _ *host) { s.ctl("helper", "none") },
	} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutBundle(t, 1, 1, func(s *copiesSite, start func()) {
				alder, web := s.hosts[0], s.hosts[1]
				start()
				backup := alder.Backup()
				s.giveCopies(0, alder)
				alder.Stop()
				alder.Start(alder.configure) // The new machine has no helper.
				s.restore(backup, web)
				s.resume()
				s.wait(noticeTime) // The pause has a warning of the same kind.
				s.wantWarning("provisioning-paused")
				s.Contains(s.ctl("status"), "helper none")

				end(s, alder)
				s.restart(web)
				s.wait(noticeTime)
				s.wantNoHelperProblem()
			})
		})
	}
}

func TestPushAfterARestoreHidesNoForgottenValues(t *testing.T) {
	runWithCopies(t, 1, 1, func(s *copiesSite) {
		alder, laptop := s.hosts[0], s.hosts[1]
		s.rollOut(v1)
		backup := alder.Backup()
		s.giveCopies(0, alder)
		s.wantState(planner.UpToDate, s.hosts...)
		laptop.Stop()
		alder.Stop()
		alder.SetOptions(alder.configure) // The new machine has no helper.
		s.restore(backup)
		s.resume()
		s.push(v2)
		s.wantState(planner.UpToDate, alder)

		s.until(patience, laptop.Start().Follows(alder.Machine))
		s.wait(noticeTime)
		s.wantWarning("provisioning-paused")

		s.ctl("helper", "none")
		s.wantState(planner.UpToDate, s.hosts...)
		s.wantQuiet()
	})
}
