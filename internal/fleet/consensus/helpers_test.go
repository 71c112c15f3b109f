package consensus

import (
	"context"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
)

var (
	founder = fleet.NewMember{ID: "n-a", Key: identity.NewPrivateKey([32]byte{1}).Public(), Format: fleet.Format}
	change  = fleet.Command{Payload: fleet.Audit{What: "test", Subject: "x"}}
)

// network connects voters in memory.
type network struct{ listeners sync.Map }

type listener struct {
	network  *network
	incoming chan net.Conn
	open     context.Context
	close    func()
}

func (n *network) listen(id string) *listener {
	l := &listener{network: n, incoming: make(chan net.Conn)}
	l.open, l.close = context.WithCancel(context.Background())
	n.listeners.Store(id, l)
	return l
}

func (l *listener) Dial(_ context.Context, id string) (net.Conn, error) {
	found, ok := l.network.listeners.Load(id)
	if !ok {
		return nil, net.ErrClosed
	}
	peer := found.(*listener)
	near, far := net.Pipe()
	context.AfterFunc(l.open, func() { near.Close() })
	context.AfterFunc(peer.open, func() { far.Close() })
	select {
	case peer.incoming <- far:
		return near, nil
	case <-peer.open.Done():
		return nil, net.ErrClosed
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.incoming:
		return conn, nil
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.close()
	return nil
}

// testFleet runs voters. n-a is the founder.
type testFleet struct {
	testing.TB
	network network
	dir     string
	open    map[string]*Consensus
}

func newTestFleet(t testing.TB) *testFleet {
	q := &testFleet{TB: t, dir: t.TempDir(), open: map[string]*Consensus{}}
	t.Cleanup(func() {
		for id := range q.open {
			q.stop(id)
		}
	})
	return q
}

// simulate runs a test in virtual time. The test fails if it leaks a goroutine.
func simulate(t *testing.T, test func(*testFleet)) {
	synctest.Test(t, func(t *testing.T) { test(newTestFleet(t)) })
}

func (q *testFleet) path(id, name string) string { return filepath.Join(q.dir, id, name) }

func (q *testFleet) tryStart(id string, options ...func(*Config)) error {
	cfg := Config{Dir: q.path(id, ""), NodeID: id, FleetID: "office", Layer: q.network.listen(id), NoSync: true}
	if id == founder.ID {
		cfg.Bootstrap = &Bootstrap{Created: 1, Voter: founder}
	}
	for _, option := range options {
		option(&cfg)
	}
	c, err := Open(q.Context(), cfg)
	if err == nil {
		q.open[id] = c
	}
	return err
}

func (q *testFleet) start(id string, options ...func(*Config)) *Consensus {
	q.Helper()
	q.must(q.tryStart(id, options...))
	return q.open[id]
}

func (q *testFleet) stop(id string) {
	q.Helper()
	q.must(q.open[id].Close())
	delete(q.open, id)
}

func (q *testFleet) restart(ids ...string) {
	q.Helper()
	for _, id := range ids {
		q.stop(id)
		q.start(id)
	}
}

func promoting(cfg *Config) { cfg.Promoting = true }

func (q *testFleet) promote(leader *Consensus, id string, options ...func(*Config)) *Consensus {
	q.Helper()
	c := q.start(id, append(options, promoting)...)
	q.must(leader.AddNonvoter(q.Context(), id))
	q.must(leader.AddVoter(q.Context(), id))
	q.commits()
	return c
}

func (q *testFleet) apply(c *Consensus, count int) {
	q.Helper()
	for range count {
		_, err := c.Apply(q.Context(), change)
		q.must(err)
	}
}

// commits waits until a new command has reached every running voter.
func (q *testFleet) commits() {
	q.Helper()
	var revision uint64
	q.want("a leader commits", func() bool {
		for _, c := range q.open {
			if result, err := c.Apply(q.Context(), change); err == nil {
				revision = result.Revision
			}
		}
		return revision > 0
	})
	for id, c := range q.open {
		q.want(id+" applies it", func() bool { return c.Revision() == revision })
	}
}

func (q *testFleet) must(err error) {
	q.Helper()
	if err != nil {
		q.Fatal(err)
	}
}

func (q *testFleet) want(what string, done func() bool) {
	q.Helper()
	for start := time.Now(); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Since(start) > 30*time.Second {
			q.Fatalf("timed out: %s", what)
		}
	}
}
