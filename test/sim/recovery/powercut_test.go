package recovery

import (
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/machine/config"
	"pace-node/internal/node"
	"pace-node/test/sim"
)

// A voter loses power while it follows a mistaken confirmation, and again while the operator undoes that.
func TestAPowerCutWhileFollowingLosesNoSecret(t *testing.T) {
	for _, steps := range [][2]string{
		{"node.move.record.before", "node.move.record.after"},
		{"node.move.closed.after", "node.recover.built.after"},
		{"node.move.archived.after", "node.recover.place.before"},
	} {
		sim.Sub(t, steps[0], func(s *sim.Sim) {
			x := newShops(s)
			old := x.voter
			kiosk := x.addKiosk(old)
			wrong := x.restoreAt(sim.Addr(150), old.Backup())
			x.setSecret(old, "password")

			var step atomic.Pointer[string]
			var disk atomic.Pointer[sim.Disk]
			old.Restart(func(c *node.Config) {
				c.Failpoint = func(name string) {
					if wanted := step.Load(); wanted != nil && *wanted == name {
						step.Store(nil)
						disk.Store(new(old.Disk()))
					}
				}
			})
			confirmAndCut := func(voter *sim.Machine, at string) {
				step.Store(&at)
				s.Must(voter.Confirm(x.ops))
				s.Within(searchTime, func() bool { return disk.Load() != nil })
				old.Crash()
				old.SetDisk(*disk.Swap(nil)).Start()
				s.Within(searchTime, kiosk.Follows(voter))
			}

			confirmAndCut(wrong, steps[0])
			s.Soon(old.Reports("former-voter"))
			time.Sleep(time.Minute)
			confirmAndCut(old, steps[1])
			s.Equal(secretsOf(old), []string{"password"})
		})
	}
}

func TestAFullDiskWhileFollowingLosesNoSecret(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		old := x.voter
		wrong := x.addLearner(old)
		x.recoverAlone(wrong)
		x.setSecret(old, "password")

		old.BreakDisk(sim.DiskFull)
		s.Contains(x.mustConfirm(config.ExitFailed, wrong, "--force"), old.Name)
		old.FixDisk()
		s.Within(searchTime, old.Follows(wrong))

		old.BreakDisk(sim.DiskFull)
		x.mustConfirm(config.ExitRefused, old, "--force")
		old.FixDisk()
		x.mustConfirm(config.ExitOK, old, "--force")
		s.Equal(secretsOf(old), []string{"password"})
	})
}
