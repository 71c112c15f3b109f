package transport

import (
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/net/ipv4"
)

// Beacon implements DatagramPort.
func (d *Datagrams) Beacon(b []byte) (failed []SendError) {
	for _, choice := range d.Interfaces() {
		if !choice.Used {
			continue
		}
		if d.multicast {
			choice.Broadcast = loopbackGroup
		}

		from := choice.Addr.Addr()
		to := netip.AddrPortFrom(choice.Broadcast, d.ListenerAddr().Port())
		if err := d.write(from, choice.Index, to, b); err != nil {
			d.sendErrors.Add(1)
			failed = append(failed, SendError{Interface: choice.Name, To: to, Err: err})
			d.log.Warn("beacon "+choice.Name, "Cannot send a discovery beacon. Retrying",
				"interface", choice.Name, "from", from.String(), "to", to.String(), "error", err)
		}
	}
	return failed
}

// Send implements DatagramPort.
func (d *Datagrams) Send(to netip.AddrPort, local netip.Addr, b []byte) (err error) {
	if d.rules.Loopback && !to.Addr().IsLoopback() {
		err = fmt.Errorf("send to %s: --discovery-loopback allows only 127.0.0.0/8", to)
	} else {
		err = d.write(local.Unmap(), 0, unmap(to), b) // on any interface
	}
	if err != nil {
		d.sendErrors.Add(1)
	}
	return err
}

// write sends a datagram. The source address and the interface index are optional.
func (d *Datagrams) write(from netip.Addr, index int, to netip.AddrPort, b []byte) (err error) {
	conn := d.replySocket(from)
	switch {
	case conn == nil:
		err = fmt.Errorf("no reply socket is open at %s", from)
	case d.perAddress || d.rules.Loopback || !from.IsValid():
		// The socket is bound to the source address already, or the caller accepts any source.
		_, err = conn.WriteToUDPAddrPort(b, to)
	default:
		info := ipv4.ControlMessage{Src: from.AsSlice(), IfIndex: index}
		_, _, err = conn.WriteMsgUDPAddrPort(b, info.Marshal(), to)
	}
	return err
}

// replySocket returns a socket that can send from an address, or nil. The address is optional.
func (d *Datagrams) replySocket(from netip.Addr) *net.UDPConn {
	d.mu.Lock()
	defer d.mu.Unlock()

	anySocketWorks := !d.perAddress || !from.IsValid()
	for addr, conn := range d.replies {
		if anySocketWorks || addr == from {
			return conn
		}
	}
	return nil
}
