package rollouts

import (
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api/conditions"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/machine/config"
	"pace-node/internal/membership/invite"
	"pace-node/internal/planner"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// wholeWithin is the promise for a re-imaged machine.
const wholeWithin = 15 * time.Second

// poolSite is a voter, and the pool role=render.
type poolSite struct {
	*inventorySite
	invite  *invite.Invite
	renders []*host
}

func runWithPool(t *testing.T, size int, f func(*poolSite)) {
	runWithInventory(t, 1, 0, func(base *inventorySite) {
		s := &poolSite{inventorySite: base, invite: base.leader().PoolInvite("render")}
		for range size {
			h := s.boot(sim.Joining(s.invite))
			s.acceptInvite(h)
			s.Soon(h.Follows(s.leader().Machine))
			s.renders = append(s.renders, h)
		}
		s.wait(time.Minute)
		f(s)
	})
}

// acceptInvite records what "pacectl join" does.
func (s *poolSite) acceptInvite(h *host) {
	s.Must(trust.Locate(h.Dir).ExpectLabels(s.leader().FleetID(), s.invite.Labels))
	if s.key.File != "" {
		s.trust(h)
	}
}

// reimage gives hosts empty disks, and returns once the fleet has their new keys.
func (s *poolSite) reimage(hosts ...*host) {
	s.Helper()
	for _, h := range hosts {
		if h.Running() {
			h.Crash()
		}
		s.Must(os.RemoveAll(h.root))
		s.Must(os.Mkdir(h.root, 0o700))
		s.locked(func() { h.has, h.flushed, h.applyTime = change{}, change{}, 0 })
		h.Reimage()
		s.acceptInvite(h)
	}
	for _, h := range hosts {
		s.Within(wholeWithin, func() bool { return s.leader().View().IsMember(h.ID(), h.Key()) })
	}
}

// wantWhole re-images h. Until isWhole, which must be soon, h is not up to date.
func (s *poolSite) wantWhole(h *host, isWhole func() bool) {
	s.Helper()
	began := time.Now()
	s.reimage(h)
	for s.status(h).Configuration != planner.UpToDate && time.Since(began) < wholeWithin {
		time.Sleep(20 * time.Millisecond)
	}
	s.Equal(s.status(h).Configuration, planner.UpToDate)
	s.Now(isWhole)
	s.wantOK()
}

func TestReimagedMachineGetsAllThatItHad(t *testing.T) {
	runWithPool(t, 2, func(s *poolSite) {
		h := s.renders[0]
		s.giveRowHelper(s.leader(), 30*24*time.Hour)
		s.deliver(0, "name,n m01,1 m02,2")
		s.label(s.key, 0, h.Name, "rack=7")
		var password string
		app := shop("app")
		app.apply = func(on *host) error {
			if on == h {
				password = on.password()
			}
			return nil
		}
		s.rollOut(app)
		s.wantExit(s.startSecret(first, "--to="+h.ID()), 0)
		s.typeOn(h, 0, "hold", "--for=1d")
		s.wantState(planner.Held, h)

		for range 2 {
			old := s.stored(h)
			s.locked(func() { password, s.runs = "", nil })
			s.wantWhole(h, func() bool { return h.installed() == "app" })
			s.Equal(h.values(), "got=1")
			s.Equal(s.stored(h).Equal(old), false)
			s.Equal(h.read(shopConf), "app")
			s.Equal(s.seenBy(h, "PACE_LABEL_rack"), []string{"7"})
			s.locked(func() { s.Equal(password, first) })
		}

		s.wantExit(s.pacectl("hold", h.Name), 0)
		s.reimage(h)
		s.wait(time.Minute)
		s.wantState(planner.Held, h)
		s.Equal(h.installed(), "")
		s.wantExit(s.pacectl("release", h.Name), 0)
		s.wantInstalled("app", h)
	})
}

func TestReimagedMachineNeedsNoSigningKey(t *testing.T) {
	runWithPool(t, 1, func(s *poolSite) {
		h := s.renders[0]
		s.dropKey()
		s.wantExit(s.pacectl("label", "--yes", h.Name, "rack=7"), 0)
		s.deliver(0, "name,n m01,1")
		s.wantWhole(h, func() bool { return h.values() == "n=1" })

		s.giveRowHelper(s.leader(), 30*24*time.Hour)
		s.wantExit(s.pacectl("apply", "--all"), 0)
		old := s.stored(h)
		s.wantWhole(h, func() bool { return h.values() == "got=1" && !s.stored(h).Equal(old) })
		s.Equal(s.status(h).Labels["rack"], "7")
	})
}

// A removed key may be a thief's, so a new disk takes no label from it.
func TestLabelOfARemovedKeyNeedsOneNewSignature(t *testing.T) {
	runWithPool(t, 1, func(s *poolSite) {
		h, bob := s.renders[0], bundletest.NewKey(t)
		s.rollOut(v1)
		chain := s.nextSigners(nil, s.key, bob, false)
		s.Must(s.publish(chain))
		s.wait(time.Minute)
		s.label(bob, 0, h.Name, "rack=7")
		s.Must(s.publish(s.nextSigners(chain, s.key, bob, true)))
		s.wait(time.Minute)

		s.reimage(h)
		s.wait(wholeWithin)
		s.Equal(h.installed(), "")
		s.Contains(s.wantExit(s.pacectl("status"), 0), "label --all --sign")

		s.label(s.key, 0, "--all", "--sign")
		s.wantInstalled("v1", h)
		s.wantWhole(h, func() bool { return h.installed() == "v1" })
	})
}

func TestWaitingCommandNeedsTheNewDisksResult(t *testing.T) {
	for name, start := range map[string]func(*poolSite) *command{
		"push":  func(s *poolSite) *command { return s.startPush(v2) },
		"apply": func(s *poolSite) *command { return s.pacectl("apply", "role=render") },
	} {
		for when, delay := range map[string]time.Duration{"applying": 0, "done": 40 * time.Second} {
			t.Run(name+" "+when, func(t *testing.T) {
				runWithPool(t, 3, func(s *poolSite) {
					s.rollOut(v1)
					s.locked(func() { s.runs = nil })
					h, last := s.renders[1], s.renders[2]
					h.slowDown(30 * time.Second)
					last.slowDown(2 * time.Minute)
					waiting := start(s)
					s.until(patience, func() bool { return len(s.seenBy(h, "PACE_LABEL_role")) > 0 })
					s.wait(delay)

					s.reimage(h)
					h.slowDown(5 * time.Minute)
					s.wantExit(waiting, 0)
					s.Equal(s.status(h).Configuration, planner.UpToDate)
				})
			})
		}
	}
}

func TestRunNeverReachesTheNextDisk(t *testing.T) {
	runWithPool(t, 1, func(s *poolSite) {
		h := s.renders[0]
		s.Cut(sim.Around(h.Machine))
		waiting := s.pacectl("run", h.Name, "--key="+s.key.File, "--", "wipe")
		s.wait(5 * time.Second)
		h.Crash()
		s.Heal()
		s.reimage(h)
		s.wantExit(waiting, config.ExitFailed)
		s.Equal(len(h.commands), 0)

		s.wantExit(s.pacectl("run", h.Name, "--key="+s.key.File, "--", "true"), 0)
	})
}

func TestRemovedNameReturnsAsANewMachine(t *testing.T) {
	runWithPool(t, 3, func(s *poolSite) {
		h := s.renders[0]
		needsRack := failsIf(func(h *host) bool {
			labels := h.variables("PACE_LABEL_")
			return labels["role"] == "render" && labels["rack"] == ""
		})
		s.giveRowHelper(s.leader(), 0)
		s.label(s.key, 0, "role=render", "rack=7")
		s.rollOut(change{name: "v1", apply: needsRack})

		h.Crash()
		s.wantExit(s.pacectl("remove", "--yes", h.Name), 0)
		s.reimage(h)
		s.wantState(planner.Failed, h)
		s.Equal(s.status(h).Labels, map[string]string{"role": "render"})
		s.Equal(h.values(), "got=")

		for _, name := range []string{"v2", "v3"} {
			s.push(change{name: name, apply: needsRack})
			s.wantInstalled(name, s.renders[1:]...)
			s.reimage(h)
			s.wantState(planner.Failed, h)
			s.wantWhole(s.renders[1], func() bool { return s.renders[1].installed() == name })
		}
	})
}

func TestNewDisksEndTheStopOfTheOldOnes(t *testing.T) {
	for name, spoil := range map[string]func(s *poolSite, h *host, broken map[*host]bool){
		"failed":   func(_ *poolSite, h *host, broken map[*host]bool) { broken[h] = true },
		"applying": func(_ *poolSite, h *host, _ map[*host]bool) { h.applyTime = time.Hour },
	} {
		t.Run(name, func(t *testing.T) {
			runWithPool(t, 4, func(s *poolSite) {
				s.rollOut(v1)
				broken, victims := map[*host]bool{}, s.renders[1:3]
				for _, h := range victims {
					s.locked(func() { spoil(s, h, broken) })
				}
				s.policy = fleet.Policy{MaxFailures: 1}
				s.push(change{name: "v2", apply: failsIf(func(h *host) bool { return broken[h] })})
				s.wait(30 * time.Second)
				victims = slices.DeleteFunc(slices.Clone(victims), func(h *host) bool {
					return !slices.ContainsFunc(s.runsOf("v2"), func(r scriptRun) bool { return r.host == h })
				})

				s.locked(func() { clear(broken) })
				s.renders[2].slowDown(0)
				s.reimage(victims...)
				s.wantInstalled("v2", s.hosts...)
				s.Equal(len(s.leader().View().Rollout().Failures), 0)
			})
		})
	}
}

func TestReimagingEndsNoStopByItself(t *testing.T) {
	for name, good := range map[string]int{"canary": 0, "limit": 1} {
		t.Run(name, func(t *testing.T) {
			runWithPool(t, 4, func(s *poolSite) {
				s.rollOut(v1)
				s.policy = fleet.Policy{MaxFailures: 1}
				s.push(change{name: "bad", apply: failsOn(s.renders[good:]...)}, "role=render")
				s.wantProgress(planner.Stopped)
				s.wait(time.Minute)

				s.reimage(s.renders[good])
				s.wait(2 * time.Minute)
				s.wantProgress(planner.Stopped)
				s.Equal(s.renders[3].installed(), "v1")
				s.Equal(len(s.seenBy(s.renders[3], "PACE_LABEL_role")), 1)
			})
		})
	}
}

// The first push carries the secret, so the canary's failure stops the secret too.
func TestFixReachesThePoolAfterItsFailedCanaryWasReimaged(t *testing.T) {
	runWithPool(t, 2, func(s *poolSite) {
		s.wantExit(s.startSecret(first, "--to=role=render"), 0)
		s.push(change{name: "bad", apply: failsOn(s.renders...)}, "role=render")
		s.wantProgress(planner.Stopped)
		runs := s.runsOf("bad")

		s.reimage(runs[0].host)
		s.wait(time.Minute)
		s.Equal(len(s.runsOf("bad")), len(runs))
		s.Equal(s.leader().Fleet().Rollout.Remedy, "pacectl push FOLDER --only=role=render")

		s.push(change{name: "fix"}, "role=render")
		s.wantInstalled("fix", s.renders...)
	})
}

func TestReplacedDiskDeletesItsSecretsWhenItReturns(t *testing.T) {
	runWithPool(t, 1, func(s *poolSite) {
		s.Allow(conditions.OwnKeyRevoked.ID, conditions.InviteFailed.ID)
		old := s.renders[0]
		s.giveRowHelper(s.leader(), 30*24*time.Hour)
		s.rollOut(v1)
		s.wantExit(s.startSecret(first, "--to=role=render"), 0)
		old.Stop()

		next := s.boot(sim.Joining(s.invite), sim.Named(old.Name))
		s.acceptInvite(next)
		s.Soon(func() bool { return next.installed() == "v1" })
		s.Contains(s.wantExit(s.pacectl("log"), 0), "got a new key", "old certificate expires")

		s.Equal(len(old.holders(first)) > 0, true)
		old.Start()
		s.Soon(func() bool { return len(old.holders(first)) == 0 })
	})
}

func TestInventoryFailsWhileANewDiskFailsWithItsRow(t *testing.T) {
	runWithPool(t, 2, func(s *poolSite) {
		h := s.renders[0]
		s.deliver(0, "name,n m01,1 m02,2")
		var isBroken atomic.Bool
		s.rollOut(change{name: "v1", apply: failsIf(func(on *host) bool { return on == h && isBroken.Load() })})

		isBroken.Store(true)
		s.reimage(h)
		s.wantState(planner.Failed, h)
		s.deliver(config.ExitFailed, "name,n m01,1 m02,3")

		isBroken.Store(false)
		s.wantWhole(h, func() bool { return h.installed() == "v1" })
		s.deliver(0, "name,n m01,1 m02,3")
	})
}
