package rollouts

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/planner"
	"pace-node/test/bundletest"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

// These tests show that a script can trust the exit status 0, and a person the word "finished".

// outcomes returns how each push has ended, newest first.
func (s *site) outcomes() (outcomes []api.PushOutcome) {
	for _, push := range s.leader().Fleet().Rollout.History {
		outcomes = append(outcomes, push.Outcome)
	}
	return outcomes
}

func TestPushWaitsForAMachineThatIsBusyWithAnEarlierOne(t *testing.T) {
	for name, earlier := range map[string]change{"applying": v1, "rebooting": {name: "v1", reboots: true}} {
		// overlap returns the only db machine while it is busy with the earlier push.
		overlap := func(s *site) *host {
			db := s.addWith("role", "db")
			if !earlier.reboots {
				db.slowDown(40 * time.Second)
			}
			s.policy.Canary = db.ID()
			s.push(earlier)
			s.wait(2 * applyTime)
			return db
		}

		t.Run(name+", and then fails", func(t *testing.T) {
			run(t, 1, 1, func(s *site) {
				db := overlap(s)
				s.Contains(s.wantExit(s.startPush(change{name: "bad", apply: failsOn(db)}), 1), "note: push #1")
				s.Equal(s.status(db).Configuration, planner.Failed)
				s.Equal(s.outcomes()[0] == api.PushFinished, false)
			})
		})
		t.Run(name+", and then succeeds", func(t *testing.T) {
			run(t, 1, 1, func(s *site) {
				db := overlap(s)
				push := s.startPush(v2)
				s.wait(20 * time.Second)
				s.Equal(s.outcomes(), []api.PushOutcome{api.PushRollingOut, api.PushReplaced})

				s.wantExit(push, 0)
				s.Equal(db.installed(), "v2")
				s.Equal(strings.Contains(s.wantExit(s.startPush(v1), 0), "note: push"), false)
			})
		})
	}
}

func TestPushWaitsForItsChosenCanary(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		canary := s.hosts[1]
		canary.slowDown(time.Minute)
		s.push(v1)
		s.waitForStart("v1", 1)
		s.wantExit(s.pacectl(append(s.pushArguments(v2), "--canary="+canary.Name)...), 0)
	})
}

const helperAnswer = `{"configuration":{"a":"b"}}`

// useHelper gives the leader a helper, and returns the file with its answer.
func (s *site) useHelper() (file string) {
	leader := s.leader()
	file = s.TempFile(helperAnswer)
	leader.Restart(leader.configure, sim.DefaultAnswer(file))
	for _, h := range s.hosts {
		s.Soon(h.ProvisionedBy(leader.Machine))
	}
	return file
}

func TestCommandDoesNotReportTheErrorThatItFixes(t *testing.T) {
	// Each case has its own fleet, because its link stays slow.
	onSlowLink := func(name string, test func(s *site, birch *host, answer string)) {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 1, func(s *site) {
				birch := s.hosts[1]
				answer := s.useHelper()
				s.rollOut(v1)

				// The link is slow, so the command asks before the next delivery has a result.
				links := map[netip.Addr]*netsim.Link{birch.Addr: {BytesPerSecond: 1000}}
				s.TCP.Route(func(_, to netip.Addr) *netsim.Link { return links[to] })
				test(s, birch, answer)
			})
		})
	}

	for name, start := range map[string]func(s *site, birch *host, value string) *command{
		"apply": func(s *site, birch *host, _ string) *command { return s.pacectl("apply", birch.Name) },
		"label": func(s *site, birch *host, value string) *command {
			return s.pacectl("label", "--yes", "--key="+s.key.File, birch.Name, "room="+value)
		},
	} {
		for obstacle, status := range map[string]int{"{": 1, `{"defer":true}`: 75} {
			onSlowLink(name+obstacle, func(s *site, birch *host, answer string) {
				s.WriteFile(answer, obstacle)
				s.wantExit(start(s, birch, "a"), status)

				// No retry may come before the command. It would fill the link, and the next query would time out.
				s.until(patience, func() bool {
					due := s.leader().QueueEntry(birch.Machine).DueMS
					isPaused := s.leader().Reports("provisioning-paused")() // after an invalid default answer
					return isPaused || due != nil && *due > (8*time.Second).Milliseconds()
				})
				s.WriteFile(answer, helperAnswer)
				s.wantExit(start(s, birch, "b"), 0)
			})
		}
	}

	onSlowLink("secret", func(s *site, birch *host, _ string) {
		alice := s.key
		s.key = bundletest.NewKey(t)
		s.trust(s.leader())
		s.wantExit(s.startSecret(first, "--to="+birch.ID()), 1)
		s.key = alice
		s.wantExit(s.startSecret(second, "--to="+birch.ID()), 0)
	})
}

