package rollouts

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pace-node/internal/cli"
	"pace-node/internal/node"
	"pace-node/internal/provision/helper"
)

// The fleet records one voter whose helper answers, whoever leads.

func TestOneVotersHelperAnswersWhoeverLeads_Quick(t *testing.T) {
	runWithCopies(t, 3, 1, func(s *copiesSite) {
		alder, birch, cedar, web := s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
		s.giveCopies(0, alder, birch, cedar)
		birch.Stop()
		s.setToken("new", alder, cedar)
		s.ctl("apply", web.Name)
		s.Equal(storedSetting(web, "token"), "new")

		s.bringBack(birch)
		s.makeLeader(birch)
		before := s.allHelperRuns()
		s.signs(0, "label", web.Name, "rack=7", "--yes")
		s.wait(noticeTime)
		s.Equal(storedSetting(web, "token"), "new")
		s.Equal(s.allHelperRuns(), before+1)
		s.wantQuiet()
	})
}

func TestNewCASignsUnderALeaderThatHasTheOldOne(t *testing.T) {
	runWithCopies(t, 3, 1, func(s *copiesSite) {
		alder, forgotten, cedar, web := s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
		s.giveCopies(shortLife, alder, forgotten, cedar)
		next := newCopySigner(s.site)
		s.alter(func(c *helperCopy) { c.signer = next }, alder, cedar)
		s.ctl("apply", "--all")

		s.makeLeader(forgotten)
		s.Equal(next.hasSigned(s.wantRenewal(web)), true)
		s.ctl("apply", web.Name)
		s.Equal(next.hasSigned(s.stored(web)), true)
		s.wantQuiet()
	})
}

func TestFirstVoterToGetAHelperIsRecorded(t *testing.T) {
	runWithCopies(t, 3, 0, func(s *copiesSite) {
		alder, birch, cedar := s.hosts[0], s.hosts[1], s.hosts[2]
		s.Equal(s.recordedVoter(), "")
		s.giveCopies(0, cedar, alder)

		var shown struct {
			Voter  struct{ ID, Name string }
			Copies []struct{ ID, Name string }
			Doubt  string
		}
		s.ctlJSON(&shown, "helper")
		s.Equal(shown.Voter.ID, cedar.ID())
		s.Contains(fmt.Sprint(shown.Copies), alder.ID())
		s.omits(fmt.Sprint(shown.Copies), birch.ID())
		s.Equal(shown.Doubt, "")
		s.Contains(s.typeOn(birch, 0, "helper"), cedar.Name)

		s.Equal(s.helperRuns(cedar), len(s.hosts))
		s.Equal(s.helperRuns(alder), 0)
	})
}

func TestOneCopyIsEnoughWhoeverLeads(t *testing.T) {
	runWithCopies(t, 3, 0, func(s *copiesSite) {
		alder, birch := s.hosts[0], s.hosts[1]
		s.giveCopies(shortLife, alder)
		s.makeLeader(birch)

		web := s.add()
		s.wantToken("old", web)
		s.always = s.wantNoHelperProblem
		s.wantRenewal(web)
		s.setToken("new", alder)
		s.ctl("apply", "--all")
		s.wantToken("new", s.hosts...)
		s.wantQuiet()
	})
}

func TestOperatorMovesTheRecord(t *testing.T) {
	runWithCopies(t, 3, 1, func(s *copiesSite) {
		alder, birch, cedar, web := s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
		s.giveCopies(0, alder, birch)
		moves := s.audited("helper")
		s.typeOn(cedar, 0, "helper", birch.Name) // Every voter may do that.
		s.Equal(s.audited("helper"), moves+1)

		for _, refused := range []string{web.Name, cedar.Name, "no-such-machine", "none"} {
			s.wantFailure(s.pacectl("helper", refused))
		}
		for _, argument := range []string{alder.Name, "none", "--accept"} {
			pipeline := s.pacectl("helper", argument)
			pipeline.limited = true
			s.wantFailure(pipeline)
		}
		s.wantFailure(s.startCommand(web, cli.Env{}, "helper", alder.Name))
		s.Equal(s.recordedVoter(), birch.Name)
		s.Equal(s.audited("helper"), moves+1)

		s.setToken("new", birch)
		s.ctl("apply", "--all")
		s.wantToken("new", s.hosts...)
		s.wantQuiet()
	})
}

