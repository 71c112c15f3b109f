package transport_test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
	"pace-node/test/netsim"
)

// send opens a stream and sends data on it, ignoring flow control.
func send(conn net.Conn, stream uint32, data []byte) {
	kind := transport.FrameOpen
	for part := range slices.Chunk(data, 16<<10) {
		conn.Write(transport.Frame(kind, stream, part))
		kind = transport.FrameData
		synctest.Wait()
	}
}

func TestInvalidHandshakes(t *testing.T) {
	present := func(public, private any, copies int) func(*tls.Config) {
		der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
		if err != nil {
			t.Fatal(err)
		}
		return func(c *tls.Config) {
			c.GetCertificate, c.GetClientCertificate = nil, nil
			c.Certificates = []tls.Certificate{{Certificate: slices.Repeat([][]byte{der}, copies), PrivateKey: private}}
		}
	}
	own := key(member).Ed25519()
	p256, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	for name, change := range map[string]func(*tls.Config){
		"valid":           present(own.Public(), own, 1),
		"TLS 1.2":         func(c *tls.Config) { c.MinVersion, c.MaxVersion = tls.VersionTLS12, tls.VersionTLS12 },
		"other protocol":  func(c *tls.Config) { c.NextProtos = []string{transport.ProtocolRaft} },
		"no protocol":     func(c *tls.Config) { c.NextProtos = nil },
		"no certificate":  func(c *tls.Config) { c.GetCertificate, c.GetClientCertificate = nil, nil },
		"ECDSA":           present(p256.Public(), p256, 1),
		"small order":     present(make(ed25519.PublicKey, 32), own, 1),
		"another's key":   present(key(otherMember).Ed25519().Public(), own, 1),
		"oversized chain": present(own.Public(), own, 200),
	} {
		simulate(t, func(l *lab) {
			config := transport.TLSConfig(key(member), transport.ProtocolSession, nil)
			config.VerifyConnection = nil
			change(config)
			tls.Client(l.tcp(member, endpoint), config).Handshake()
			synctest.Wait()
			if refused := l.refused("handshake").Load(); (refused == 0) != (name == "valid") {
				l.Errorf("%s as client: %d refused", name, refused)
			}

			listener := l.listen("10.0.0.2:1")
			go func() {
				conn, _ := listener.Accept()
				tls.Server(conn, config).Handshake()
			}()
			if _, err := l.hub.Dial(l.Context(), "10.0.0.2:1", nil); (err == nil) != (name == "valid") {
				l.Errorf("%s as server: %v", name, err)
			}
		})
	}
}

func TestSilentConnectionsDoNotBlockOtherAddresses(t *testing.T) {
	simulate(t, func(l *lab) {
		flood := func() {
			for i := range transport.MaxHandshakes {
				l.tcp(100+i%16, endpoint)
			}
			synctest.Wait()
		}
		flood()
		honest := l.tcp(member, endpoint)
		synctest.Wait()
		flood()
		l.must(tls.Client(honest, transport.TLSConfig(key(member), transport.ProtocolSession, nil)).Handshake())
		l.wantRefused("handshakes-full", transport.MaxHandshakes+1)
		time.Sleep(5 * time.Second)
		l.wantRefused("handshake-late", transport.MaxHandshakes-1)
	})
}

func TestUnknownKeysDoNotBlockOthers(t *testing.T) {
	for addresses, maxWait := range map[int]time.Duration{1: 0, transport.MaxUnknown: 4 * time.Second} {
		simulate(t, func(l *lab) {
			for i := range transport.MaxUnknown {
				l.hello(l.dialFrom(100+i, 100+i%addresses))
			}
			start := time.Now()
			l.hello(l.dialFrom(member, 100))
			l.hello(l.dial(unknownKey))
			l.wantRefused("strangers-full", 1)
			if count := l.hub.Count(); count["stranger"] != transport.MaxUnknown || time.Since(start) > maxWait {
				l.Errorf("%d addresses: %v after %v", addresses, count, time.Since(start))
			}
		})
	}
}