func TestVerdictRightAfterAPushHasNoEarlierProblem(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		full := s.hosts[1]
		free := full.fillDisk()
		s.wantExit(s.startPush(v1, "--only="+full.Name), 1)
		s.wait(time.Minute)
		free()

		s.push(v2, full.ID())
		question := api.VerdictRequest{Push: s.serial}
		verdict := sim.Ask(s.leader().Machine, api.GetVerdict, question)
		s.Equal(verdict.Result(), planner.Unfinished)
	})
}

func TestPushIsIncompleteWhileAnOnlineMachineLacksIt(t *testing.T) {
	for name, test := range map[string]struct {
		status int
		add    func(*site) *host
	}{
		"it trusts no key": {1, func(s *site) *host { return s.enroll(s.boot()) }},
		"the helper defers it": {75, func(s *site) *host {
			s.WriteFile(s.useHelper(), `{"defer":true}`)
			return s.add()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 0, func(s *site) {
				lacking := test.add(s)
				s.Contains(s.wantExit(s.startPush(v1), test.status), lacking.Name)
				s.Equal(s.outcomes(), []api.PushOutcome{api.PushIncomplete})

				// An incomplete push is still the one to roll back to.
				s.wantExit(s.startPush(v2), test.status)
				s.do(api.Hold, lacking)
				s.wantExit(s.startRollback(), 0)
				s.Equal(s.leader().installed(), "v1")
				s.Equal(s.outcomes(), []api.PushOutcome{api.PushFinished, api.PushReplaced, api.PushReplaced})
			})
		})
	}
}

// A script runs "pacectl trust" on a machine, and goes on before the leader has heard of that key.
func TestCommandDoesNotFailOnARefusalThatHasEnded_Quick(t *testing.T) {
	for name, start := range map[string]func(*site, *host) *command{
		"push":   func(s *site, _ *host) *command { return s.startPush(v2) },
		"apply":  func(s *site, h *host) *command { return s.pacectl("apply", h.Name) },
		"secret": func(s *site, h *host) *command { return s.startSecret(first, "--to="+h.ID()) },
		"label": func(s *site, h *host) *command {
			return s.pacectl("label", h.Name, "role=db", "--key="+s.key.File)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 0, func(s *site) {
				s.rollOut(v1)
				keyless, birch := s.enroll(s.boot()), s.enroll(s.boot())
				s.wantState(planner.Blocked, keyless, birch)
				s.Contains(s.wantExit(start(s, keyless), 1), "pacectl trust") // control
				s.do(api.Hold, keyless)
				s.wait(time.Minute)

				s.Delay(sim.Around(birch.Machine), 1500*time.Millisecond) // The command asks before birch can answer.
				s.wantExit(start(s, s.trust(birch)), 0)
				s.Equal(s.status(birch).Configuration, planner.UpToDate)
			})
		})
	}
}

func TestLastingRefusalOutweighsAPause(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		s.rollOut(v1)
		keyless := s.enroll(s.boot())
		s.wantState(planner.Blocked, keyless)
		s.wantExit(s.pacectl("rollout", "pause"), 0)

		s.Delay(sim.Around(keyless.Machine), 1500*time.Millisecond)
		output := s.label(s.key, 1, keyless.Name, "role=db")
		s.Contains(output, "pacectl trust")
		s.wantNoSuggestion(output, "rollout")
	})
}

func TestLastingRefusalOutweighsTheHelpersDeferral(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		answer := s.useHelper()
		s.rollOut(v1)
		keyless := s.enroll(s.boot())
		s.wantState(planner.Blocked, keyless)
		s.WriteFile(answer, `{"defer":true}`)

		// The command follows a probe, so the helper answers before the next one.
		s.Delay(sim.Around(keyless.Machine), 10*time.Millisecond)
		s.wait(time.Minute)
		s.reapply(keyless)
		s.wait(200 * time.Millisecond)
		s.Must(s.leader().Do(api.Reapply.With(api.ApplyRequest{ID: keyless.ID(), Command: 1, Name: "again"})))
		result := func() planner.Result {
			verdict := sim.Ask(s.leader().Machine, api.GetVerdict, api.VerdictRequest{Apply: 1, ApplyName: "again"})
			return verdict.Result()
		}

		s.wait(500 * time.Millisecond)
		s.Equal(result(), planner.Unfinished)
		s.wait(time.Second)
		s.Equal(result(), planner.Failure)
	})
}

func TestUpgradeDoesNotFailOnARefusalThatHasEnded(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		answer := s.useHelper()
		s.rollOut(v1)
		keyless, birch := s.enroll(s.boot()), s.enroll(s.boot())
		s.wantState(planner.Blocked, keyless, birch)
		s.wait(time.Minute)
		s.WriteFile(answer, upgradeAnswer)
		s.Contains(s.wantExit(s.pacectl("apply", keyless.Name), 1), "pacectl trust") // control

		// The second request comes just after a probe, so the helper answers before the next one.
		s.Delay(sim.Around(birch.Machine), 10*time.Millisecond)
		s.reapply(birch)
		s.wait(200 * time.Millisecond)
		s.reapply(s.trust(birch))
		s.wait(500 * time.Millisecond)
		s.omits(s.leader().QueueEntry(birch.Machine).LastError, "pacectl trust")
		s.Equal(s.leader().Entry(birch.Machine).Deployment.Upgrade, "99.0")
	})
}

