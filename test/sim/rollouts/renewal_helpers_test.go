package rollouts

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/machine/config"
	"pace-node/internal/node"
	"pace-node/test/sim"
)

func TestEveryLeaderWithTheHelperKeepsTheCertificates(t *testing.T) {
	runSecure(t, 3, 1, func(s *secureSite) {
		s.rollOut(s.web)
		s.restart(s.leader(), s.withHelper)
		s.omits(s.wantExit(s.pacectl("apply", "--all"), 0), "removed")
		s.keepServing(lifetime, s.hosts...)
	})
}

func TestStatusWarnsOfCertificatesAfterTheLastHelperIsRemoved(t *testing.T) {
	runSecure(t, 3, 1, func(s *secureSite) {
		voters, learner := s.hosts[:3], s.hosts[3]
		for _, voter := range voters {
			s.restart(voter)
		}
		s.until(time.Minute, s.leader().Reports("provisioning-paused"))
		s.wantVerdict(learner, api.Warning, "provisioning-paused")

		advice := s.wantExit(s.pacectl("apply", learner.Name, "--dry-run"), config.ExitRefused)
		s.Contains(advice, s.leader().Name, "--provision-helper=")
	})
}

func TestPromoteSuggestsASpareCopyOfTheHelper(t *testing.T) {
	runSecure(t, 1, 2, func(s *secureSite) {
		promoted := s.hosts[1:]
		s.Contains(s.wantExit(s.pacectl("promote", promoted[0].Name, promoted[1].Name), 0), "--provision-helper=")
		s.wantOK()

		s.restart(promoted[0], s.withHelper)
		s.wantOK()
		s.omits(s.wantExit(s.pacectl("promote", promoted[0].Name), 0), "--provision-helper=")
	})
}

func TestStatusWarnsOfAVoterWithAnotherAnswer(t *testing.T) {
	file := filepath.Join(t.TempDir(), "answer")
	sim.Run(t, func(s *sim.Sim) {
		answer := func(value string) {
			s.Must(os.WriteFile(file, []byte(`{"configuration": {"a": "`+value+`"}}`), 0o600))
		}
		answer("b")
		leader := s.Founder(sim.Provisioner)
		leader.AddVoter(sim.Provisioner)
		edited, learner := leader.AddVoter(sim.DefaultAnswer(file)), leader.AddLearner()
		warns := learner.HasProblem("helpers-differ", edited.Name)
		s.Now(sim.Not(warns))

		answer("c")
		s.Within(70*time.Second, warns)
		edited.Stop()
		s.Within(70*time.Second, sim.Not(warns))
		edited.Start(sim.DefaultAnswer(file))
		s.Soon(warns)
		answer("b")
		s.Within(70*time.Second, sim.Not(warns))
	})
}

func TestBrokenHelperCausesOneWarning(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		founder := s.Founder(sim.Provisioner)
		leader, third := founder.AddVoter(), founder.AddVoter()
		founder.HandOver(leader)
		founder.Restart(sim.Helper("missing-program"))
		for _, voter := range []*sim.Machine{founder, leader, third} {
			s.Soon(voter.HasProblem("provisioning-paused", "--provision-helper="))
			s.Now(sim.Not(voter.HasProblem("provisioning-helper-missing")))
		}

		s.Must(leader.Do(api.Set.With(api.SetRequest{Name: "rollout.paused", Value: "true"})))
		s.Soon(leader.HasProblem("provisioning-paused", "resume"), leader.HasProblem("provisioning-helper-missing"))
	})
}

func TestApplyNamesTheMachinesThatLoseTheirCertificate(t *testing.T) {
	runSecure(t, 1, 1, func(s *secureSite) {
		birch := s.hosts[1]
		s.locked(func() { s.ca.removes = true })
		s.Contains(s.wantExit(s.pacectl("apply", birch.Name), 0), "removed the certificate of "+birch.Name)
		s.Now(func() bool { return s.stored(birch) == nil })
		s.omits(s.wantExit(s.pacectl("apply", birch.Name), 0), "removed")

		s.locked(func() { s.ca.removes = false })
		s.wait(2 * lifetime)
		s.Equal(s.verdict().Level, api.OK) // A machine without a certificate needs no renewal.
	})
}

func TestDenyPatternsApplyToTheHelpersCertificate(t *testing.T) {
	runSecure(t, 1, 1, func(s *secureSite) {
		alder, birch := s.hosts[0], s.hosts[1]
		before := s.stored(birch)
		s.restart(alder, s.withHelper, func(c *node.Config) { c.Settings.Provision.Deny = []string{birch.Name + ".*"} })

		s.wantExit(s.pacectl("apply", alder.Name), 0) // control
		s.Contains(s.wantExit(s.pacectl("apply", birch.Name), 1), "--provision-deny")
		s.Equal(s.stored(birch).SerialNumber, before.SerialNumber)
	})
}
