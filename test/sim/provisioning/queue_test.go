// Package provisioning tests how a leader configures its machines with a helper or a default answer.
package provisioning

import (
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/queue"
	"pace-node/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

const (
	provisioned = "pace_provision_provisioned_total"
	paused      = "provisioning-paused"
)

func TestEachMachineIsProvisionedOnceAndAtOnce_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a := s.Founder(sim.Provisioner)
		plain, selfProvisioned := s.Start(), s.Start(sim.Provisioner)
		s.Within(5*time.Second, a.ProvisionedBy(a), selfProvisioned.ProvisionedBy(selfProvisioned))
		s.Equal(plain.Manifest(), "")

		for _, m := range []*sim.Machine{plain, selfProvisioned} {
			s.Within(time.Second, a.Enroll(m).ProvisionedBy(a), m.Counts("pace_provision_paused", 1))
		}
		s.Now(func() bool { return a.Metric("pace_provision_event_discovered_total") >= 2 })

		time.Sleep(5 * time.Minute)
		s.Now(a.Counts(provisioned, 3), a.Counts("pace_provision_waiting_nodes", 0))
		for _, m := range s.Machines {
			s.Equal(a.QueueEntry(m).State, queue.StateConfirmed)
		}
	})
}

func TestRemovedMachineKeepsItsConfiguration(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair(sim.Provisioner)
		s.Soon(b.ProvisionedBy(a))
		before := b.Manifest()
		s.Must(a.Remove(b))
		s.Soon(b.Is(formation.Solitary), func() bool { return b.Query().Wants })
		s.Equal(b.Manifest(), before)
	})
}

func TestLostConfigurationIsReplaced(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair(sim.Provisioner)
		time.Sleep(2 * time.Minute)
		b.Stop()
		s.Must(os.RemoveAll(b.Path("provisioned/current")))
		s.Within(30*time.Second, b.Start().ProvisionedBy(a), a.Counts(provisioned, 3))

		s.Must(os.RemoveAll(b.Path("provisioned/current")))
		s.Within(5*time.Minute, b.ProvisionedBy(a), a.Counts(provisioned, 4))
		time.Sleep(5 * time.Minute)
		s.Now(a.Counts(provisioned, 4))
	})
}

func TestModesAlwaysAndNever(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a := s.Founder(sim.Provisioner)
		always, never := a.AddLearner(sim.ProvisionMode("always")), a.AddLearner(sim.ProvisionMode("never"))
		for restarts := range 3 {
			time.Sleep(90 * time.Second)
			s.Now(always.ProvisionedBy(a), a.Counts(provisioned, float64(2+restarts)))
			always.Restart()
			never.Restart()
		}
		time.Sleep(2 * time.Minute)
		s.Now(a.Counts(provisioned, 5), always.TakesWorkFrom(a), sim.Not(never.TakesWorkFrom(a)))
		s.Equal(never.Manifest(), "")
	})
}

func TestPauseSurvivesARestart(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a := s.Founder(sim.Provisioner)
		s.Must(a.Do(api.Pause.With(api.None{})))
		s.Refused(a.Do(api.Pause.With(api.None{})))
		a.Restart()
		b := a.AddLearner()
		s.During(5*time.Minute, func() bool { return b.Manifest() == "" && a.QueueList().Paused })
		s.Now(a.Reports(paused))
		s.Contains(a.QueueEntry(b).Why, "paused")

		s.Must(a.Do(api.Resume.With(api.ResumeRequest{})))
		s.Within(10*time.Second, b.ProvisionedBy(a), a.Clears(paused))
	})
}

func TestPauseShowsWho(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a := s.Founder(sim.Provisioner)
		b := a.AddVoter(sim.Provisioner)
		_, err := a.API().AsAdmin(s.Context(), api.Pause.With(api.None{}))
		s.Must(err)
		a.HandOver(b)
		s.Soon(b.Reports(paused))
		for _, m := range s.Machines {
			s.Contains(fmt.Sprint(m.QueueList().By), a.Name)
		}

		s.Must(b.Do(api.Resume.With(api.ResumeRequest{})))
		s.Soon(b.Clears(paused))
		s.Equal(b.QueueList().By, nil)
		s.Must(b.Do(api.Set.With(api.SetRequest{Name: fleet.SettingRolloutPaused, Value: "true"})))
		s.Soon(b.Reports(paused))
	})
}

