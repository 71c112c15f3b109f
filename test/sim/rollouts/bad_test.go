package rollouts

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/planner"
)

// These tests show that a bad change stops at its canary.

func TestFailedCanaryStopsTheRollout_Quick(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.rollOut(v1)
		canary := s.hosts[2]

		s.policy.Canary = canary.ID()
		s.push(change{name: "bad", apply: fails})
		s.Contains(s.wantProgress(planner.Stopped), canary.Name)
		s.Contains(s.wantState(planner.Failed, canary), "reverted to #1")
		s.Equal(canary.installed(), "v1")
		s.Equal(s.status(canary).Push, 1)

		// A voter that starts from a snapshot knows of the failure too.
		state, err := fleet.Restore(s.leader().View().Snapshot())
		s.Must(err)
		s.Equal(planner.New(state.View(), planner.Observations{}).Changes()[0].Progress, planner.Stopped)

		// Neither a late joiner nor "pacectl apply" spreads the bad bundle. Nor does the end of a pause.
		s.add()
		s.reapply(s.hosts[1])
		s.Must(s.leader().Do(api.Pause.With(api.None{})))
		s.resume()
		s.wantRuns("v1", 6)
		s.wantRuns("bad", 1)

		s.rollOut(v2)
		for _, h := range s.hosts[1:] { // A learner keeps at most one earlier bundle.
			s.Soon(func() bool { return h.storedBundles() <= 2 })
		}
	})
}

func TestThreeFailedLearnersStopTheRollout(t *testing.T) {
	run(t, 1, 5, func(s *site) {
		s.push(change{name: "two", apply: failsOn(s.hosts[2:4]...)})
		s.wantState(planner.Failed, s.hosts[2])
		s.reapply(s.hosts[2]) // a third failure, but not a third machine
		s.wantProgress(planner.Done)

		s.rollOut(v1)
		s.push(change{name: "four", apply: failsOn(s.hosts[2:]...)})
		s.wantProgress(planner.Stopped)
		s.wantRuns("four", 4)
		s.resume()
		s.wantProgress(planner.Done)
		s.wantRuns("four", 6+3) // The three try again, and count no more.
	})
}

func TestBadKernelKillsOnlyTheCanary(t *testing.T) {
	shutDownIn := func(d time.Duration) script {
		return func(h *host) error { h.shutdownAt = time.Now().Add(d); return nil }
	}
	for _, kernel := range []change{
		{name: "asks for a reboot", boot: fails, reboots: true},
		{name: "powers off", boot: fails, apply: shutDownIn(0)},
		{name: "schedules a reboot", boot: fails, apply: shutDownIn(time.Minute)},
	} {
		run(t, 1, 3, func(s *site) {
			s.push(kernel)
			canary := s.waitForStart(kernel.name, 1)
			s.Contains(s.wantProgress(planner.Stopped), canary.Name)
			s.wantState(planner.Missing, canary)

			s.Must(s.leader().Remove(canary.Machine)) // That proves nothing either.
			s.wantRuns(kernel.name, 1)
			s.Equal(len(s.Running()), 3)
		})
	}
}

func TestMachineRebootsOnceForwardAndOnceBack(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		canary := s.hosts[1]
		s.rollOut(v1)
		s.push(change{name: "driver", reboots: true, check: failsIf(func(h *host) bool { return h.boots > 0 })})
		s.Contains(s.wantState(planner.Failed, canary), "reverted")

		s.wait(3 * time.Minute)
		s.Equal(canary.BootID(), 2)
		s.Equal(canary.installed(), "v1")
		s.wantRuns("driver", 1)
	})
}

func TestNodeThatCannotRebootProvesNothing(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		canary := s.hosts[1]
		canary.Stop()
		canary.byHand = true
		canary.Start()
		s.policy.Canary = canary.ID()

		s.push(change{name: "kernel", reboots: true})
		s.wantState(planner.NeedsReboot, canary)
		canary.Restart() // only the node
		s.Contains(s.wantProgress(planner.Stopped), canary.Name, "reboot")
		s.wantRuns("kernel", 1)

		canary.Stop()
		canary.powerOn()
		s.wantState(planner.UpToDate, s.hosts...)
	})
}

