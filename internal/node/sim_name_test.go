package node

import (
	"sync/atomic"
	"testing"
	"time"
)

func TestSimNameFollowsHostName(t *testing.T) {
	simulate(t, 1, func(t *testing.T, s *sim) {
		var hostName atomic.Value
		hostName.Store("ubuntu")
		leader := s.boot(0)
		time.Sleep(5 * time.Second)
		joiner := s.boot(1, func(c *Config) { c.HostName = func() string { return hostName.Load().(string) } })
		s.want(time.Minute, "a join request", func() bool { return s.waits(leader, joiner) })

		hostName.Store("web1")
		s.want(time.Minute, "the new name in the request", func() bool { return s.rows(leader)[0].Name == "web1" })
		s.joined(leader, joiner)

		hostName.Store("web2")
		s.want(time.Minute, "the new name in the fleet", func() bool {
			m, _ := leader.View().Member(joiner.id)
			return m.Name == "web2"
		})
	})
}

func TestSimAdvertiseIPv6WithoutPort(t *testing.T) {
	simulate(t, 1, func(t *testing.T, s *sim) {
		n := s.boot(0, func(c *Config) { c.Settings.Advertise = "[fd00::1]" })
		s.want(time.Minute, "the address in the fleet's state", func() bool {
			m, _ := n.View().Member(n.id)
			return m.Endpoints.FC == "[fd00::1]:6674"
		})
	})
}