func TestQueueIsShownOnOtherMembers(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		deferring := sim.DefaultAnswer(`{"defer":true,"msg":"no slot"}`)
		leader, learner := s.Pair(deferring)
		voter := leader.AddVoter(deferring)
		shows := func(m *sim.Machine, entries int, fromLeader bool) sim.Check {
			return func() bool {
				list, entry := m.QueueList(), m.QueueEntry(learner)
				return len(list.Entries) == entries && list.View.Leads == fromLeader &&
					entry.State == queue.StateDeferred && entry.DueMS != nil
			}
		}
		s.Soon(shows(leader, 3, true), shows(voter, 3, true), shows(learner, 1, false))
		s.Contains(learner.QueueList().Note, leader.Name)
		s.Must(learner.Do(api.ShowQueue.With(api.MachineRef{ID: learner.ID()})))
		s.Refused(learner.Do(api.ShowQueue.With(api.MachineRef{ID: leader.ID()})))
		s.Refused(voter.Do(api.ShowQueue.With(api.MachineRef{ID: "nobody"})))
		audit := sim.Ask(learner, api.GetAudit, api.None{})
		s.Contains(fmt.Sprint(audit.Entries), learner.Name, voter.Name)

		leader.Stop()
		s.Soon(shows(voter, 3, false))
	})
}

func TestRemovedMachineLeavesTheQueue(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Pair(sim.Provisioner)
		b.Stop()
		s.Must(a.Do(api.Reapply.With(api.ApplyRequest{ID: b.ID()})))
		a.Restart()
		queued := func() bool { return a.QueueEntry(b).ID != "" }
		s.Soon(queued)
		s.Must(a.Remove(b))
		s.During(5*time.Minute, sim.Not(queued))
		s.Now(a.Counts("pace_provision_work_queue_entries", 0))
	})
}

func TestClonesAreReportedAndNotProvisioned(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		const cloned = "identity-cloned"
		s.Allow(cloned)
		a, b := s.Pair(sim.Provisioner)
		s.Soon(b.ProvisionedBy(a))
		clone := s.New().SetDisk(b.Image())
		s.Soon(b.Follows(a))
		s.Within(2*time.Minute, clone.Start().Reports(cloned), b.Reports(cloned), a.Reports(cloned))

		s.Must(a.Do(api.Reapply.With(api.ApplyRequest{ID: b.ID()})))
		time.Sleep(2 * time.Minute)
		s.Now(a.Counts(provisioned, 2))
		clone.Stop()
		s.Within(10*time.Minute, a.Clears(cloned), b.Clears(cloned), a.Counts(provisioned, 3))
	})
}

func TestMachineThatGoesDuringItsJobIsOffline(t *testing.T) {
	for name, leave := range map[string]func(*sim.Machine){"stop": (*sim.Machine).Stop, "crash": (*sim.Machine).Crash} {
		for _, stage := range []string{queue.StageInventory, queue.StageCSR, queue.StageHelper} {
			t.Run(name+" at "+stage, func(t *testing.T) {
				sim.Run(t, func(s *sim.Sim) {
					var armed atomic.Bool
					reached, gone := make(chan struct{}), make(chan struct{})
					leader := s.Founder(sim.Provisioner, s.At("provision."+stage+".before", func() {
						if armed.Swap(false) {
							close(reached)
							<-gone
						}
					}))
					learner := leader.AddLearner()
					s.Soon(leader.ProvisionedBy(leader), learner.ProvisionedBy(leader), leader.IsOK)

					armed.Store(true)
					s.Must(leader.Do(api.Reapply.With(api.ApplyRequest{ID: learner.ID()})))
					<-reached
					leave(learner)
					close(gone)
					s.During(time.Minute, leader.IsOK)
					s.Equal(leader.QueueEntry(learner).Why, "it is offline")

					learner.Start()
					s.Soon(inState(leader, learner, queue.StateConfirmed))
				})
			})
		}
	}
}
