package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/net/ipv4"

	"pace-node/internal/transport/interfaces"
)

func (d *Datagrams) open(listen netip.AddrPort) (err error) {
	d.updateChoices()

	// If --discovery names an address (rules.Exact), an interface must have it.
	// Skip that check if no interface could be listed.
	isExact := func(c interfaces.Choice) bool { return c.Addr.Addr() == d.rules.Exact }
	mustExist := d.onlyOneAddress() && d.choices != nil
	if mustExist && !slices.ContainsFunc(d.choices, isExact) {
		return fmt.Errorf("--discovery=%s: no interface has that address; use 0.0.0.0 for all", listen)
	}

	// Listen on all addresses even if --discovery names one. read drops the datagrams for other addresses.
	host := netip.IPv4Unspecified()
	if d.rules.Loopback && !d.multicast {
		host = interfaces.LoopbackBroadcast // receives nothing from the real network
	}
	d.listener, err = d.bind(netip.AddrPortFrom(host, listen.Port()), forListening)
	if err != nil {
		return fmt.Errorf("discovery listener (--discovery): %w", err)
	}

	// With one socket per address, a failure is not fatal: the other addresses work, and Relist retries.
	// --discovery-loopback uses only one address, so it has one socket even on Windows.
	hasOneSocket := !d.perAddress || d.rules.Loopback
	if err := d.bindReplies(); err != nil && hasOneSocket {
		return fmt.Errorf("discovery reply socket (--discovery-reply-port): %w", err)
	}
	return nil
}

// onlyOneAddress reports whether --discovery limits this node to one address of the real network.
func (d *Datagrams) onlyOneAddress() bool { return d.rules.HasExact() && !d.rules.Loopback }

// socketUse tells the listener from a reply socket.
type socketUse int

const (
	forListening socketUse = iota
	forReplies
)

// bind opens a socket and starts reading it.
func (d *Datagrams) bind(addr netip.AddrPort, use socketUse) (*net.UDPConn, error) {
	var config net.ListenConfig
	if use == forListening {
		config.Control = sharePort
	}
	socket, err := config.ListenPacket(d.ctx, "udp4", addr.String())
	if err != nil {
		return nil, err
	}

	conn := socket.(*net.UDPConn)
	options := ipv4.NewPacketConn(socket)
	_ = conn.SetReadBuffer(receiveBuffer) // The system may have a lower limit.
	if d.multicast {
		err = useLoopbackGroup(options, use)
	} else if !d.perAddress { // Windows has no control messages.
		err = options.SetControlMessage(packetInfo, true)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}

	d.readers.Go(func() { d.read(conn, use) })
	return conn, nil
}

// useLoopbackGroup sets up a reply socket to send to loopbackGroup, or the listener to receive from it.
// The TTL 0 keeps the sent datagrams on this machine.
func useLoopbackGroup(c *ipv4.PacketConn, use socketUse) error {
	links, err := net.Interfaces()
	i := slices.IndexFunc(links, func(l net.Interface) bool { return l.Flags&net.FlagLoopback != 0 })
	if i < 0 {
		return cmp.Or(err, errors.New("this machine has no loopback interface"))
	}

	if use == forReplies {
		return errors.Join(c.SetMulticastInterface(&links[i]), c.SetMulticastLoopback(true), c.SetMulticastTTL(0))
	}
	return c.JoinGroup(&links[i], &net.UDPAddr{IP: loopbackGroup.AsSlice()})
}

// sharePort lets several nodes of one machine listen on the same port.
func sharePort(_, _ string, raw syscall.RawConn) error {
	var optionErr error
	err := raw.Control(func(fd uintptr) { optionErr = setReuse(fd) })
	return cmp.Or(err, optionErr)
}

// TryShared checks that a node could bind its discovery listener to address.
func TryShared(ctx context.Context, address string) error {
	config := net.ListenConfig{Control: sharePort}
	conn, err := config.ListenPacket(ctx, "udp4", address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// replyHost returns the address of the reply socket, if there is only one.
func (d *Datagrams) replyHost() netip.Addr {
	if d.rules.Loopback {
		return interfaces.LoopbackAddr
	}
	return netip.IPv4Unspecified()
}

// bindReplies opens the missing reply sockets, all on one port, and closes those that are no longer needed.
func (d *Datagrams) bindReplies() (failed error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	wanted := []netip.Addr{d.replyHost()}
	if d.perAddress {
		wanted = nil
		for _, c := range d.choices {
			if c.Used {
				wanted = append(wanted, c.Addr.Addr())
			}
		}
	}

	for addr, conn := range d.replies {
		if !slices.Contains(wanted, addr) {
			conn.Close()
			delete(d.replies, addr)
		}
	}

	for _, addr := range wanted {
		if d.replies[addr] != nil || d.ctx.Err() != nil {
			continue // The socket is open already, or Close was called and would miss a new socket.
		}
		conn, err := d.bind(netip.AddrPortFrom(addr, d.replyPort), forReplies)
		if err != nil {
			failed = err
			continue
		}
		d.replies[addr] = conn
		d.replyPort = addrPort(conn.LocalAddr()).Port() // Later sockets reuse a port that the kernel chose.
	}
	return failed
}

// updateChoices lists the interfaces, and chooses those that send beacons.
// A failure keeps the previous choice, because the network may still be starting.
func (d *Datagrams) updateChoices() (changed bool) {
	choices, defaultLink, err := interfaces.Current(d.rules)
	if err != nil {
		d.log.Warn("list", "Cannot list the network interfaces. Retrying", "error", err)
		return false
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	changed = defaultLink != d.defaultLink || !slices.Equal(choices, d.choices)
	d.choices = choices
	d.defaultLink = defaultLink
	return changed
}

// Relist implements DatagramPort.
func (d *Datagrams) Relist() bool {
	changed := d.updateChoices()
	if err := d.bindReplies(); err != nil {
		d.log.Warn("bind", "Cannot open a discovery socket. Discovery continues without that address", "error", err)
	}
	return changed
}
