package provisioning

import (
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/node"
	"pace-node/internal/queue"
	"pace-node/test/sim"
)

func inState(leader, machine *sim.Machine, state queue.State) sim.Check {
	return func() bool { return leader.QueueEntry(machine).State == state }
}

func logged(s *sim.Sim, parts ...string) sim.Check {
	return func() bool { return len(s.Log.Lines(parts...)) > 0 }
}

func TestComponentSelectsEventsAndDiscoveryFindsTheRest_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		kiosk := func(c *node.Config) { c.Settings.Provision.Component = "kiosk" }
		leader := s.Founder(sim.Provisioner, kiosk)
		same := leader.AddLearner(kiosk)
		other := leader.AddLearner()
		s.Within(2*time.Minute, same.ProvisionedBy(leader), other.ProvisionedBy(leader))
		s.Now(leader.Counts("pace_provision_event_discovered_total", 1))

		leader.Restart()
		s.Soon(leader.Leads)
		s.Equal(leader.QueueEntry(same).FoundBy, queue.SourceEvent)
		s.Equal(leader.QueueEntry(other).FoundBy, queue.SourceDiscovery)
	})
}

func TestDelayCoversARestart(t *testing.T) {
	for _, role := range []string{"leader", "learner"} {
		t.Run(role, func(t *testing.T) {
			sim.Run(t, func(s *sim.Sim) {
				rareRounds := func(c *node.Config) { c.Settings.Provision.Interval = time.Hour }
				leader := s.Founder(sim.Provisioner, sim.ProvisionMode("always"), rareRounds)
				machine := leader
				if role == "learner" {
					machine = leader.AddLearner(sim.ProvisionMode("always"))
				}
				s.Soon(machine.ProvisionedBy(leader))
				first := leader.Entry(machine).Provision.LastSuccess

				machine.Restart()
				s.Soon(inState(leader, machine, queue.StateDelayed))
				s.Within(65*time.Second, machine.ProvisionedBy(leader), inState(leader, machine, queue.StateConfirmed))
				if gap := leader.Entry(machine).Provision.LastSuccess - first; gap < 60 {
					s.Errorf("provisioned again after %d seconds", gap)
				}
			})
		})
	}
}

func TestOverloadIsVisibleAndLosesNobody_Race(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		var slow atomic.Bool
		small := func(c *node.Config) {
			c.Settings.Provision.Workers = 1
			c.Settings.Provision.Queue = 1
		}
		leader := s.Founder(sim.Provisioner, small, s.At("provision.helper.before", func() {
			if slow.Swap(false) {
				time.Sleep(5 * time.Minute)
			}
		}))
		s.Soon(leader.ProvisionedBy(leader))

		slow.Store(true)
		first := leader.AddLearner()
		s.Soon(inState(leader, first, queue.StateRunning))
		second := leader.AddLearner()
		s.Soon(inState(leader, second, queue.StateWaiting), sim.Not(logged(s, "event=queue-full")))
		third := leader.AddLearner()
		s.Soon(inState(leader, third, queue.StateWaiting), logged(s, "level=WARN", "event=queue-full"))
		s.Equal(leader.QueueEntry(second).Why, string(queue.NoWorker))
		s.Equal(leader.QueueEntry(third).Why, string(queue.NoRoom))

		s.Within(6*time.Minute, leader.Counts(provisioned, 4), logged(s, "level=WARN", "event=queue-stale"))
		s.Now(leader.Counts("pace_provision_event_discovered_total", 3))
	})
}

func TestStartAndSkippedRoundsAreLogged(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader := s.Founder(sim.Provisioner)
		s.Soon(logged(s, "level=INFO", "event=startup", "component=provisioner"))

		s.Must(leader.Do(api.Pause.With(api.None{})))
		s.Within(2*time.Minute, logged(s, "level=INFO", "event=discovery-skipped"))
	})
}
