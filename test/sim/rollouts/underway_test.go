package rollouts

import (
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/fleet"
	"pace-node/internal/machine/config"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// These tests lose the voter while an attempt is under way.

// startConfirm starts "pacectl recover --confirm" with the key of a voter, on that voter.
func (s *site) startConfirm(voter *host) *command {
	return s.startCommand(voter, cli.Env{}, "recover", "--yes", "--force", "--key="+s.key.File,
		"--confirm="+voter.Key().String(), "--fleet-id="+s.hosts[0].FleetID())
}

func TestLostPushThatIsUnderWayIsNamed(t *testing.T) {
	for name, lost := range map[string]change{
		"it succeeds":        {name: "lost"},
		"it fails":           {name: "lost", apply: fails},
		"it waits to reboot": {name: "lost", reboots: true},
	} {
		sim.Sub(t, name, func(base *sim.Sim) {
			s := newSite(base, 1, 1)
			alder, birch := s.hosts[0], s.hosts[1]
			s.rollOut(v1)
			backup := alder.Backup()

			birch.slowDown(time.Minute)
			s.setBlocker(atTheScreen, birch)
			s.push(lost)
			s.waitForStart("lost", 1)
			s.restore(backup, birch)
			s.always = func() {
				if s.status(birch).Configuration == planner.UpToDate {
					s.Fatal("birch is shown as up to date with the old push")
				}
			}
			s.resume()
			s.wait(3 * time.Minute)
			s.wantNewer(0, "push #2 ("+birch.Name+")")

			s.always = func() {}
			s.setBlocker("", birch)
			s.rollOut(v2)
			s.wantNewer(0, "")
		})
	}
}

// The backup has a bad change, but not the attempt of its canary.
func TestFailureThatARecoveryHasLostStillStopsItsChange(t *testing.T) {
	failsWithPassword := failsIf(func(h *host) bool { return h.password() == first })
	for name, test := range map[string]struct {
		canaryIsNew bool
		applyTime   time.Duration
		change      string
	}{
		"a push":                 {change: "#2"},
		"a push that still runs": {change: "#2", applyTime: 2 * time.Minute},
		"a push on a new canary": {change: "#2", canaryIsNew: true},
		"a secret":               {change: "secret:password"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(s *site) {
				alder, birch := s.hosts[0], s.hosts[1]
				s.rollOut(change{name: "picky", apply: failsWithPassword})
				s.Must(alder.Do(api.Pause.With(api.None{})))
				canary := birch
				if test.canaryIsNew {
					canary = s.add()
				}
				if test.change == "#2" {
					s.policy.Canary = canary.ID()
					s.push(change{name: "bad", apply: fails})
				} else {
					stdin := cli.Env{Stdin: strings.NewReader(first)}
					args := []string{"secret", "set", "password", "--to=all", "--yes", "--key=" + s.key.File}
					s.until(patience, s.startCommand(alder, stdin, args...).hasExited)
				}
				backup := alder.Backup()

				canary.slowDown(test.applyTime)
				s.locked(func() { s.runs = nil })
				s.resume()
				s.wait(30 * time.Second)
				s.restore(backup, s.hosts[1:]...)
				confirmation := s.wantExit(s.startConfirm(alder), 0)
				if test.applyTime == 0 {
					s.Contains(confirmation, test.change, canary.Name+" failed")
					s.Contains(s.wantExit(s.pacectl("rollout"), 0), canary.Name+" failed")
				}

				s.resume()
				s.wait(10 * time.Minute)
				s.wantState(planner.Failed, canary)
				s.Equal(s.leader().Fleet().Rollout.Changes[0].Resume, test.change)
				s.Equal(len(s.runsOf("bad")), strings.Count(test.change, "#"))
				s.locked(func() {
					for _, run := range s.runs {
						s.Equal(run.host == canary || (run.host == alder && run.change == "picky"), true)
					}
				})

				s.policy.Canary = ""
				s.rollOut(v2)
			})
		})
	}
}

func TestLostCanaryThatIsUnhealthyStopsItsPush(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		alder, birch := s.hosts[0], s.hosts[1]
		s.rollOut(v1)
		s.do(api.Hold, alder)
		s.Must(alder.Do(api.Pause.With(api.None{})))
		s.push(change{name: "leaky", check: failsIf(func(h *host) bool { return time.Since(h.since) > time.Minute })})
		backup := alder.Backup()
		s.resume()
		s.wantState(planner.Unhealthy, birch)

		s.restore(backup, birch)
		s.do(api.Release, alder)
		s.Contains(s.wantExit(s.startConfirm(alder), 0), "#2 is stopped", birch.Name)
	})
}

// birch has succeeded with #2 since the backup, so it refuses #1. A stop of #2 must not send it back there.
func TestLostSuccessKeepsItsPushDuringAStop(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		alder, birch, cedar := s.hosts[0], s.hosts[1], s.hosts[2]
		s.rollOut(v1)
		s.do(api.Hold, alder)
		s.Must(alder.Do(api.Pause.With(api.None{})))
		s.policy.Canary = birch.ID()
		s.push(change{name: "picky", apply: failsOn(cedar)})
		backup := alder.Backup()
		s.resume()
		s.wantState(planner.Failed, cedar)

		s.restore(backup, birch, cedar)
		s.wantState(planner.Failed, cedar)
		s.resume()
		s.wantState(planner.UpToDate, birch)
	})
}

