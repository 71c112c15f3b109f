package transport_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
	"pace-node/test/netsim"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The machines of a lab. Each number stands for a key and an address.
const (
	server = iota + 1
	member
	otherMember
	waiting // has a join request, but is not a member
	unknownKey
	endpoint = "10.0.0.1:6674"
)

func key(n int) identity.PrivateKey { return identity.NewPrivateKey([32]byte{byte(n), byte(n >> 8)}) }
func addr(n int) netip.Addr         { return netip.AddrFrom4([4]byte{10, 0, byte(n >> 8), byte(n)}) }

// lab is a server's hub on a simulated network.
type lab struct {
	*testing.T
	net    *netsim.Net
	hub    *transport.Hub
	roles  sync.Map                        // key → member or waiting
	counts sync.Map                        // reason → *atomic.Uint64
	serve  func(context.Context, net.Conn) // replaces the default handler
}

func simulate(t *testing.T, test func(*lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{T: t, net: netsim.NewNet()}
		for n, role := range map[int]int{member: member, otherMember: member, waiting: waiting} {
			l.roles.Store(key(n).Public(), role)
		}
		l.hub = l.newHub(server, server)
		go l.hub.Serve(l.listen(endpoint))
		test(l)
	})
}

func (l *lab) must(err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

func (l *lab) listen(endpoint string) net.Listener {
	listener, err := l.net.Listen(netip.MustParseAddrPort(endpoint))
	l.must(err)
	return listener
}

func (l *lab) newHub(n, from int) *transport.Hub {
	hub := transport.NewHub(transport.HubConfig{
		Key: key(n), Serve: l.handle, Refused: l.noteRefusal, Dialer: l.net.Dialer(addr(from)),
		Admission: transport.Admission{
			Known:  func(k identity.PublicKey) bool { _, ok := l.roles.Load(k); return ok },
			Member: func(k identity.PublicKey) bool { role, _ := l.roles.Load(k); return role == member },
		},
	})
	l.Cleanup(hub.Close)
	return hub
}

func (l *lab) dial(n int) *transport.Session { return l.dialFrom(n, n) }

func (l *lab) dialFrom(n, from int) *transport.Session {
	s, err := l.newHub(n, from).Dial(l.Context(), endpoint, nil)
	l.must(err)
	synctest.Wait()
	return s
}

func (l *lab) tcp(from int, to string) net.Conn {
	conn, err := l.net.Dialer(addr(from))(l.Context(), "tcp", to)
	l.must(err)
	l.Cleanup(func() { conn.Close() })
	return conn
}

// raw returns a connection on which the test writes frames itself.
func (l *lab) raw(n int) net.Conn {
	conn := tls.Client(l.tcp(n, endpoint), transport.TLSConfig(key(n), transport.ProtocolSession, nil))
	l.must(conn.Handshake())
	synctest.Wait()
	return conn
}

// handle echoes the request. Status gets a large answer, and Follow a push and an open stream.
func (l *lab) handle(ctx context.Context, _ *transport.Session, stream net.Conn) {
	if l.serve != nil {
		l.serve(ctx, stream)
		return
	}
	method, payload, err := netsim.ReadRequest(stream)
	if err != nil {
		return
	}
	if method.Method == wire.MethodMemberOp {
		payload = make([]byte, wire.MaxAnswer)
	}
	netsim.WriteReply(stream, wire.StatusOK, payload)
	if method.Method == wire.MethodFollow {
		netsim.WriteReply(stream, wire.StatusPush, payload)
		<-ctx.Done()
	}
}

func (l *lab) call(s *transport.Session, method wire.Method) error {
	_, err := transport.Call(l.Context(), s, method, nil)
	return err
}

func (l *lab) hello(s *transport.Session) *transport.Session {
	l.Helper()
	l.must(l.call(s, wire.MethodHello))
	synctest.Wait()
	return s
}

func (l *lab) wantCode(err error, code wire.ErrorCode) {
	l.Helper()
	if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != code {
		l.Errorf("got %v, want %v", err, code)
	}
}

func (l *lab) refused(reason string) *atomic.Uint64 {
	count, _ := l.counts.LoadOrStore(reason, new(atomic.Uint64))
	return count.(*atomic.Uint64)
}

func (l *lab) noteRefusal(reason string) { l.refused(reason).Add(1) }

func (l *lab) wantRefused(reason string, want uint64) {
	l.Helper()
	synctest.Wait()
	if got := l.refused(reason).Load(); got != want {
		l.Errorf("%v: counted %d, want %d", reason, got, want)
	}
}

func (l *lab) wantClosedAfter(s *transport.Session, want time.Duration) {
	l.Helper()
	start := time.Now()
	<-s.Done()
	if got := time.Since(start); got != want {
		l.Errorf("closed after %v, want %v", got, want)
	}
}

// liveKiB returns the reachable heap and the stacks of the whole process. Do not use it in parallel tests.
func liveKiB() int {
	synctest.Wait()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int((m.HeapAlloc + m.StackInuse) >> 10)
}
