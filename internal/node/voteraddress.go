package node

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// promotionEndpoint returns the consensus endpoint at which to promote a learner, or "" if none is known.
// The address of its connection beats an announced IP address, which may be on a network that only the learner has.
func (n *Node) promotionEndpoint(m fleet.Member) string {
	host, _, _ := net.SplitHostPort(cmp.Or(m.Endpoints.Raft, m.Endpoints.FC))
	_, err := netip.ParseAddr(host)
	isName := host != "" && err != nil
	if s := n.hub.ByKey(m.Key); s != nil && !isName && s.RemoteAddr().Addr().IsGlobalUnicast() {
		host = s.RemoteAddr().Addr().Unmap().String()
	}
	if host == "" {
		return ""
	}
	port := cmp.Or(int(portOf(m.Endpoints.Raft)), api.DefaultRaftPort)
	return net.JoinHostPort(host, strconv.Itoa(port))
}

// sessionEndpoints returns where a member's connection comes from and where the member says that it listens.
// Behind a VPN or NAT only one of the two hosts may work.
func (n *Node) sessionEndpoints(m fleet.Member) []string {
	s := n.hub.ByKey(m.Key)
	if s == nil {
		return nil
	}
	hello, _, _ := s.Hello()
	return []string{s.RemoteAddr().String(), hello.Endpoints.FC}
}

// announcedEndpoints returns the endpoints to announce to the fleet.
// A voter keeps the address of its promotion while it uses that address to reach voters, unless --advertise is set.
func (n *Node) announcedEndpoints() wire.Endpoints {
	own := wire.Endpoints{FC: n.fcEndpoint(), Raft: n.endpoint(n.consensusPort())}
	v := n.view.Load()
	if v == nil || n.advertisedHost != "" || n.port == nil {
		return own
	}
	m, ok := n.ownRecord(v)
	if !ok || m.Role == fleet.RoleLearner {
		return own
	}
	for _, c := range n.port.Interfaces() {
		if c.Pass == transport.PassDown || n.movedFrom.Load() == c.Addr.Addr() { // A voter still follows its route.
			continue
		}
		at := wire.Endpoints{
			FC:   netip.AddrPortFrom(c.Addr.Addr(), n.fcPort).String(),
			Raft: netip.AddrPortFrom(c.Addr.Addr(), n.consensusPort()).String(),
		}
		uses := func(s *transport.Session) bool { return s.LocalAddr().Addr() == c.Addr.Addr() }
		if at == m.Endpoints && slices.ContainsFunc(n.voterSessions(), uses) {
			return at
		}
	}
	return own
}
