package rollouts

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/provision/queue"
	"pace-node/internal/rollout"
	"pace-node/internal/rollout/bundle"
	"pace-node/internal/version"
	"pace-node/test/sim"
)

func TestFailedCanaryStopsTheRollout(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.push("good", "")
		s.wantRuns("good", 3)
		good, canary := bundle.Version(s.serial), s.Machines[2]

		s.push("bad m02", canary.ID())
		s.wantRuns("bad", 1)
		s.Now(s.paused)
		s.Equal(s.wantRuns("good", 4)[3].machine, canary.Name)
		s.wantState(queue.Failed, canary)
		s.Equal(s.leader().StatusOf(canary).Bundle, good)

		// A voter that starts from a snapshot knows of the failure too.
		state, err := fleet.Restore(s.leader().View().Snapshot())
		s.Must(err)
		if m, _ := state.View().Member(canary.ID()); m.Deployment.Error == "" || state.View().Rollout().Stopped == "" {
			s.Error("the snapshot lost the rollout")
		}

		// Neither a late joiner nor "pacectl apply" spreads the bad bundle.
		late := s.add()
		s.wantState(queue.Held, late)
		s.trust(late)
		s.Must(s.leader().Queue("reprovision", s.Machines[1].ID()))
		s.wantRuns("good", 6)
		s.wantRuns("bad", 1)

		s.push("fix", "")
		s.wantRuns("fix", 4)
		for _, m := range s.Machines {
			s.wantState(queue.UpToDate, m)
			s.Equal(storedBundles(m), 1)
		}
	})
}

func TestThreeFailedMachinesStopTheRollout(t *testing.T) {
	run(t, 1, 5, func(s *site) {
		s.push("two m02 m03", s.Machines[1].ID())
		s.wantRuns("two", 6)
		s.Must(s.leader().Queue("reprovision", s.Machines[2].ID())) // a third failure, but not a third machine
		s.wantRuns("two", 7)
		s.Now(sim.Not(s.paused))

		s.push("four m02 m03 m04 m05", s.Machines[1].ID())
		s.wantRuns("four", 4)
		s.Now(s.paused)
		s.Must(s.leader().Queue("resume", ""))
		s.wantRuns("four", 6)
		s.wantDone()
	})
}

func TestOrderOfMachines(t *testing.T) {
	run(t, 3, 8, func(s *site) {
		s.Must(s.leader().Queue("pause", ""))
		s.push("v1", "")
		s.wantRuns("v1", 0)
		s.Machines[2].Stop()
		s.Must(s.leader().Queue("resume", ""))
		s.wantRuns("v1", 8) // The voters wait for the missing one.
		s.Machines[2].Start()

		runs, batches := s.wantRuns("v1", 11), []int{1}
		for i := 1; i < len(runs); i++ {
			if runs[i].at.Sub(runs[i-1].at) >= applyTime {
				batches = append(batches, 0)
			}
			batches[len(batches)-1]++
		}
		s.Equal(batches, []int{1, 2, 2, 2, 1, 1, 1, 1})
		s.Equal(max(runs[8].machine, runs[9].machine), "m02")
		s.Equal(runs[10].machine, s.leader().Name)
	})
}

func TestNextLeaderContinuesTheRollout(t *testing.T) {
	run(t, 3, 2, func(s *site) {
		first := s.leader()
		s.upload(s.signAs(s.key, first.FleetID(), "v1", 2*rollout.PartSize), "")
		s.waitForStart("v1", 1)
		first.Crash()
		s.wantState(queue.UpToDate, s.Machines[3:]...)
		first.Start()
		s.wantDone()
		s.wantRuns("v1", 5) // The canary was asked by two leaders, and ran once.
	})
}

func TestBundleMayRestartEveryNode(t *testing.T) {
	for _, voters := range []int{1, 3} {
		run(t, voters, 1, func(s *site) {
			s.push("v1", "")
			for turn := range s.Machines { // An interrupted script starts over, so each machine runs twice.
				s.waitForStart("v1", 2*turn+1)
				name := s.runsOf("v1")[2*turn].machine
				m := s.Machines[slices.IndexFunc(s.Machines, func(m *sim.Machine) bool { return m.Name == name })]
				m.Stop()
				time.Sleep(2 * applyTime)
				m.Start()
			}
			s.wantDone()
			s.wantRuns("v1", 2*len(s.Machines))
			s.wantState(queue.UpToDate, s.Machines...)
		})
	}
}

func TestOfflineAndHeldMachinesCatchUp(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		offline, held, untrusting := s.Machines[1], s.Machines[2], s.add()
		s.Must(s.leader().Queue("hold", held.ID()))
		s.Cut(sim.Around(offline))
		s.push("v1", "")
		s.wantDone()
		s.wantRuns("v1", 1)
		s.wantState(queue.Outdated, offline)
		s.wantState(queue.Held, held, untrusting)

		s.Heal()
		s.Must(s.leader().Queue("release", held.ID()))
		s.trust(untrusting)
		s.wantState(queue.UpToDate, s.Machines...)
	})
}

func TestCanaryThatLosesItsNetworkRollsBack(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.push("good", "")
		s.wantDone()
		s.push("firewall", "")
		s.waitForStart("firewall", 1)
		s.Cut(sim.Everywhere)
		time.Sleep(11 * time.Minute)

		s.wantRuns("good", 3)
		s.wantRuns("firewall", 1)
		s.wantState(queue.Failed, s.Machines[1])
		s.Now(s.paused)
	})
}

func TestHelperAsksForAnUpgrade(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		leader, learner := s.Machines[0], s.Machines[1]
		answer := func(v string) string { return `{"configuration":{"a":"b"},"upgrade":"` + v + `"}` }
		file := s.TempFile(answer(version.Version))
		leader.Restart(s.fakeScripts, sim.DefaultAnswer(file))
		s.Soon(learner.ProvisionedBy(leader))
		s.push("v1", "")
		s.wantRuns("v1", 2)

		s.WriteFile(file, answer("99.0"))
		s.Must(leader.Queue("reprovision", learner.ID()))
		s.Contains(fmt.Sprint(s.wantRuns("v1", 3)[2].env), "PACE_UPGRADE=99.0")
		s.Contains(fmt.Sprint(leader.Entry(learner).Provision.Outcomes), "upgraded")
		s.wantState(queue.Failed, learner) // The version has not changed.

		s.WriteFile(file, answer(version.Version))
		s.wantState(queue.UpToDate, learner)
		s.wantRuns("v1", 3)
	})
}

func TestEveryLeaderReportsAStoppedRollout(t *testing.T) {
	run(t, 3, 1, func(s *site) {
		s.push("bad m03", "")
		s.Soon(s.leader().Reports("provisioning-paused"))
		s.leader().Stop()
		next := s.Leader(s.Running()...)
		s.Soon(next.Reports("provisioning-paused"))
		s.push("fix", "")
		s.Soon(next.Clears("provisioning-paused"))
	})
}