func TestRecordEndsOnlyWithTheLastCopy(t *testing.T) {
	runWithCopies(t, 3, 0, func(s *copiesSite) {
		alder, birch := s.hosts[0], s.hosts[1]
		s.giveCopies(0, alder, birch)
		s.restart(alder)
		s.wantWarning("helper-not-chosen", alder)
		s.wait(time.Minute)
		s.Equal(s.recordedVoter(), alder.Name)

		birch.Stop() // A voter that is off still has its copy.
		s.awaitLeader()
		s.wait(time.Minute)
		s.Equal(s.recordedVoter(), alder.Name)
		s.Equal(s.audited("helper-ended"), 0)

		birch.Start(birch.configure)
		s.awaitLeader()
		s.wantQuiet()
		s.Equal(s.recordedVoter(), "")
		s.Equal(s.audited("helper-ended"), 1)
	})
}

func TestBrokenHelperKeepsTheRecord(t *testing.T) {
	runWithCopies(t, 1, 0, func(s *copiesSite) {
		alder := s.hosts[0]
		s.giveCopies(0, alder)
		missing := s.newCopy(0)
		missing.script += ".typo"
		s.giveCopy(alder, missing)

		s.wantWarning("provisioning-paused")
		s.wait(time.Minute)
		s.Equal(s.recordedVoter(), alder.Name)
	})
}

func TestApplySaysWhoseHelperHasAnswered(t *testing.T) {
	runWithCopies(t, 3, 1, func(s *copiesSite) {
		alder, spare, cedar, web := s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
		s.giveCopies(time.Hour, alder, spare) // A new certificate alone does not count as other values.
		s.makeLeader(cedar)
		applyAll := func() string {
			var result struct {
				Answers []struct {
					Voter             string
					Machines, Changed int
				}
			}
			s.ctlJSON(&result, "apply", "--all")
			return fmt.Sprint(result.Answers)
		}

		s.setToken("new", spare) // That is the wrong copy.
		s.Equal(applyAll(), "[{"+alder.Name+" 4 0}]")
		output := s.ctl("apply", web.Name)
		s.Contains(output, alder.Name)
		s.omits(output, spare.Name)
		s.makeLeader(spare)
		s.Contains(s.ctl("apply", web.Name), alder.Name, spare.Name)

		s.setToken("new", alder)
		s.ctl("apply", web.Name)
		s.Equal(applyAll(), "[{"+alder.Name+" 4 3}]")
		s.Equal(s.helperRuns(spare), 0)
	})
}

func TestDryRunTestsASpareCopy(t *testing.T) {
	runWithCopies(t, 3, 1, func(s *copiesSite) {
		alder, spare, cedar, web := s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
		s.giveCopies(0, alder, spare)
		s.makeLeader(spare)
		s.setToken("new", alder, spare)
		before := s.helperRuns(alder)
		s.ctl("apply", web.Name, "--dry-run")
		s.Equal(s.helperRuns(alder), before+1)
		s.Equal(s.helperRuns(spare), 0)

		s.makeLeader(cedar)
		s.ctl("apply", web.Name, "--dry-run", "--on="+spare.Name)
		s.Equal(s.helperRuns(spare), 1)
		s.alter(func(c *helperCopy) { c.fails = true }, spare)
		s.Contains(s.wantFailure(s.pacectl("apply", web.Name, "--dry-run", "--on="+spare.Name)), "exit code 3")

		// No other copy may answer in place of the named one, and only a dry run may name one.
		s.wantFailure(s.pacectl("apply", web.Name, "--dry-run", "--on="+cedar.Name))
		s.wantFailure(s.pacectl("apply", web.Name, "--on="+spare.Name))
		s.Equal(s.helperRuns(alder), before+1)
		s.Equal(storedSetting(web, "token"), "old")
		s.wantQuiet()
	})
}