func TestNewPushKeepsARebootThatIsStillDue(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		canary := s.hosts[1]
		canary.Stop()
		canary.byHand = true
		canary.Start()
		s.policy.Canary = canary.ID()
		s.push(change{name: "kernel", reboots: true})
		s.wantState(planner.NeedsReboot, canary)

		// The kernel is already installed there, so the edited apply asks for no reboot.
		s.push(change{name: "edited"})
		s.wantRuns("edited", 1)
		s.wantState(planner.NeedsReboot, canary)

		canary.Stop()
		canary.powerOn()
		s.wantState(planner.UpToDate, s.hosts...)
	})
}

// firewall returns a change that drops new connections to its host's ports, and spares the open ones.
func (s *site) firewall(ports ...uint16) change {
	hosts := s.hosts
	s.TCP.Firewall(func(_ netip.Addr, to netip.AddrPort) bool {
		closed := func(h *host) bool { return h.Addr == to.Addr() && h.installed() == "firewall" }
		return slices.Contains(ports, to.Port()) && slices.ContainsFunc(hosts, closed)
	})
	return change{name: "firewall"}
}

func TestFirewallStopsAtTheFirstVoter(t *testing.T) {
	for _, test := range []struct {
		voters int
		ports  []uint16
	}{{3, []uint16{6674, 6680}}, {3, []uint16{6680}}, {1, []uint16{6674}}} {
		run(t, test.voters, 1, func(s *site) {
			s.push(s.firewall(test.ports...))
			voter := s.waitForStart("firewall", 2)
			s.Contains(s.wantProgress(planner.Stopped), voter.Name)
			port := fmt.Sprint(test.ports[0], "/tcp")
			s.Contains(s.wantState(planner.Failed, voter), "new connection", port, "pacectl doctor", "reverted")
			s.wantRuns("firewall", 2)
		})
	}
	run(t, 3, 1, func(s *site) { s.rollOut(s.firewall(22)) }) // control
}

func TestLearnerMustOpenANewConnection(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		canary := s.hosts[1]
		s.TCP.Firewall(func(netip.Addr, netip.AddrPort) bool { return canary.installed() == "firewall" })
		s.push(change{name: "firewall"})
		s.Contains(s.wantState(planner.Failed, canary), "new connection")
		s.wantRuns("firewall", 1)
	})
}

func TestFirewallThatLoadsDuringTheSoakStopsAtTheCanary(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		canary := s.hosts[1]
		s.TCP.Firewall(func(from netip.Addr, _ netip.AddrPort) (dropped bool) {
			s.locked(func() { dropped = from == canary.Addr && canary.has.name == "late" && crashesAfter20s(canary) })
			return dropped
		})

		s.policy.Soak = 30 * time.Second
		s.push(change{name: "late"})
		s.Contains(s.wantState(planner.Failed, canary), "new connection")
		s.wantRuns("late", 1)
	})
}

// Without an undo, a firewall rule stays. The next attempt must not take the damage for the normal state.
func TestRetryStillNeedsWhatTheFirstAttemptBroke(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		canary := s.hosts[1]
		blocked := false
		s.TCP.Firewall(func(from netip.Addr, _ netip.AddrPort) (dropped bool) {
			s.locked(func() { dropped = blocked && from == canary.Addr })
			return dropped
		})

		s.push(change{name: "firewall", apply: func(*host) error { blocked = true; return nil }})
		s.wantState(planner.Failed, canary)
		s.reapply(canary)
		s.Equal(s.waitForStart("firewall", 2).Name, canary.Name)
		s.Contains(s.wantState(planner.Failed, canary), "new connection")
		s.wantRuns("firewall", 2)

		s.policy.Canary = canary.ID()
		s.rollOut(change{name: "repair", apply: func(*host) error { blocked = false; return nil }}) // control
	})
}