func TestAttemptThatIsOpenDuringARecoveryCounts_Race(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		alder, birch := s.hosts[0], s.hosts[1]
		birch.slowDown(time.Minute)
		s.push(v1)
		s.waitForStart("v1", 1)
		s.wait(5 * time.Second)
		backup := alder.Backup()

		s.restore(backup, birch)
		s.wantState(planner.UpToDate, birch)
		s.resume()
		s.wantProgress(planner.Done)
		s.wantRuns("v1", 2)
	})
}

// The backup has birch's attempt as open. But birch has finished it, and remembers only a later one.
func TestAttemptWhoseResultARecoveryHasLostIsNoFailure(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		alder, birch := s.hosts[0], s.hosts[1]
		birch.slowDown(10 * time.Second)
		s.push(v1)
		s.waitForStart("v1", 1)
		s.wait(5 * time.Second)
		backup := alder.Backup()
		s.wantState(planner.UpToDate, s.hosts...)
		s.reapply(birch)
		s.wantRuns("v1", 3)

		s.restore(backup, birch)
		s.wait(time.Minute)
		s.Equal(s.status(birch).Configuration, planner.Outdated)
		s.resume()
		s.wantState(planner.UpToDate, s.hosts...)
	})
}

// The backup has birch's attempt as open. birch has finished it, and a later attempt has not started.
func TestAnAttemptThatDidNotStartHidesNoEarlierResult(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		alder, birch := s.hosts[0], s.hosts[1]
		birch.slowDown(10 * time.Second)
		s.push(v1)
		s.waitForStart("v1", 1)
		s.wait(5 * time.Second)
		backup := alder.Backup()
		s.wantState(planner.UpToDate, s.hosts...)

		// The leader asks like this if it has withdrawn an attempt whose order to apply has not arrived.
		answer, err := birch.API().RolloutAgent.WatchAttempt(s.Context(), api.AttemptRequest{AttemptID: "later"})
		s.Must(err)
		s.Equal(answer.State, fleet.AttemptNotStarted)

		s.restore(backup, birch)
		s.wait(time.Minute)
		s.Equal(s.status(birch).Configuration, planner.UpToDate)
	})
}

// birch returns only after the rollout was resumed. It must not get the removed secret back.
func TestRestoreNamesARemovedSecretBesideALostPush(t *testing.T) {
	runWithSecrets(t, 1, 1, func(s *safe) {
		alder, birch := s.hosts[0], s.hosts[1]
		s.set(first, "all")
		s.wantState(planner.UpToDate, s.hosts...)
		backup := alder.Backup()
		s.Must(alder.Do(api.RemoveSecret.With(api.SecretRef{Name: "password"})))
		s.rollOut(v2)

		birch.Stop()
		s.restore(backup)
		s.resume()
		s.wantState(planner.UpToDate, alder)
		birch.Start()
		s.wantState(planner.Blocked, birch)
		s.wantNewer(0, "push #2 ("+birch.Name+"), secret password")
	})
}

// The recovery has lost a secret that birch has. birch keeps it in its next attempt, and only then does the operator
// set that secret again, for alder alone.
func TestALostSecretLeavesTheMachinesThatItsNewValueIsNotFor(t *testing.T) {
	loseSecret := func(s *safe) (alder, birch *host) {
		alder, birch = s.hosts[0], s.hosts[1]
		backup := alder.Backup()
		s.set(first, "all")
		s.wantSeen(birch, first)
		s.restore(backup, birch)
		s.wantNewer(0, "secret password ("+birch.Name+")")
		return alder, birch
	}

	t.Run("birch is online", func(t *testing.T) {
		runWithSecrets(t, 1, 1, func(s *safe) {
			alder, birch := loseSecret(s)
			s.resume()
			s.wantSeen(birch, first)

			s.set(second, alder.ID())
			s.wantSeen(birch, "-")
		})
	})
	t.Run("the leader has not heard of birch's value", func(t *testing.T) {
		runWithSecrets(t, 1, 1, func(s *safe) {
			alder, birch := loseSecret(s)
			s.resume()
			s.wantSeen(birch, first)
			birch.Stop()
			alder.Restart()
			s.Soon(alder.Leads)

			s.set(second, alder.ID())
			birch.Start()
			s.wantHolders(birch, first)
			s.wantSeen(birch, "-")
		})
	})
	t.Run("the operator wants to get rid of it", func(t *testing.T) {
		runWithSecrets(t, 1, 1, func(s *safe) {
			alder, birch := loseSecret(s)
			s.set(second, "all")
			s.Must(alder.Do(api.RemoveSecret.With(api.SecretRef{Name: "password"})))
			s.resume()
			s.wantSeen(birch, "-")
		})
	})
}

// Both copies are restored before the first is confirmed. So the second follows the first, and then takes over.
func TestSecondVoterFromOneBackupGetsItsLabels(t *testing.T) {
	runWithSecrets(t, 1, 1, func(s *safe) {
		alder := s.hosts[0]
		s.assign(alder, "server")
		s.wantState(planner.UpToDate, s.hosts...)
		backup := alder.Backup()
		s.restore(backup)

		spare := s.boot()
		spare.Stop()
		s.Must(spare.Restore(backup))
		s.Soon(s.trust(spare).Start().Leads)
		s.wait(5 * time.Second)

		s.until(patience, s.startConfirm(alder).hasExited)
		s.until(patience, func() bool { return !spare.Leads() })
		s.Contains(s.wantExit(s.startConfirm(spare), config.ExitDeferred), "role=server") // alder asks to join.

		s.hosts[0], s.hosts[2] = spare, alder // The voter comes first.
		s.resume()
		s.push(change{name: "again", apply: s.read})
		s.wantState(planner.UpToDate, spare)
		s.wantRole(spare, "server")
	})
}
