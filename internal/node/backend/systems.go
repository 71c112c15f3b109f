package backend

import (
	"maps"
	"net"
	"net/netip"
	"strings"
	"sync"

	"pace-node/internal/fleet"
	"pace-node/internal/fleet/membership"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// maxSystemText limits each text of a wire.System, in bytes.
const maxSystemText = 80

// systems holds what members have announced about their systems, and from where. It is not replicated, because the
// fleet decides nothing by it. Each new leader hears it again from the machines that are online.
type systems struct {
	mu   sync.Mutex
	byID map[string]heardSystem
}

type heardSystem struct {
	wire.System
	source netip.Addr // see sourceOf
}

// sourceOf returns the address at the other end of a session, which is nil for this node itself.
// It is a loopback address for everything on this host.
func sourceOf(s *transport.Session) netip.Addr {
	if s == nil || s.RemoteAddr().Addr().Unmap() == s.LocalAddr().Addr().Unmap() {
		return netip.IPv6Loopback()
	}
	return s.RemoteAddr().Addr().Unmap()
}

// connectsFrom returns api.MemberStatus.ConnectsFrom. A loopback address would lead a workstation to itself.
func (h heardSystem) connectsFrom(p *membership.Place) string {
	switch {
	case !h.source.IsValid():
		return ""
	case h.source.IsLoopback():
		self, _ := p.Self()
		own, _, _ := net.SplitHostPort(self.Endpoints.Fleet)
		return own
	}
	return h.source.String()
}

func (s *systems) record(v *fleet.View, id string, system wire.System, source netip.Addr) {
	clip := func(text string) string {
		return strings.Clone(strings.ToValidUTF8(wire.Printable(text[:min(len(text), maxSystemText)]), ""))
	}
	system.Name = clip(system.Name)
	system.Kernel = clip(system.Kernel)
	system.Distribution = clip(system.Distribution)

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID == nil {
		s.byID = map[string]heardSystem{}
	}
	s.byID[id] = heardSystem{System: system, source: source}

	if len(s.byID) > v.Len() {
		maps.DeleteFunc(s.byID, func(id string, _ heardSystem) bool {
			_, isMember := v.Member(id)
			return !isMember
		})
	}
}

func (s *systems) of(id string) heardSystem {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byID[id]
}