// runWithRemoteHelper runs f on a fleet whose leader has no helper. Only voter has one, with these settings.
func runWithRemoteHelper(t *testing.T, settings func(*node.Config), f func(s *copiesSite, voter *host)) {
	runWithCopies(t, 3, 1, func(s *copiesSite) {
		voter := s.hosts[1]
		s.giveCopy(voter, s.newCopy(time.Hour), settings)
		s.makeLeader(s.hosts[0])
		s.wantToken("old", s.hosts...)
		f(s, voter)
	})
}

func TestHelpersVoterLimitsItsWorkers(t *testing.T) {
	runWithRemoteHelper(t, oneWorker, func(s *copiesSite, voter *host) {
		s.alter(func(c *helperCopy) { c.takes = 8 * time.Second }, voter) // The wait must not count for the timeout.
		before := s.helperRuns(voter)
		s.ctl("apply", "--all")
		s.Equal(s.helperRuns(voter), before+len(s.hosts))
		s.alter(func(c *helperCopy) { s.Equal(c.mostAtOnce, 1) }, voter)
	})
}

func TestHelpersVoterSetsTheTimeout(t *testing.T) {
	patient := func(c *node.Config) { c.Settings.Provision.HelperTimeout = 90 * time.Second }
	runWithRemoteHelper(t, patient, func(s *copiesSite, voter *host) {
		web := s.hosts[3]
		s.alter(func(c *helperCopy) { c.takes, c.token = 80*time.Second, "new" }, voter)
		before := s.helperRuns(voter)
		s.ctl("apply", web.Name)
		s.Equal(storedSetting(web, "token"), "new")
		s.Equal(s.helperRuns(voter), before+1)

		s.alter(func(c *helperCopy) { c.takes = 100 * time.Second }, voter)
		s.Contains(s.wantExit(s.pacectl("apply", web.Name), 1), "timed out after 1m30s")
	})
}

func TestHelpersVoterEnforcesItsDenyPatterns(t *testing.T) {
	deny := func(c *node.Config) { c.Settings.Provision.Deny = []string{"*.admin"} }
	runWithRemoteHelper(t, deny, func(s *copiesSite, voter *host) {
		web := s.hosts[3]
		s.ctl("apply", web.Name) // control
		before := s.stored(web)

		s.alter(func(c *helperCopy) {
			c.amend = func(input helper.Input, answer *helper.Answer) {
				answer.Certificate = c.signer.sign(requestedKey(input), "root.admin", c.life)
			}
		}, voter)
		s.Contains(s.wantExit(s.pacectl("apply", web.Name), 1), "--provision-deny")
		s.Equal(s.stored(web).Equal(before), true)
	})
}

func TestLargeAnswerArrivesFromAnotherVoter(t *testing.T) {
	runWithRemoteHelper(t, func(*node.Config) {}, func(s *copiesSite, voter *host) {
		web := s.hosts[3]
		text := strings.Repeat("x", 1<<20-4096)
		s.alter(func(c *helperCopy) {
			c.amend = func(_ helper.Input, answer *helper.Answer) { addAnswerFile(answer, "large", text) }
		}, voter)

		s.ctl("apply", web.Name, "--dry-run")
		s.ctl("apply", web.Name)
		s.Equal(len(answerFile(web, "files/large")), len(text))
	})
}

func TestMoveToAnotherScriptMakesMachinesOutdated(t *testing.T) {
	runWithSpare(t, 0, func(s *copiesSite, alder, spare, web *host) {
		s.lose(alder)
		s.editScript("port 8080", alder, spare)
		s.wait(noticeTime)
		s.wantNoHelperRun(func() { s.ctl("helper", spare.Name) })
		s.bringBack(alder)
		s.wantOutdated(web)

		s.wantExit(s.follow(s.wantWarning("values-outdated")), 0)
		s.Equal(storedSetting(web, "port"), "8080")
		s.wantQuiet()
	})
}
