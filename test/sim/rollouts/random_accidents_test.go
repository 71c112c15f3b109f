package rollouts

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/planner"
)

// This file has the rare events of a scenario that could make a machine look up to date, although it is not.

// labelBeforeTheKey gives some hosts a label while the fleet has no signing key, so nobody signs it.
func (s *scenario) labelBeforeTheKey() {
	for _, h := range s.hosts {
		s.Must(trust.Locate(h.Dir).Distrust(s.Context(), s.key.Public.Fingerprint()))
	}
	s.unsigned = s.someMembers(s.hosts)
	s.note("a label before the first key, for", s.unsigned)
	s.wantExit(s.pacectl(slices.Concat([]string{"label", "--yes"}, s.unsigned, []string{"site=oslo"})...), 0)
	for _, h := range s.hosts {
		s.trust(h)
	}
}

// pushFirst gives all hosts a bundle. If labels are unsigned, that push must fail, and the operator then signs them.
func (s *scenario) pushFirst() {
	base := change{name: "base", check: noDrift}
	base.list = []entry{{to: motd, text: "Hello"}, {to: shopEnv, text: envTemplate}}
	if s.unsigned != nil {
		push := s.pushWith(base, nil, 0)
		s.until(patience, push.hasExited)
		s.Equal(push.status == 0, false)
		s.until(patience, s.setLabel("site", "oslo", s.unsigned...).hasExited)
	}
	s.wantExit(s.pushWith(base, nil, 0), 0)
}

// clockError returns an error of the workstation's clock that the leader tolerates.
func (s *scenario) clockError() time.Duration {
	return oneOf[time.Duration](s, 0, 0, 55, -55) * time.Second
}

// runRandom runs a command on all hosts. It must not store labels on a host with a bundle, because they may be stopped.
// Only a label that takes a host away from the limited key counts at once.
func (s *scenario) runRandom() {
	labels, before := map[*host]map[string]string{}, s.view
	for _, h := range s.hosts {
		if m, _ := before.Member(h.ID()); h.rootState().Good.Attempt != 0 && !m.Deployment.State.Open() {
			labels[h] = s.storedLabels(h)
		}
	}

	s.note("run a command")
	c := s.startCommand(oneOf(s, s.voters...), cli.Env{}, "run", "--all", "--key="+s.key.File, "--", "true")
	c.onExit = func() {
		s.observe()
		s.note("the command exits with", c.status, c.stderr.String())
		if c.status == 0 {
			s.compared["commands"]++
		}
		for h, old := range labels {
			was, _ := before.Member(h.ID())
			m, _ := s.view.Member(h.ID())
			now := s.storedLabels(h)
			leftStaging := s.ci != nil && old["env"] == "staging" && now["env"] != "staging"
			isIdle := s.hasEntry(h) && m.Key == was.Key && m.Deployment.Attempt == was.Deployment.Attempt
			if isIdle && !leftStaging && !maps.Equal(now, old) {
				s.Fatalf("without an attempt, the labels on %s have changed from %v to %v", h.Name, old, now)
			}
		}
	}
}

// runDuringStop runs a command while a bad label is stopped for most hosts.
func (s *scenario) runDuringStop() {
	value := s.name("rack")
	s.makeBad("rack="+value, anyRole)
	s.setLabel("rack", value, s.someMembers(s.hosts)...)
	s.wait(15 * time.Second)
	s.runRandom()
}

// holdRandom holds a host for a while, as an operator does.
func (s *scenario) holdRandom() {
	id := oneOf(s, s.hosts[len(s.voters):]...).ID()
	s.note("hold", id)
	if s.leader().Running() {
		_ = s.leader().Do(api.Hold.With(api.HoldRequest{ID: id})) // It may take effect although it fails.
	}
	s.releaseAt = time.Now().Add(oneOf[time.Duration](s, 10, 45) * time.Second)
}

// endHolds releases all held hosts when that is due. A restore may bring a hold back.
func (s *scenario) endHolds() {
	leader := s.leader()
	if s.releaseAt.IsZero() || time.Now().Before(s.releaseAt) || !leader.Running() || !leader.Leads() {
		return
	}
	for m := range leader.View().ReadMembers() {
		if m.Deployment.Hold.On {
			_ = leader.Do(api.Release.With(api.HoldRequest{ID: m.ID})) // The next tick sees whether it has worked.
			return
		}
	}
}