func TestPushWaitsForAMachineThatReturnsAtTheEnd(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		laptop := s.hosts[1]
		laptop.slowDown(time.Minute)
		s.wait(time.Minute)
		laptop.Stop()
		s.wantExit(s.startPush(v1), 0) // An offline machine delays nobody.
		s.Equal(s.outcomes(), []api.PushOutcome{api.PushFinished})

		// The command is slow to ask again, and misses the moment in which the rollout was done.
		push := s.startPush(v2)
		s.waitForStart("v2", 1)
		s.Within(time.Minute, func() bool { return s.leader().Fleet().Rollout.Progress == planner.Done })
		s.Soon(laptop.Start().Follows(s.leader().Machine))
		s.Equal(s.outcomes()[0], api.PushRollingOut)

		s.wantExit(push, 0)
		s.Equal(s.status(laptop).Configuration, planner.UpToDate)
	})
}

func TestPushDoesNotWaitForEverForAMissingVoter(t *testing.T) {
	run(t, 3, 1, func(s *site) {
		voter := s.cutOffBy("v1", 2)
		s.Contains(s.wantExit(s.startPush(v2), 1), voter.Name)
	})
}

func TestReachingNoMachineIsNoSuccess(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		offline := s.hosts[1]
		s.rollOut(v1)
		offline.Stop()
		s.wantExit(s.pacectl("apply", "--all"), 0) // control
		s.wantExit(s.pacectl("apply", offline.Name), 75)

		s.do(api.Hold, s.hosts[0])
		s.wantExit(s.startPush(v2), 75)
	})
}

func TestCommandsWaitForTheApplyThatTheyCause(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		db := s.hosts[1]
		broken := false
		s.rollOut(change{name: "v1", apply: failsIf(func(*host) bool { return broken })})
		db.slowDown(30 * time.Second)
		start := func(args []string) *command {
			return s.startCommand(s.leader(), cli.Env{Stdin: strings.NewReader("long value")}, args...)
		}

		set := []string{"secret", "set", "password", "--to=" + db.ID(), "--key=" + s.key.File}
		commands := [][]string{{"apply", db.Name}, set, {"secret", "remove", "password", "--yes"}}
		for _, args := range commands {
			s.wantExit(start(args), 0)
			s.Equal(s.status(db).Configuration, planner.UpToDate)
		}

		s.locked(func() { broken = true })
		for _, args := range commands {
			s.Contains(s.wantExit(start(args), 1), errScript.Error())
		}

		s.locked(func() { broken = false })
		s.wantExit(start(commands[0]), 0)
		s.Must(s.leader().Do(api.Pause.With(api.None{})))
		s.wantExit(start(set), 1)
		s.label(s.key, 1, db.Name, "role=db")
	})
}

func TestPushFailsWhileTwoMachinesShareAKey(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.Allow("identity-cloned")
		original := s.hosts[1]
		twin := s.New().SetDisk(original.Image())
		s.Soon(original.Follows(s.leader().Machine))
		twin.Start()
		s.Soon(s.leader().Reports("identity-cloned"))
		s.Contains(s.wantExit(s.startPush(v1), 1), original.Name, "--reset-identity")

		twin.Stop()
		s.wantExit(s.startPush(v2), 0)
		s.Equal(original.installed(), "v2")
	})
}

func TestCommandsWaitForMachinesThatReconnectToANewLeader_Race(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		leader, db := s.hosts[0], s.hosts[1]
		broken := false
		s.rollOut(change{name: "v1", apply: failsIf(func(*host) bool { return broken })})
		s.locked(func() { broken = true })

		s.Cut(sim.Around(db.Machine))
		leader.Restart(leader.configure)
		s.Soon(leader.Leads)
		label := s.startCommand(leader, cli.Env{}, "label", db.Name, "room=b12", "--key="+s.key.File)
		s.wait(5 * time.Second)
		s.Heal()
		s.wantExit(label, 1)
	})
}

func TestApplyDoesNotSucceedIfItsMachineGoesOffline(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		db := s.hosts[1]
		s.rollOut(v1)
		s.wait(time.Minute)

		s.Cut(sim.Around(db.Machine)) // The leader has not noticed yet.
		apply := s.startCommand(s.hosts[0], cli.Env{}, "apply", db.Name)
		s.wait(time.Second)
		db.Crash()
		s.wantExit(apply, 75)
	})
}
