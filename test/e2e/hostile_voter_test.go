//go:build e2e

package e2e

import (
	"io"
	"math"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pace-node/internal/wire"
)

// dialOnly is a raft.StreamLayer that accepts no connections.
type dialOnly struct {
	dial   func() (net.Conn, error)
	closed chan struct{}
}

func (d dialOnly) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) { return d.dial() }
func (d dialOnly) Accept() (net.Conn, error)                                { <-d.closed; return nil, net.ErrClosed }
func (d dialOnly) Close() error                                             { close(d.closed); return nil }
func (d dialOnly) Addr() net.Addr                                           { return &net.TCPAddr{} }

// A thief sends malformed raft messages with a voter's key. The other two voters must still restart and commit.
func TestHostileVoterLeavesNoDamage(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 3)
	a := l.hosts[0].start(t, "alder")
	nextSecond(t)
	victim, stolen := l.hosts[1].joined(t, a, "birch"), l.hosts[2].joined(t, a, "cedar")
	victim.promoted(a)
	stolen.promoted(a)
	victim.follows(a)
	stream := wire.RaftStreamHeader{Cluster: a.fleetID(), Source: stolen.id(), Target: victim.id()}
	stolen.kill()
	thief := raft.NewNetworkTransport(dialOnly{closed: make(chan struct{}), dial: func() (net.Conn, error) {
		conn := raftDial(t, stolen.host, net.JoinHostPort(victim.host.addr.String(), "6680"), stolen.key())
		_, err := conn.Write(stream.Append(nil))
		return conn, err
	}}, 0, time.Minute, io.Discard)
	defer thief.Close()

	const term = 1000
	id := []byte(stream.Source)
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: id, Addr: id}
	send := func(entries ...*raft.Log) error {
		r := raft.AppendEntriesRequest{RPCHeader: header, Term: term, Entries: entries}
		return thief.AppendEntries("", "", &r, new(raft.AppendEntriesResponse))
	}
	install := func(size int64) error {
		voters := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(id), Address: raft.ServerAddress(id)}}}
		r := raft.InstallSnapshotRequest{RPCHeader: header, SnapshotVersion: 1, Term: term, Size: size,
			LastLogIndex: 1000, LastLogTerm: term, ConfigurationIndex: 1}
		r.Configuration = raft.EncodeConfiguration(voters)
		junk := io.LimitReader(rand.NewChaCha8([32]byte{}), size)
		return thief.InstallSnapshot("", "", &r, new(raft.InstallSnapshotResponse), junk)
	}
	vote := raft.RequestVoteRequest{RPCHeader: header, Term: math.MaxUint64, LeadershipTransfer: true}
	for name, err := range map[string]error{
		"nil entry":          send(nil),
		"unknown type":       send(&raft.Log{Index: 1, Term: term, Type: 99}),
		"junk configuration": send(&raft.Log{Index: 1, Term: term, Type: raft.LogConfiguration, Data: []byte("junk")}),
		"junk snapshot":      install(100),
		"huge snapshot":      install(600 << 20),
		"last term":          thief.RequestVote("", "", &vote, new(raft.RequestVoteResponse)),
	} {
		if err == nil {
			t.Errorf("%s: accepted", name)
		}
		t.Logf("%s: %v", name, err)
	}
	if err := send(); err != nil {
		t.Fatalf("control: a valid heartbeat failed: %v", err)
	}

	for _, n := range []*node{a, victim} {
		n.kill()
		n.start()
		n.ready()
	}
	until(t, "the fleet commits", func() (bool, string) {
		out, err := a.pacectl("set", "enrollment.per-source=9")
		return err == nil, out
	})
}
