package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/net/ipv4"

	"pace-node/internal/transport/interfaces"
	"pace-node/internal/util/limit"
)

const (
	receiveQueue  = 256     // datagrams; further ones are dropped and counted
	receiveBuffer = 1 << 20 // bytes in the kernel, for each socket

	// packetInfo asks the kernel for each datagram's destination address and receiving interface.
	packetInfo = ipv4.FlagDst | ipv4.FlagInterface
)

// loopbackGroup is a multicast address for --discovery-loopback, which keeps discovery inside one machine.
// It replaces the broadcast address on systems other than Linux, whose loopback interface cannot broadcast.
var loopbackGroup = netip.MustParseAddr("239.255.66.81")

// DatagramPort is the pair of UDP sockets for discovery. A node broadcasts beacons to announce itself.
// A receiver sends a challenge, and the node answers with a signed proof of its key.
//
// The listener only receives beacons, and is shared by all nodes of a machine.
// The reply socket sends everything, and receives challenges and proofs.
type DatagramPort interface {
	// Beacon broadcasts b on each used interface. It logs and returns the failures.
	Beacon(b []byte) []SendError
	// Send sends b to one address. local is the source address, and is optional.
	Send(to netip.AddrPort, local netip.Addr, b []byte) error
	// Receive returns the datagrams of both sockets. Close closes the channel.
	Receive() <-chan Received
	ListenerAddr() netip.AddrPort
	// ReplyAddr returns the address of the reply socket.
	ReplyAddr() netip.AddrPort
	// Interfaces says for each local address whether it sends beacons. The caller must not modify the result.
	Interfaces() []interfaces.Choice
	// Relist lists the interfaces again, and reports whether anything changed.
	Relist() bool
	Close() error
}

// Received is one datagram.
type Received struct {
	OnReplySocket bool // otherwise it came to the listener
	From          netip.AddrPort
	Local         netip.Addr // the address to reply from, if known
	Bytes         []byte     // cut after wire.MaxDatagram+1 bytes, so that a parser still sees that it is too long
}

// SendError describes a beacon that could not be sent.
type SendError struct {
	Interface string
	To        netip.AddrPort
	Err       error
}

// DatagramConfig configures the discovery sockets.
type DatagramConfig struct {
	Listen    netip.AddrPort // --discovery
	ReplyPort uint16         // --discovery-reply-port; 0 lets the kernel choose
	Include   []string       // --discovery-interface
	Loopback  bool           // --discovery-loopback
	Logger    *slog.Logger   // optional
}

// DatagramStats counts failures since the sockets were opened.
type DatagramStats struct{ ReceiveErrors, ReceiveDropped, SendErrors uint64 }

// Datagrams implements DatagramPort with real sockets.
type Datagrams struct {
	rules      interfaces.Rules
	perAddress bool // each address has its own reply socket, because Windows cannot set a datagram's source
	multicast  bool // beacons go to loopbackGroup
	log        *limit.Log
	listener   *net.UDPConn
	received   chan Received

	ctx       context.Context
	cancel    context.CancelFunc
	readers   sync.WaitGroup
	closeOnce sync.Once

	receiveErrors, dropped, sendErrors atomic.Uint64

	mu          sync.Mutex
	choices     []interfaces.Choice
	defaultLink string // the name of the interface with the default route
	replyPort   uint16
	replies     map[netip.Addr]*net.UDPConn // by bound address
}

// OpenDatagrams opens the discovery sockets.
func OpenDatagrams(cfg DatagramConfig) (*Datagrams, error) { return openDatagram(cfg, runtime.GOOS) }

func openDatagram(cfg DatagramConfig, goos string) (*Datagrams, error) {
	if slices.Contains(cfg.Include, "") || slices.Contains(cfg.Include, "!") {
		return nil, errors.New("--discovery-interface needs a name, !name, or a pattern with * and ?")
	}
	if cfg.Listen.Addr().Unmap().Is6() {
		return nil, fmt.Errorf("--discovery=%s: beacons need an IPv4 address; use 0.0.0.0 for all", cfg.Listen)
	}

	d := &Datagrams{
		rules:      interfaces.Rules{Include: cfg.Include, Exact: cfg.Listen.Addr().Unmap(), Loopback: cfg.Loopback},
		perAddress: goos == "windows",
		multicast:  goos != "linux" && cfg.Loopback,
		log:        limit.NewLog(cfg.Logger),
		received:   make(chan Received, receiveQueue),
		replyPort:  cfg.ReplyPort,
		replies:    map[netip.Addr]*net.UDPConn{},
	}
	d.ctx, d.cancel = context.WithCancel(context.Background())

	if err := d.open(cfg.Listen); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// ListenerAddr implements DatagramPort.
func (d *Datagrams) ListenerAddr() netip.AddrPort { return addrPort(d.listener.LocalAddr()) }

// ReplyAddr implements DatagramPort.
func (d *Datagrams) ReplyAddr() netip.AddrPort {
	d.mu.Lock()
	defer d.mu.Unlock()
	return netip.AddrPortFrom(d.replyHost(), d.replyPort)
}

// Interfaces implements DatagramPort.
func (d *Datagrams) Interfaces() []interfaces.Choice {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.choices
}

// Stats returns the failure counters.
func (d *Datagrams) Stats() DatagramStats {
	return DatagramStats{
		ReceiveErrors:  d.receiveErrors.Load(),
		ReceiveDropped: d.dropped.Load(),
		SendErrors:     d.sendErrors.Load(),
	}
}

// Close implements DatagramPort.
func (d *Datagrams) Close() error {
	d.cancel()
	if d.listener != nil {
		d.listener.Close()
	}

	d.mu.Lock()
	for _, conn := range d.replies {
		conn.Close()
	}
	d.mu.Unlock()

	d.readers.Wait()
	d.closeOnce.Do(func() { close(d.received) })
	return nil
}
