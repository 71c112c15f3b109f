package sim

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
)

// Addr returns the address of the i-th machine. Use numbers from 100 for other addresses on the network.
func Addr(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 77, byte(i / 250), byte(i%250 + 1)}) }

// Endpoints returns the default endpoints at an address.
func Endpoints(addr netip.Addr) wire.Endpoints {
	return wire.Endpoints{Fleet: netip.AddrPortFrom(addr, 6674).String(), Raft: netip.AddrPortFrom(addr, 6680).String()}
}

// Endpoint returns where m accepts sessions.
func (m *Machine) Endpoint() string { return Endpoints(m.Addr).Fleet }

// RaftEndpoint returns where m opens its consensus port.
func (m *Machine) RaftEndpoint() string { return Endpoints(m.Addr).Raft }

// ConsensusPortOpen checks that m's consensus port accepts connections.
func (m *Machine) ConsensusPortOpen() bool {
	conn, err := m.sim.TCP.Dialer(Addr(99))(m.sim.Context(), "tcp", m.RaftEndpoint())
	if err == nil {
		conn.Close()
	}
	return err == nil
}

// A Partition reports whether traffic between two addresses is dropped.
// Pass it to Sim.Cut, or to the Partition method of only UDP or TCP. Each call replaces the previous partition.
type Partition = func(a, b netip.Addr) bool

// Everywhere separates all machines.
func Everywhere(a, b netip.Addr) bool { return a != b }

// Around separates a group of machines from all others.
func Around(group ...*Machine) Partition {
	inside := addresses(group)
	return func(a, b netip.Addr) bool { return inside[a] != inside[b] }
}

// Between separates one machine from some others.
func Between(m *Machine, others ...*Machine) Partition {
	one, rest := m.Addr, addresses(others)
	return func(a, b netip.Addr) bool { return a == one && rest[b] || b == one && rest[a] }
}

func addresses(machines []*Machine) map[netip.Addr]bool {
	set := map[netip.Addr]bool{}
	for _, m := range machines {
		set[m.Addr] = true
	}
	return set
}

// Cut partitions both UDP and TCP.
func (s *Sim) Cut(p Partition) {
	s.Allow("consensus-leader-silent")
	s.UDP.Partition(p)
	s.TCP.Partition(p)
}

// Heal ends all partitions.
func (s *Sim) Heal() { s.Cut(nil) }

// Delay gives the TCP connections across p this round trip, and all others none.
func (s *Sim) Delay(p Partition, roundTrip time.Duration) {
	s.TCP.SetRoundTrips(func(a, b netip.Addr) time.Duration {
		if p(a, b) {
			return roundTrip
		}
		return 0
	})
}

// LoseAddress takes m's address away until GetAddress. Call it before Start for a network that comes up late.
func (m *Machine) LoseAddress() *Machine {
	m.sim.Allow("consensus-leader-silent")
	m.assignAddress(false)
	return m
}

// GetAddress gives m its address back, and reports the change to its node. It may be called from time.AfterFunc.
func (m *Machine) GetAddress() { m.assignAddress(true) }

// HasAddress is false between LoseAddress and GetAddress.
func (m *Machine) HasAddress() bool { return !m.noAddress.Load() }

func (m *Machine) assignAddress(assigned bool) {
	m.noAddress.Store(!assigned)
	m.sim.UDP.Assign(m.Addr, assigned)
	m.sim.TCP.Assign(m.Addr, assigned)
	m.linkChanged.Send()
}

// network implements transport.Network for one start of a machine.
type network struct {
	m    *Machine
	addr netip.Addr
}

func (n network) Datagrams(c transport.DatagramConfig) (transport.DatagramPort, error) {
	n.m.Port = n.m.sim.UDP.Attach(n.addr, c.Listen.Port())
	return n.m.Port, nil
}

func (n network) Listen(port string) (net.Listener, error) {
	return n.m.sim.TCP.Listen(netip.MustParseAddrPort(n.addr.String() + port))
}

func (n network) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if !n.m.Running() || n.m.sim.ConsensusBlocked.Load() && strings.HasSuffix(addr, ":6680") {
		return nil, syscall.ECONNREFUSED
	}
	if port, isLoopback := strings.CutPrefix(addr, "127.0.0.1:"); isLoopback {
		addr = net.JoinHostPort(n.addr.String(), port)
	}
	return n.m.sim.TCP.Dialer(n.addr)(ctx, network, addr)
}

func (n network) Address() (netip.Addr, bool) {
	if !n.m.HasAddress() {
		return netip.Addr{}, false
	}
	return n.addr, true
}

func (n network) Addresses() []netip.Addr {
	if !n.m.HasAddress() {
		return nil
	}
	return []netip.Addr{n.addr}
}

// Subnet puts each 250 machines on a subnet of their own: see Addr.
func (network) Subnet(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, 24).Masked() }

func (n network) WatchLinks(ctx context.Context, changed func()) error {
	for {
		select {
		case <-n.m.linkChanged:
			changed()
		case <-ctx.Done():
			return nil
		}
	}
}