func TestLateVoterThatFailsStopsThePushAndDoesNotRetry(t *testing.T) {
	run(t, 3, 1, func(s *site) {
		voters := s.hosts[:3]
		for _, h := range voters {
			s.do(api.Hold, h)
		}
		broken := true
		s.push(change{name: "bad", apply: failsIf(func(h *host) bool { return broken && slices.Contains(voters, h) })})
		s.wantProgress(planner.Done)

		for _, h := range voters {
			s.do(api.Release, h)
		}
		first := s.waitForStart("bad", 2)
		s.Soon(s.leader().Reports(conditions.RolloutStopped.ID, first.Name))
		s.wantState(planner.Outdated, s.add())
		s.wantRuns("bad", 2)

		// A retry would break the voter's service again, so it needs a person.
		s.locked(func() { broken = false })
		s.wait(3 * time.Minute)
		s.wantRuns("bad", 2)
		s.reapply(first)
		s.wantState(planner.UpToDate, s.hosts...)
	})
}

func TestSecondBadPushHitsTheSameVoter(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		s.push(change{name: "bad", apply: fails})
		voter := s.waitForStart("bad", 1)
		s.wantState(planner.Failed, voter)
		voter.Restart(voter.configure) // The other one has now been connected for longer.
		s.wait(time.Minute)

		s.push(change{name: "still bad", apply: fails})
		s.Equal(s.wantRuns("still bad", 1)[0].host.Name, voter.Name)
	})
}

// A machine that has lost its record is no machine that never started, which another canary would replace.
func TestCanaryThatForgetsItsAttemptHasFailed(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		wipe := func(h *host) error { return os.RemoveAll(h.Path("bundle")) }
		s.push(change{name: "wipe", reboots: true, boot: wipe})
		s.Contains(s.wantProgress(planner.Stopped), s.hosts[1].Name)
		s.wantState(planner.Failed, s.hosts[1])
		s.wantRuns("wipe", 1)
	})
}

func crashesAfter20s(h *host) bool { return time.Since(h.since) > 20*time.Second }

func TestServiceThatCrashesLaterStopsAtTheCanary(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.policy.Soak = 30 * time.Second
		s.push(change{name: "crashes", check: failsIf(crashesAfter20s)})
		s.Contains(s.wantState(planner.Failed, s.hosts[1]), "check", errScript.Error())
		s.wantRuns("crashes", 1)

		startsSlowly := func(h *host) bool { return !crashesAfter20s(h) }
		s.rollOut(change{name: "slow", check: failsIf(startsSlowly)}) // control
	})
}

// setPlatform makes the fleet believe that h runs another system.
func (s *site) setPlatform(h *host, platform string) {
	m := s.leader().Entry(h.Machine)
	_, err := s.leader().Propose(s.Context(), fleet.Command{Payload: fleet.Announce{
		ID: m.ID, Name: m.Name, Platform: platform,
		Version: m.Version, Format: m.Format, Endpoints: m.Endpoints,
	}})
	s.Must(err)
}

func TestEachGroupHasItsOwnCanary(t *testing.T) {
	for _, add := range []func(*site) *host{
		func(s *site) *host { return s.addWith("role", "web") },
		func(s *site) *host {
			h := s.add()
			s.setPlatform(h, "plan9/amd64")
			return h
		},
	} {
		run(t, 1, 2, func(s *site) {
			group := []*host{add(s), add(s), add(s)}
			s.push(change{name: "bad", apply: failsOn(group...)})
			s.Contains(s.wantProgress(planner.Stopped), group[0].Name)
			s.Equal(waves(s.wantRuns("bad", 2)), []int{1, 1})
			s.Equal(s.leader().Fleet().Rollout.Changes[0].Counts[planner.OutcomeStopped], 4)
		})
	}
}

