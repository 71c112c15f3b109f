package transport_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"

	"pace-node/internal/identity"
	"pace-node/internal/netsim"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// liveMiB returns the reachable heap and the stacks of the whole process. Do not use it in parallel tests.
func liveMiB() int {
	synctest.Wait()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int((m.HeapAlloc + m.StackInuse) >> 20)
}

func TestOneKeyCannotFillMemory(t *testing.T) {
	const data, ping, syn = 0, 2, 1
	streams := func(conn net.Conn, first uint32, request []byte) {
		for i := range uint32(64) {
			conn.Write(frame(data, syn, first+2*i, uint32(len(request))))
			conn.Write(request)
			synctest.Wait()
		}
	}
	padded := append(wire.AppendRequest(nil, wire.VerbHello, nil), make([]byte, 200<<10)...)
	for name, c := range map[string]struct {
		reads  bool // the attacker reads its socket, but never grants more window
		attack func(net.Conn)
	}{
		"unfinished bodies": {true, func(conn net.Conn) {
			streams(conn, 1, wire.AppendRequest(nil, wire.VerbWork, make([]byte, 200<<10))[:200<<10])
		}},
		"extra bytes":                  {true, func(conn net.Conn) { streams(conn, 1, padded) }},
		"extra bytes, then disconnect": {true, func(conn net.Conn) { streams(conn, 1, padded); conn.Close() }},
		"stream ids of the wrong side": {true, func(conn net.Conn) { streams(conn, 2, padded) }},
		"unread answers": {true, func(conn net.Conn) {
			streams(conn, 1, wire.AppendRequest(nil, wire.VerbStatus, nil))
		}},
		"unread pings": {false, func(conn net.Conn) {
			conn.Write(slices.Repeat(frame(ping, syn, 0, 0), 20000))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			netsim.Bubble(t, func(t *testing.T) {
				network := netsim.NewNet()
				a, honest := boot(t, network, 1), boot(t, network, 2)
				a.knows(2, 9)
				before := liveMiB()
				for range 4 {
					tcp, err := network.Dialer(netip.MustParseAddr("10.0.0.9"))(t.Context(), "tcp", a.endpoint())
					if err != nil {
						t.Fatal(err)
					}
					defer tcp.Close()
					conn := tls.Client(tcp, transport.ClientTLS(key(9), transport.ProtocolSession, nil))
					if err := conn.Handshake(); err != nil {
						t.Fatal(err)
					}
					if c.reads {
						go io.Copy(io.Discard, conn)
					}
					c.attack(conn)
				}
				if after := liveMiB(); after > before+32 {
					t.Errorf("memory grew from %d MiB to %d MiB", before, after)
				}
				// Control: another key still gets the largest answer.
				call(t, honest.dial(a), wire.VerbStatus, "")
			})
		})
	}
}

func TestFinishedWorkDoesNotCountAgainstTheMemoryLimit(t *testing.T) {
	netsim.Bubble(t, func(t *testing.T) {
		network := netsim.NewNet()
		a, b := boot(t, network, 1), boot(t, network, 2)
		a.knows(2)
		s := b.dial(a)
		for range 1100 {
			call(t, s, wire.VerbHello, "b")
			if _, err := s.Ping(t.Context()); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		for range 13 {
			call(t, s, wire.VerbStatus, "")
		}
	})
}

func TestWaitingKeyHoldsLessMemoryThanAMember(t *testing.T) {
	for name, c := range map[string]struct{ streams, bytes int }{
		"streams left open": {4, 0},
		"unfinished bodies": {1, 30 << 10},
	} {
		for _, member := range []bool{false, true} {
			netsim.Bubble(t, func(t *testing.T) {
				network := netsim.NewNet()
				a := boot(t, network, 1, func(c *transport.HubConfig) {
					c.Admission.Member = func(identity.PublicKey) bool { return member }
				})
				b := boot(t, network, 2)
				a.knows(2)
				request := wire.AppendRequest(nil, wire.VerbWork, make([]byte, 2*c.bytes))
				for range transport.MaxSessionsPerKey {
					s := b.dial(a)
					for range c.streams {
						if stream, err := s.Open(t.Context()); err == nil {
							stream.Write(request[:len(request)-c.bytes])
						}
						synctest.Wait()
					}
				}
				if n := a.Refused(transport.RefuseFlood); (n == 0) != member {
					t.Errorf("%s, member %v: %d sessions closed", name, member, n)
				}
			})
		}
	}
}

func TestReconnectingDoesNotResetTheMemoryLimit(t *testing.T) {
	netsim.Bubble(t, func(t *testing.T) {
		network := netsim.NewNet()
		a, b := boot(t, network, 1), boot(t, network, 2)
		a.knows(2)
		busy := make(chan struct{})
		a.serve = func(_ context.Context, _ *transport.Session, stream net.Conn) {
			<-busy
			transport.WriteReply(stream, wire.StatusOK, nil)
		}
		for range 3 {
			s := b.dial(a)
			for range 60 {
				go transport.Call(t.Context(), s, wire.VerbHello, nil)
			}
			synctest.Wait()
			s.Close(nil)
			synctest.Wait()
		}
		if a.Refused(transport.RefuseFlood) == 0 {
			t.Error("180 requests of one key are running")
		}
		// Control: the key is served again after its requests have ended.
		close(busy)
		synctest.Wait()
		call(t, b.dial(a), wire.VerbHello, "")
	})
}
