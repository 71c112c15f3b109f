package provisioning

import (
	"os"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/test/sim"
)

func TestNextLeaderFinishesTheQueue_Race(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		var armed atomic.Bool
		resumed := make(chan struct{})
		a := s.New()
		a.Start(sim.Provisioner, s.At("provision.confirm.before", func() {
			if armed.Load() {
				<-resumed // Resuming takes two commits, and the cut must not fail the second.
			}
			if armed.Swap(false) {
				s.TCP.Partition(sim.Around(a))
			}
		}))
		s.Must(a.Do(api.Pause.With(api.None{})))
		b, c := a.AddVoter(sim.Provisioner), a.AddVoter(sim.Provisioner)
		for range 4 {
			a.AddLearner()
		}
		armed.Store(true)
		s.Must(a.Do(api.Resume.With(api.ResumeRequest{})))
		close(resumed)
		s.Soon(sim.Not(armed.Load))

		leader := s.Leader(b, c)
		for _, m := range s.Machines[1:] {
			s.Within(40*time.Second, m.LedBy(leader))
			s.Within(20*time.Second, m.ProvisionedBy(leader)) // The helper was on a, so a spare copy must stand in.
		}
	})
}

func TestNextLeaderKeepsAnOperatorsRequest_Race(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, _ := s.ThreeVoters(sim.Provisioner)
		learner := a.AddLearner()
		s.Soon(learner.ProvisionedBy(a))
		learner.Stop()
		before := b.Metric(provisioned)
		s.Must(a.Do(api.Reapply.With(api.ApplyRequest{ID: learner.ID()})))
		a.HandOver(b)
		learner.Start()
		s.Within(2*time.Minute, b.Counts(provisioned, before+1))
	})
}

func TestMachineThatStartsWithoutALeaderIsProvisionedLater(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a := s.Founder(sim.Provisioner)
		b, learner := a.AddVoter(sim.Provisioner), a.AddLearner(sim.ProvisionMode("always"))
		s.Soon(learner.ProvisionedBy(a))
		b.Stop()
		time.Sleep(10 * time.Second)
		learner.Restart()
		s.During(30*time.Second, func() bool { return learner.Query().Wants })
		s.Soon(learner.ProvisionedBy(s.Leader(a, b.Start())))
	})
}

func TestMissingAnswerFileIsReportedUntilItReturns(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		const answer = `{"configuration":{"a":"b"}}`
		file := s.TempFile(answer)
		a, _ := s.Pair(sim.DefaultAnswer(file))
		s.Must(os.Remove(file))
		s.Within(2*time.Minute, sim.Not(a.Healthy))
		b := a.AddLearner()
		time.Sleep(time.Minute)

		s.WriteFile(file, answer)
		s.Within(2*time.Minute, b.ProvisionedBy(a), a.Healthy)
	})
}

func TestOnlyTheLeaderGivesWork(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, learner := s.Pair()
		b := a.AddVoter()
		s.Soon(learner.TakesWorkFrom(a), sim.Not(learner.TakesWorkFrom(b)), sim.Not(b.TakesWorkFrom(learner)))

		s.Cut(sim.Around(learner))
		a.HandOver(b)
		time.Sleep(3 * time.Minute)
		s.Heal()
		s.Soon(learner.TakesWorkFrom(b), sim.Not(learner.TakesWorkFrom(a)))

		s.Cut(sim.Around(a))
		s.Soon(sim.Not(a.TakesWorkFrom(b)))
	})
}