func TestUnknownKeyIsToldThatThereIsNoRoom(t *testing.T) {
	simulate(t, func(l *lab) {
		for i := range 2 * transport.MaxUnknown {
			l.dialFrom(100+i, unknownKey)
		}
		last := tls.Client(l.tcp(unknownKey, endpoint), transport.TLSConfig(key(99), transport.ProtocolSession, nil))
		time.Sleep(4 * time.Second) // The second half has just evicted the first.
		told, _ := io.ReadAll(last)
		if !bytes.Contains(told, []byte("too many")) {
			l.Errorf("got %q", told)
		}
	})
}

func TestThousandMachinesJoinFromOneAddress(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; make test-all runs it")
	}
	simulate(t, func(l *lab) {
		const count = 1000
		before := liveGoroutines()
		var crowd sync.WaitGroup
		for i := range count {
			crowd.Go(func() {
				s, err := l.newHub(100+i, unknownKey).Dial(l.Context(), endpoint, nil)
				if err == nil && l.call(s, wire.MethodEnroll) == nil {
					time.Sleep(200 * time.Millisecond)
					l.roles.Store(key(100+i).Public(), member)
				}
			})
		}
		crowd.Wait()
		time.Sleep(time.Minute)
		if got := l.hub.Count(); got["inbound"] != count {
			l.Errorf("after one attempt each: %v", got)
		}
		if got := liveGoroutines() - before; got != 2*count {
			l.Errorf("%d goroutines, want one for each end", got)
		}
	})
}

// liveGoroutines counts the simulation's goroutines, once all of them wait.
// runtime.NumGoroutine would also count ended goroutines, while the garbage collector frees their stacks.
func liveGoroutines() int {
	synctest.Wait()
	stacks := make([]byte, 16<<20)
	return bytes.Count(stacks[:runtime.Stack(stacks, true)], []byte(", synctest bubble "))
}

func TestUnknownKeyTimeouts(t *testing.T) {
	simulate(t, func(l *lab) {
		l.wantClosedAfter(l.dial(unknownKey), 10*time.Second)
		s := l.dial(unknownKey)
		time.Sleep(9 * time.Second)
		l.wantClosedAfter(l.hello(s), 10*time.Second)
		l.wantRefused("first-request-late", 1)

		s = l.dial(unknownKey)
		transport.Subscribe(l.Context(), s, wire.MethodFollow, nil)
		l.wantClosedAfter(s, 30*time.Second)
	})
}

func TestSessionEndsWhenItsKeyIsNoLongerKnown(t *testing.T) {
	simulate(t, func(l *lab) {
		ofWaiting, ofMember := l.hello(l.dial(waiting)), l.hello(l.dial(member))
		time.Sleep(time.Hour + time.Second)
		l.roles.Clear()
		l.wantClosedAfter(ofWaiting, 9*time.Second)
		l.hub.Recheck()
		l.wantClosedAfter(ofMember, 10*time.Second)
	})
}

func TestFleetSummaryOncePerConnection(t *testing.T) {
	simulate(t, func(l *lab) {
		s := l.dial(unknownKey)
		l.must(l.call(s, wire.MethodFleetSummary))
		l.wantCode(l.call(s, wire.MethodFleetSummary), wire.CodeRefusedByRule)
		l.hello(s)
	})
}

func TestOldestSessionOfAKeyIsClosed(t *testing.T) {
	for n, limit := range map[int]int{waiting: 4, member: 32} {
		simulate(t, func(l *lab) {
			oldest := l.dial(n)
			for range limit {
				l.must(oldest.Err())
				l.dial(n)
			}
			l.wantClosedAfter(oldest, 0)
			l.wantRefused("key-full", 1)
		})
	}
}