// revertOnReadOnlyDisk lets a learner fail its check and revert, unseen by the leader. It then boots, and has lost all
// that it wrote to its state's disk meanwhile. Nothing happens unless a learner soon soaks.
func (s *scenario) revertOnReadOnlyDisk() {
	soaks := func(h *host) bool {
		_, faulty := s.faults[h]
		status := s.attempts[h]
		return !faulty && h.Running() && status.Phase == messages.Confirming && status.Current != 0 && !status.Repair &&
			!status.Rebooted && !slices.Contains(s.voters, h) && !h.rootState().RebootDue
	}
	for began := time.Now(); !slices.ContainsFunc(s.hosts, soaks); s.wait(time.Second) {
		if time.Since(began) > time.Minute {
			return
		}
	}

	h := s.hosts[slices.IndexFunc(s.hosts, soaks)]
	s.note("the disk of", h.Name, "turns read-only")
	saved := filepath.Join(s.TempDir(), "bundle")
	s.Must(copyTree(h.Path("bundle"), saved))
	s.TCP.Freeze(h.Addr, true)
	s.faults[h] = fault{until: time.Now().Add(time.Hour), end: func() { s.TCP.Freeze(h.Addr, false) }}
	s.locked(func() { h.drifted = true })
	s.until(2*patience, func() bool { return !s.attempts[h].Phase.Running() })

	s.switchOff(h)
	if s.attempts[h].Phase == messages.Failed {
		s.Must(os.RemoveAll(h.Path("bundle")))
		s.Must(copyTree(saved, h.Path("bundle")))
		delete(s.filesChecked, h)
		s.compared["lost reverts"]++
	}
	h.powerOn()
}

// pushToReadOnlyDisk is revertOnReadOnlyDisk during a push without other trouble.
func (s *scenario) pushToReadOnlyDisk() {
	c := s.goodChange()
	c.reboots = false
	s.pushWith(c, nil, 0)
	s.revertOnReadOnlyDisk()
	s.settle()
}

// copyTree copies a folder with the modes of its files.
func copyTree(from, to string) error {
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		return err
	}
	return fs.WalkDir(os.DirFS(from), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := os.Stat(filepath.Join(from, path))
		if err != nil {
			return err
		}
		return os.Chmod(filepath.Join(to, path), info.Mode().Perm())
	})
}

// replaceLearner names a learner in a secret, loses that learner, and replaces it with a new host.
// The secret also names a voter, because the status warns of any secret that selects no machine.
func (s *scenario) replaceLearner() {
	old := oneOf(s, s.hosts[len(s.voters):]...)
	s.setSecret("license", s.name("value"), fleet.Selector{old.ID(), s.voters[0].ID()})
	s.settle()
	s.note("replace", old.Name)
	s.switchOff(old)
	s.hosts = slices.DeleteFunc(s.hosts, func(h *host) bool { return h == old })
	s.sleep(2 * time.Minute)

	s.invite()
	fresh := s.hosts[len(s.hosts)-1]
	s.until(patience, func() bool { return s.view.IsMember(fresh.ID(), fresh.Key()) })
	s.wait(oneOf[time.Duration](s, 2, 20) * time.Second)
	s.expectMovedRow(old, fresh)
	replace := s.pacectl("replace", old.ID(), fresh.ID(), "--yes", "--key="+s.key.File)
	s.until(patience, replace.hasExited)
	s.Now(func() bool { return !s.view.IsMember(old.ID(), old.Key()) })
	s.formerIDs[fresh] = old.ID()
	s.settle()

	s.setSecret("license", s.name("value"), fleet.Selector{fresh.ID()})
	s.settle()
}

// loseNewerSecret sets a secret with a fast clock, loses that change with the voters, and sets it with a slow clock.
// The second value then has the lower serial.
func (s *scenario) loseNewerSecret() {
	s.backUp()
	if s.recoveries.backup == nil {
		return
	}

	const skew = 58 * time.Second
	lost := s.name("value")
	hasIt := func(h *host) bool { return s.storedInputs(h).secrets[secretInTemplates] == lost }
	set := s.setSecretAt(skew, secretInTemplates, lost, nil)
	s.until(patience, func() bool { return set.hasExited() || slices.ContainsFunc(s.hosts, hasIt) })
	s.loseVotersBut(s.recoveries.backupOf, false)
	s.until(2*patience, func() bool { return s.leader().Running() && s.leader().Resume() == nil })
	// Each host may reboot for it, one after the other.
	s.until(3*patience, s.setSecretAt(-skew, secretInTemplates, s.name("value"), nil).hasExited)
	s.settle()
}

// setRefusedSecret sets a secret again if a blocked host asks for that. It returns nil if none does.
func (s *scenario) setRefusedSecret(status api.FleetStatus) *command {
	for _, secret := range s.view.Secrets() {
		asks := func(m api.MemberStatus) bool {
			advises := strings.Contains(m.ConfigurationError, "secret set "+secret.Name)
			return advises && m.Configuration == planner.Blocked
		}
		if slices.ContainsFunc(status.Members, asks) {
			s.note("a person sets the refused secret", secret.Name, "again")
			return s.setSecret(secret.Name, s.name("value"), nil)
		}
	}
	return nil
}
