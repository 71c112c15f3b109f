package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// gauges has the values of pace_machines.
type gauges struct{ offline, outdated, deferred, failed float64 }

func gaugesOf(h *host) gauges {
	count := func(state string) float64 { return h.Metric(`pace_machines{state="` + state + `"}`) }
	return gauges{count("offline"), count("outdated"), count("deferred"), count("failed")}
}

// wantGauges waits until the leader has these counts, and checks that no other node counts a machine.
func (s *site) wantGauges(want gauges) {
	s.Helper()
	s.until(patience, func() bool { return gaugesOf(s.leader()) == want })
	for _, h := range s.hosts {
		if h != s.leader() && h.Running() {
			s.Equal(gaugesOf(h), gauges{})
		}
	}
}

// helperSays changes the helper's answer, and asks for a new one for h.
func (s *secureSite) helperSays(ca authority, h *host) {
	s.locked(func() { s.ca = ca })
	s.reapply(h)
}

func TestGaugesNeedNoKeyAndNoPush(t *testing.T) {
	sim.Run(t, func(base *sim.Sim) {
		s := &secureSite{site: newEmptySite(base), ca: authority{omits: true}}
		alder := s.boot(s.withHelper)
		time.Sleep(2 * time.Second) // The older fleet wins.
		birch := s.enroll(s.boot())
		s.wantState(planner.UpToDate, alder, birch)
		s.wantGauges(gauges{})

		s.helperSays(authority{down: true}, birch)
		s.wantGauges(gauges{failed: 1})
		s.helperSays(authority{defers: true, omits: true}, birch)
		s.wantGauges(gauges{deferred: 1})
		s.helperSays(authority{omits: true}, birch)
		s.wantGauges(gauges{})

		birch.Stop()
		s.wantGauges(gauges{offline: 1})
		s.reapply(birch)
		s.wantGauges(gauges{offline: 1, outdated: 1})
		birch.Start()
		s.wantGauges(gauges{})
	})
}

func TestGaugesFollowAPush(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		birch, cedar := s.hosts[1], s.hosts[2]
		s.rollOut(v1)
		s.wantGauges(gauges{})

		cedar.Stop()
		s.wantGauges(gauges{offline: 1})
		s.locked(func() { birch.job = "a backup runs" })
		s.push(change{name: "nginx", ready: whenIdle, apply: failsIf(func(h *host) bool { return h == birch })})
		s.wantGauges(gauges{offline: 1, outdated: 1, deferred: 1})

		s.locked(func() { birch.job = "" })
		s.wantGauges(gauges{offline: 1, outdated: 1, failed: 1})
	})
}

func TestGaugesCountTheHelpersTroubleBehindAnotherState(t *testing.T) {
	for name, c := range map[string]struct {
		ca   authority
		want gauges
	}{
		"failure":  {authority{down: true}, gauges{failed: 1}},
		"deferral": {authority{defers: true, omits: true}, gauges{deferred: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			runSecure(t, 1, 1, func(s *secureSite) {
				birch := s.hosts[1]
				s.rollOut(v1)
				s.helperSays(c.ca, birch)
				s.wantGauges(c.want)

				s.do(api.Hold, birch)
				s.wantState(planner.Held, birch)
				s.Equal(gaugesOf(s.leader()), c.want)
			})
		})
	}
}