func TestLateCanaryStopsOnlyItsGroup(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		first := s.addWith("role", "laptop")
		second := s.addWith("role", "laptop")
		first.Stop()
		second.Stop()
		s.push(change{name: "bad", apply: failsOn(first, second)})
		s.wantProgress(planner.Done)

		first.Start()
		s.waitForStart("bad", 3)
		second.Start()
		s.wantState(planner.UpToDate, s.add())
		s.wantRuns("bad", 4)
		s.wantState(planner.Outdated, second)
		s.Now(s.leader().Reports(conditions.RolloutStopped.ID, first.Name, "laptop"))
	})
}

func TestFailedUndoIsNotCalledReverted(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.rollOut(v1)
		s.push(change{name: "bad", apply: fails, undo: fails})

		cause := s.wantState(planner.Failed, s.hosts[1])
		s.Contains(cause, "reverting failed")
		s.Equal(strings.Contains(cause, "(reverted"), false)
		s.Equal(s.status(s.hosts[1]).Push, 0)
	})
}

func TestApplyWaitsForAFailingHelper_Race(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		file := s.useHelper()
		s.WriteFile(file, "{")
		learner := s.add()
		s.push(v1)
		s.wait(2 * time.Minute)
		s.Contains(s.wantState(planner.Outdated, learner), "helper")
		s.Equal(learner.installed(), "")

		s.WriteFile(file, helperAnswer)
		s.wantState(planner.UpToDate, s.hosts...)
	})
}

func TestOldBundleDoesNotProveTheNewOne(t *testing.T) {
	run(t, 1, 3, func(s *site) {
		s.push(v1)
		s.waitForStart("v1", 1)

		// The old bundle succeeds after the push, and before the new canary is chosen.
		s.Must(s.leader().Do(api.Pause.With(api.None{})))
		s.push(change{name: "bad", apply: fails})
		s.Soon(func() bool { return s.status(s.hosts[1]).Push == 1 })
		s.resume()
		s.wantProgress(planner.Stopped)
		s.wantRuns("bad", 1)
	})
}

func TestStaleReportDoesNotEndTheCurrentAttempt(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		canary := s.hosts[1]
		s.rollOut(v1)
		attempt := s.leader().Entry(canary.Machine).Deployment.Attempt
		stale := []fleet.Report{{ID: canary.ID(), Attempt: attempt, State: fleet.AttemptApplied}}

		// A leader repeats its reports after a commit that timed out.
		s.push(change{name: "bad", apply: fails})
		s.waitForStart("bad", 1)
		_, err := s.leader().Propose(s.Context(), fleet.Command{Payload: fleet.RecordReports{Reports: stale}, At: 1})
		s.Must(err)
		s.wantRuns("bad", 1)
	})
}

func TestBootIDThatNeverChangesCausesNoLoop(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.push(change{name: "kernel", reboots: true, boot: func(h *host) error { h.boots--; return nil }})
		s.wantState(planner.NeedsReboot, s.hosts[1])
		s.wantRuns("kernel", 1)
	})
}

func TestSignedTimeoutLimitsApply(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		archive := s.sign(v1)
		header, err := signed.ReadHeader(bytes.NewReader(archive))
		s.Must(err)
		header.Timeout = applyTime / 2
		file, err := signed.Sign(archive[len(header.Raw):], header, s.key.Signer)
		s.Must(err)

		s.Must(s.upload(file))
		s.Contains(s.wantState(planner.Failed, s.hosts[0]), "timed out after 1s")
	})
}

func TestCanaryThatTurnsUnhealthyStopsTheRollout(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		canary := s.hosts[1]
		canary.slowDown(2 * time.Minute)
		s.hosts[2].slowDown(5 * time.Minute)
		leaks := func(h *host) bool { return h == canary && time.Since(h.since) > 3*time.Minute }

		s.push(change{name: "leak", check: failsIf(leaks)})
		s.Contains(s.wantProgress(planner.Stopped), canary.Name, "unhealthy")
		s.wantState(planner.UpToDate, s.hosts[2])
		s.wantRuns("leak", 2)
	})
}
