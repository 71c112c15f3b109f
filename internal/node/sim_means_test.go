package node

import (
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/wire"
)

// TestSimAnotherLeaderFinishesSoon: machines that the leader of before had configured, and that were not confirmed, are taken
// up by the next one within seconds of following it, and not by a round that comes by.
func TestSimAnotherLeaderFinishesSoon(t *testing.T) {
	simulate(t, 474, func(t *testing.T, s *sim) {
		var armed atomic.Bool
		a := s.voters(3, provisioning, func(c *Config) {
			c.Point = func(name string) {
				if name == "provision.confirm.before" && armed.CompareAndSwap(true, false) {
					s.cut(between(0)) // what it says from here on nobody hears
				}
			}
		})
		s.want(10*time.Second, "the voters are provisioned", func() bool {
			return provisioned(a, a) && provisioned(s.nodes[1], a) && provisioned(s.nodes[2], a)
		})
		_, err := a.Queue(t.Context(), local, wire.QueueRequest{Op: "pause"})
		s.must(err)
		for i := 3; i < 11; i++ {
			s.joined(a, s.boot(i))
		}
		time.Sleep(2 * time.Minute)
		armed.Store(true)
		_, err = a.Queue(t.Context(), local, wire.QueueRequest{Op: "resume"})
		s.must(err)
		s.want(10*time.Second, "it is cut off while it works", func() bool { return !armed.Load() })
		var lead *Node
		s.want(30*time.Second, "another leads", func() bool { lead = s.leading(a); return lead != nil })
		left := func() (out []*Node) {
			for _, m := range s.nodes[3:] {
				if !provisioned(m, lead) {
					out = append(out, m)
				}
			}
			return out
		}
		s.want(40*time.Second, "everybody follows it", func() bool {
			for _, m := range s.nodes[3:] {
				if m.leader().id != lead.id {
					return false
				}
			}
			return true
		})
		took := s.want(4*time.Second, "it provisions everybody", func() bool { return len(left()) == 0 })
		t.Logf("%s after the last one followed", took)
	})
}

// TestSimAnotherLeaderActsInTime: another voter's queue runs within 5 s of the loss of the leader, and within a second where
// that is stopped.
func TestSimAnotherLeaderActsInTime(t *testing.T) {
	for name, c := range map[string]struct {
		goes   func(s *sim, stopped chan struct{})
		within time.Duration
	}{
		"lost": {func(s *sim, stopped chan struct{}) { s.cut(between(0)); close(stopped) }, 5 * time.Second},
		"stopped": {func(s *sim, stopped chan struct{}) {
			a := s.nodes[0]
			s.nodes[0] = nil
			go func() { a.Stop(); close(stopped) }()
		}, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 481, func(t *testing.T, s *sim) {
				a := s.voters(3, provisioning)
				others := s.nodes[1:3]
				acts := func(n *Node) bool { return s.metric(n, "pace_provision_paused") == 0 }
				s.want(10*time.Second, "the first one provisions", func() bool {
					return acts(a) && provisioned(a, a) && provisioned(others[0], a) && provisioned(others[1], a)
				})
				if acts(others[0]) || acts(others[1]) {
					t.Error("the queue of a voter runs that does not lead")
				}
				stopped := make(chan struct{})
				c.goes(s, stopped)
				took := s.want(c.within, "another one provisions", func() bool { return acts(others[0]) || acts(others[1]) })
				t.Logf("after %s", took)
				<-stopped
			})
		})
	}
}