func TestReconnectingDoesNotResetTheRequestQuota(t *testing.T) {
	for n, limit := range map[int]int{waiting: 8, member: 64} {
		simulate(t, func(l *lab) {
			l.serve = func(_ context.Context, stream net.Conn) {
				netsim.WriteReply(stream, wire.StatusOK, nil)
				time.Sleep(time.Second)
			}
			s := l.dial(n)
			for range limit {
				l.hello(s)
			}
			s.Close(nil)
			s = l.dial(n)
			l.wantCode(l.call(s, wire.MethodHello), wire.CodeBusy)
			time.Sleep(2 * time.Second)
			l.hello(s)
		})
	}
}

func TestNonMembersMaySendLessThanMembers(t *testing.T) {
	for _, attack := range []func(net.Conn){
		func(conn net.Conn) { conn.Write(slices.Repeat(transport.Frame(transport.FramePing, 1, nil), 200)) },
		func(conn net.Conn) { send(conn, 1, wire.AppendRequest(nil, wire.MethodOrder, make([]byte, 99<<10))) },
	} {
		simulate(t, func(l *lab) {
			attack(l.raw(member))
			l.wantRefused("flood", 0)
			attack(l.raw(waiting))
			l.wantRefused("flood", 1)
		})
	}
}

func TestProtocolViolationsEndTheSession(t *testing.T) {
	follow := wire.AppendRequest(nil, wire.MethodFollow, nil)
	ping := transport.Frame(transport.FramePing, 1, nil)
	large := transport.Frame(transport.FrameData, 1, make([]byte, 17<<10))
	for name, attack := range map[string]func(net.Conn){
		"none":                 func(c net.Conn) { send(c, 1, follow) },
		"id of the wrong side": func(c net.Conn) { send(c, 2, follow) },
		"id in use":            func(c net.Conn) { send(c, 1, follow); send(c, 1, follow) },
		"split header":         func(c net.Conn) { send(c, 1, follow[:3]) },
		"window exceeded":      func(c net.Conn) { send(c, 1, slices.Concat(follow, make([]byte, 257<<10))) },
		"frame too large":      func(c net.Conn) { c.Write(large) },
		"unread pings":         func(c net.Conn) { c.Write(slices.Repeat(ping, 50_000)) },
	} {
		simulate(t, func(l *lab) {
			attack(l.raw(member))
			synctest.Wait()
			if open := len(l.hub.Sessions()) == 1; open != (name == "none") {
				l.Errorf("%s: open is %v", name, open)
			}
		})
	}
}

func TestOneKeyCannotFillMemory(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; make test-all runs it")
	}
	work := wire.AppendRequest(nil, wire.MethodOrder, make([]byte, 4<<20))
	for name, request := range map[string][]byte{
		"claimed length":    work[:wire.RequestHeaderSize],
		"unfinished bodies": work[:1<<20],
		"extra bytes":       append(wire.AppendRequest(nil, wire.MethodFollow, nil), make([]byte, 200<<10)...),
		"unread answers":    wire.AppendRequest(nil, wire.MethodMemberOp, nil),
	} {
		simulate(t, func(l *lab) {
			before := liveKiB()
			for range 16 {
				conn := l.raw(member)
				go io.Copy(io.Discard, conn)
				for i := range uint32(12) {
					send(conn, 2*i+1, request)
				}
			}
			if grown := (liveKiB() - before) >> 10; grown > 32 {
				l.Errorf("%s: memory grew by %d MiB", name, grown)
			}
			l.must(l.call(l.dial(otherMember), wire.MethodMemberOp))
		})
	}
}

func FuzzSession(f *testing.F) {
	f.Add(transport.Frame(transport.FrameOpen, 1, wire.AppendRequest(nil, wire.MethodFollow, []byte("x"))))
	f.Add(transport.Frame(transport.FrameData, 2, wire.AppendReply(nil, wire.StatusOK, []byte("[]"))))
	f.Fuzz(func(t *testing.T, input []byte) {
		simulate(t, func(l *lab) {
			conn := l.raw(member)
			go l.call(l.hub.Sessions()[0], wire.MethodMemberOp)
			synctest.Wait()
			conn.Write(input)
			synctest.Wait()
		})
	})
}
