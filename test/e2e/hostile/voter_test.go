//go:build e2e

package hostile

import (
	"crypto/tls"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pace-node/internal/format/wire"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/transport"
	"pace-node/test/lab"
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

// dialRaft speaks raft to the victim. It uses the key of one machine, and claims to be the machine with the given id.
func dialRaft(t *testing.T, victim, keyOwner *lab.Node, id string) *raft.NetworkTransport {
	_, key, err := statedir.PeekKey(keyOwner.Dir)
	lab.Check(t, err)
	header := wire.RaftStreamHeader{FleetID: victim.Fleet().ID, Source: id, Target: victim.Status().ID}
	dial := func() (net.Conn, error) {
		raw, err := keyOwner.Host.Dial(t.Context(), "tcp", victim.Host.Addr+":6680")
		lab.Check(t, err)
		conn := tls.Client(raw, transport.TLSConfig(key, transport.ProtocolRaft, nil))
		_, err = conn.Write(header.Append(nil))
		return conn, err
	}

	client := raft.NewNetworkTransport(dialOnly{dial, make(chan struct{})}, 0, time.Minute, io.Discard)
	t.Cleanup(func() { client.Close() })
	return client
}

// term is plausible, and higher than the fleet's.
const term = 1000

func rpcHeader(id string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}
}

func appendEntries(client *raft.NetworkTransport, id string, entries ...*raft.Log) error {
	request := raft.AppendEntriesRequest{RPCHeader: rpcHeader(id), Term: term, Entries: entries}
	return client.AppendEntries("", "", &request, new(raft.AppendEntriesResponse))
}

func TestOnlyVotersSpeakRaft(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	victim, voter := lan.Host().Node("alder"), lan.Host().Node("birch")
	lab.Voters(victim, voter)
	voterID := voter.Status().ID

	for _, n := range []*lab.Node{lan.Host().Node("learner").Join(victim), lan.Host().Node("stranger").Start()} {
		for _, id := range []string{n.Status().ID, voterID} {
			if appendEntries(dialRaft(t, victim, n, id), id) == nil {
				t.Errorf("a %s's heartbeat as %s was accepted", n.Name, id)
			}
		}
	}
	lab.Check(t, appendEntries(dialRaft(t, victim, voter, voterID), voterID))
}

// A thief sends malformed raft messages with a voter's key. The other two voters must still restart and commit.
func TestHostileVoterLeavesNoDamage(t *testing.T) {
	t.Parallel()
	voters := lab.NewLAN(t).ThreeVoters()
	alder, victim, stolen := voters[0], voters[1], voters[2]
	victim.Follows(alder)
	id := stolen.Status().ID
	stolen.Kill()

	thief := dialRaft(t, victim, stolen, id)
	send := func(entries ...*raft.Log) error { return appendEntries(thief, id, entries...) }
	install := func(size int64) error {
		servers := []raft.Server{{ID: raft.ServerID(id), Address: raft.ServerAddress(id)}}
		request := raft.InstallSnapshotRequest{
			RPCHeader: rpcHeader(id), SnapshotVersion: 1, Term: term, Size: size, LastLogIndex: 1000, LastLogTerm: term,
			ConfigurationIndex: 1, Configuration: raft.EncodeConfiguration(raft.Configuration{Servers: servers}),
		}
		junk := io.LimitReader(rand.NewChaCha8([32]byte{}), size)
		return thief.InstallSnapshot("", "", &request, new(raft.InstallSnapshotResponse), junk)
	}
	vote := raft.RequestVoteRequest{RPCHeader: rpcHeader(id), Term: math.MaxUint64, LeadershipTransfer: true}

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
	}
	if err := send(); err != nil {
		t.Fatalf("control: a valid heartbeat failed: %v", err)
	}

	alder.Kill()
	victim.Kill()
	alder.Start().Commit(victim.Start())
}
