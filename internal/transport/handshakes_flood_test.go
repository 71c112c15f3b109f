package transport

import (
	"net"
	"testing"
	"testing/synctest"
)

// connFrom is a connection that has only a remote address.
type connFrom struct {
	net.Conn
	host byte
}

func (c connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, c.host), Port: 1} }
func (connFrom) Close() error           { return nil }

func TestHandshakeFloodEvictsTheBusiestSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // Time stands still, so no grace period ends.
		var x handshakes
		flood := func() {
			for i := range maxHandshakes {
				x.begin(connFrom{host: byte(i % 16)})
			}
		}
		flood()
		honest := x.begin(connFrom{host: 100})
		flood()
		if len(x.all) != maxHandshakes {
			t.Errorf("%d handshakes, want %d", len(x.all), maxHandshakes)
		}
		if honest == nil || x.end(honest) {
			t.Error("the flood kept another address out")
		}
	})
}
