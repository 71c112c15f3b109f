package rollouts

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/rollout/bundles"
	"pace-node/internal/schedule/plan"
	"pace-node/test/sim"
)

func (h *host) pathOf(file []byte) string {
	return h.Path(statedir.RolloutDir + "/" + bundles.Identify(file).Digest)
}

// damage flips a bit in h's copy of a bundle. Like a failing disk, it leaves the file's size and time unchanged.
func (h *host) damage(file []byte) {
	info, err := os.Stat(h.pathOf(file))
	h.site.Must(err)

	damaged := bytes.Clone(file)
	damaged[len(damaged)-20] ^= 1
	h.site.Must(os.WriteFile(h.pathOf(file), damaged, 0o600))
	h.site.Must(os.Chtimes(h.pathOf(file), info.ModTime(), info.ModTime()))
}

func (h *host) holds(file []byte) sim.Check {
	return func() bool {
		stored, _ := os.ReadFile(h.pathOf(file))
		return bytes.Equal(stored, file)
	}
}

func (s *site) rollOutFile(c change) []byte {
	file := s.push(c)
	s.wantProgress(plan.Done)
	s.wantState(plan.UpToDate, s.hosts...)
	return file
}

func TestDamagedBundleIsFetchedAgainBeforeApply(t *testing.T) {
	run(t, 2, 1, func(s *site) {
		file := s.rollOutFile(v1)
		for i, h := range s.hosts {
			h.damage(file)
			s.reapply(h)
			s.wantRuns("v1", len(s.hosts)+i+1)
			s.wantState(plan.UpToDate, h)
			s.Now(h.holds(file))
		}
	})
}

func TestVoterReplacesADamagedBundleThatAMachineAsksFor(t *testing.T) {
	run(t, 2, 0, func(s *site) {
		leader, voter := s.hosts[0], s.hosts[1]
		file := s.rollOutFile(v1)
		leader.damage(file)
		s.wait(time.Minute)

		request := sim.JSON(map[string]any{"bundle": bundles.Identify(file)})
		_, err := leader.API().Bundles.ServePart(request)
		s.Refused(err)
		s.Soon(leader.holds(file))

		// A voter that starts does not wait for a request.
		voter.damage(file)
		voter.Restart()
		s.until(patience, voter.holds(file))
	})
}

func TestRollbackReplacesADamagedBundle(t *testing.T) {
	run(t, 2, 0, func(s *site) {
		file := s.rollOutFile(v1)
		s.rollOut(v2)
		s.leader().damage(file)

		s.Must(s.rollBack(1, 1))
		s.wantRuns("v1", 2*len(s.hosts))
	})
}

func TestBackupNeverHoldsADamagedBundle(t *testing.T) {
	run(t, 2, 0, func(s *site) {
		leader := s.leader()
		file := s.rollOutFile(v1)
		addFile := func() error {
			return new(statedir.Backup).AddFile(leader.Dir, statedir.RolloutDir, bundles.Identify(file).Digest)
		}

		leader.damage(file)
		s.Equal(errors.Is(addFile(), fs.ErrNotExist), true)
		sim.Ask(leader.Machine, api.GetBackupPart, api.BackupRequest{})
		s.Must(addFile())
	})
}

func TestPushFixesABundleWithoutAGoodCopy(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		s.leader().damage(s.rollOutFile(v1))
		late := s.add()
		s.until(patience, func() bool { return strings.Contains(s.status(late).ConfigurationError, "pacectl push") })
		s.wantState(plan.Blocked, late)

		s.wantExit(s.startPush(v1), 0)
		s.wantState(plan.UpToDate, s.hosts...)
	})
}
