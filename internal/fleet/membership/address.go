package membership

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/fleet"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// ownAddress is where this machine tells others to reach it.
type ownAddress struct {
	fixedHost      string // of --advertise
	port, raftPort string

	mu                sync.Mutex
	current, previous netip.Addr
}

func (a *ownAddress) init(s config.Config, listen net.Addr) {
	host, port, err := net.SplitHostPort(s.Advertise)
	if err != nil {
		host = strings.Trim(s.Advertise, "[]")
	}
	a.fixedHost, a.port, a.raftPort = host, cmp.Or(port, portOf(listen.String())), portOf(s.ListenRaft)
}

// endpoints returns the advertised endpoints. raftAddr is the open consensus port's address, or "".
func (a *ownAddress) endpoints(raftAddr string) wire.Endpoints {
	a.mu.Lock()
	defer a.mu.Unlock()
	host := a.fixedHost
	if host == "" && a.current.IsValid() {
		host = a.current.String()
	}
	return wire.Endpoints{Fleet: endpoint(host, a.port), Raft: endpoint(host, cmp.Or(portOf(raftAddr), a.raftPort))}
}

// SetAddress sets the address that this machine routes from. It is advertised unless --advertise is set.
func (m *Manager) SetAddress(addr netip.Addr) {
	a := &m.address
	a.mu.Lock()
	old := a.current
	if addr != old {
		a.previous, a.current = old, addr
	}
	a.mu.Unlock()
	if addr == old || a.fixedHost != "" || m.Now().Replica == nil {
		return
	}
	if old.IsValid() {
		m.Log.Info("This machine's address changed", "from", old.String(), "to", addr.String())
	}
	m.Refresh()
}

// AnnouncedEndpoints returns the endpoints that the fleet's state should hold for this machine.
// A voter keeps the address of its promotion while it reaches other voters from there, such as over a VPN.
func (m *Manager) AnnouncedEndpoints(p *Place) wire.Endpoints {
	self, ok := p.Self()
	if !ok || self.Role == fleet.RoleLearner || self.Endpoints == p.Endpoints || m.address.fixedHost != "" {
		return p.Endpoints
	}
	m.address.mu.Lock()
	previous := m.address.previous
	m.address.mu.Unlock()
	for _, s := range m.VoterSessions() {
		local := s.LocalAddr().Addr()
		up := slices.ContainsFunc(m.finder.Interfaces(), func(c transport.InterfaceChoice) bool {
			return c.Addr.Addr() == local && c.Skip != transport.SkipDown
		})
		there := wire.Endpoints{
			Fleet: endpoint(local.String(), m.address.port),
			Raft:  endpoint(local.String(), portOf(p.Endpoints.Raft)),
		}
		if up && local != previous && there == self.Endpoints {
			return there
		}
	}
	return p.Endpoints
}

// PromotionEndpoint returns the consensus endpoint at which to promote a learner, or "" if none is known.
// The address of its session beats an announced IP address, which may be on a network that only the learner has.
func (m *Manager) PromotionEndpoint(learner fleet.Member) string {
	host := hostOf(cmp.Or(learner.Endpoints.Raft, learner.Endpoints.Fleet))
	_, err := netip.ParseAddr(host)
	isName := host != "" && err != nil
	if s := m.Hub.ByKey(learner.Key); s != nil && !isName && s.RemoteAddr().Addr().IsGlobalUnicast() {
		host = s.RemoteAddr().Addr().Unmap().String()
	}
	return endpoint(host, raftPortOf(learner.Endpoints.Raft))
}

// endpoint returns host:port, or "" if either is not known yet.
func endpoint(host, port string) string {
	if host == "" || port == "" || port == "0" {
		return ""
	}
	return net.JoinHostPort(host, port)
}

func hostOf(endpoint string) string {
	host, _, _ := net.SplitHostPort(endpoint)
	return host
}

func portOf(endpoint string) string {
	_, port, _ := net.SplitHostPort(endpoint)
	return port
}

func raftPortOf(endpoint string) string {
	return cmp.Or(portOf(endpoint), strconv.Itoa(api.DefaultRaftPort))
}
