package transport

import (
	"cmp"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/net/ipv4"

	"pace-node/internal/format/wire"
	"pace-node/internal/transport/interfaces"
	"pace-node/internal/util/async"
)

// largestUDP is the size of read's buffer, which must fit any datagram. Windows returns an error for a datagram that
// does not fit, and read sleeps after each error. So oversized datagrams could otherwise stall discovery.
const largestUDP = 64 << 10

// Receive implements DatagramPort.
func (d *Datagrams) Receive() <-chan Received { return d.received }

// read receives datagrams until conn is closed. No other error is fatal to a UDP socket.
func (d *Datagrams) read(conn *net.UDPConn, use socketUse) {
	buffer := make([]byte, largestUDP)
	control := ipv4.NewControlMessage(packetInfo)
	bound := addrPort(conn.LocalAddr()).Addr()

	failures := 0
	for {
		n, from, info, err := d.readOne(conn, buffer, control)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			failures++
			d.receiveErrors.Add(1)
			d.log.At(slog.LevelDebug, "receive", "Cannot receive a datagram", "error", err)
			async.Sleep(d.ctx, socketBackoff.Delay(failures))
			continue
		}
		failures = 0

		to, _ := netip.AddrFromSlice(info.Dst.To4())
		local, ok := d.replySource(info.IfIndex, from.Addr().Unmap(), cmp.Or(to, bound))
		if !ok {
			continue // It came from an excluded interface.
		}
		if d.onlyOneAddress() && local != d.rules.Exact {
			continue // It came to another address than the one that --discovery names.
		}

		data := slices.Clone(buffer[:min(n, wire.MaxDatagram+1)])
		select {
		case d.received <- Received{OnReplySocket: use == forReplies, From: unmap(from), Local: local, Bytes: data}:
		default:
			d.dropped.Add(1)
		}
	}
}

// readOne reads one datagram of n bytes into buffer. control is the buffer for its control message.
// info is zero if the system does not say where the datagram has arrived.
func (d *Datagrams) readOne(
	conn *net.UDPConn, buffer, control []byte,
) (n int, from netip.AddrPort, info ipv4.ControlMessage, err error) {
	var controlSize int
	if d.perAddress {
		n, from, err = conn.ReadFromUDPAddrPort(buffer)
	} else {
		n, controlSize, _, from, err = conn.ReadMsgUDPAddrPort(buffer, control)
	}

	if err == nil && controlSize > 0 { // Parse panics on Windows, which has no control messages.
		_ = info.Parse(control[:controlSize])
	}
	return n, from, info, err
}

// replySource returns the local address from which to answer a datagram. The choice matters with several
// addresses: if birch has sent alder a beacon from one address, alder accepts birch's proof only from that address.
// index is the receiving interface, or 0 if unknown. ok is false if that interface is excluded.
//
// The best address is the one that the datagram was sent to. A broadcast has no such address. The next best is the
// receiving interface's address in the sender's subnet, and then any used address of that interface.
func (d *Datagrams) replySource(index int, from, to netip.Addr) (local netip.Addr, ok bool) {
	if d.rules.Loopback {
		return interfaces.LoopbackAddr, from.IsLoopback()
	}

	var addressed, sameSubnet, sameLink netip.Addr
	for _, choice := range d.Interfaces() {
		arrivedHere := choice.Index == index || (index == 0 && choice.Addr.Contains(from))
		switch {
		case arrivedHere && choice.Skip == interfaces.SkipExcluded:
			return netip.Addr{}, false
		case choice.Addr.Addr() == to:
			addressed = to
		case arrivedHere && choice.Used && choice.Addr.Contains(from):
			sameSubnet = cmp.Or(sameSubnet, choice.Addr.Addr())
		case arrivedHere && choice.Used:
			sameLink = cmp.Or(sameLink, choice.Addr.Addr())
		}
	}
	return cmp.Or(addressed, sameSubnet, sameLink), true
}
