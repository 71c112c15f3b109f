package consensus

import (
	"bytes"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"pace-node/internal/fleet"
)

// thief has stolen the key of the voter n-c, and sends forged raft messages to n-b.
type thief struct {
	*raft.NetworkTransport
	q *testFleet
}

var thiefHeader = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n-c"), Addr: []byte("n-c")}

// withThief forms three voters and replaces the third. After the attack, the other two must restart and commit.
func withThief(t *testing.T, attack func(thief)) {
	simulate(t, func(q *testFleet) {
		a := q.start("n-a")
		b := q.promote(a, "n-b")
		q.promote(a, "n-c")
		q.commits()
		q.must(b.raft.Snapshot().Error())
		q.stop("n-c")
		stream := streamLayer{q.network.listen("n-c"), "n-c"}
		h := thief{raft.NewNetworkTransportWithLogger(stream, 0, time.Second, hclog.NewNullLogger()), q}
		defer h.Close()
		attack(h)
		h.Close()
		q.restart("n-a", "n-b")
		q.commits()
	})
}

func (h thief) append(edit func(*raft.Log)) error {
	b := h.q.open["n-b"]
	r := raft.AppendEntriesRequest{RPCHeader: thiefHeader, Term: b.Term() + 1, PrevLogEntry: b.raft.LastIndex(),
		PrevLogTerm: b.Term(), LeaderCommitIndex: math.MaxUint64, Entries: []*raft.Log{nil}}
	if edit != nil {
		r.Entries[0] = &raft.Log{Index: r.PrevLogEntry + 1, Term: r.Term, Data: fleet.EmptyCommand(1)}
		edit(r.Entries[0])
	}
	return h.AppendEntries("n-b", "n-b", &r, new(raft.AppendEntriesResponse))
}

func (h thief) vote(term uint64) error {
	r := raft.RequestVoteRequest{RPCHeader: thiefHeader, Term: term, LeadershipTransfer: true}
	return h.RequestVote("n-b", "n-b", &r, new(raft.RequestVoteResponse))
}

type forgedSnapshot struct {
	raft.InstallSnapshotRequest
	body io.Reader
}

func (s *forgedSnapshot) set(state []byte) {
	s.body, s.Size = bytes.NewReader(state), int64(len(state))
}

func (h thief) install(edit func(*forgedSnapshot)) error {
	b := h.q.open["n-b"]
	s := forgedSnapshot{InstallSnapshotRequest: raft.InstallSnapshotRequest{RPCHeader: thiefHeader, SnapshotVersion: 1,
		Term: b.Term() + 1, LastLogIndex: b.raft.LastIndex(), LastLogTerm: b.Term(), ConfigurationIndex: 1,
		Configuration: raft.EncodeConfiguration(b.raft.GetConfiguration().Configuration())}}
	s.set(b.View().Snapshot())
	edit(&s)
	return h.InstallSnapshot("n-b", "n-b", &s.InstallSnapshotRequest, new(raft.InstallSnapshotResponse), s.body)
}

// refused checks that a message failed before raft saw it. Every message has a higher term, which raft would adopt.
func (h thief) refused(name string, send func() error) {
	b := h.q.open["n-b"]
	term := b.Term()
	if err := send(); err == nil || b.Term() != term {
		h.q.Fatalf("%s: error %v, term %d became %d", name, err, term, b.Term())
	}
}

func TestHostileEntriesAreRefused(t *testing.T) {
	withThief(t, func(h thief) {
		nobody := raft.EncodeConfiguration(raft.Configuration{})
		for name, edit := range map[string]func(*raft.Log){
			"nil":                nil,
			"unknown type":       func(e *raft.Log) { e.Type = 99 },
			"obsolete type":      func(e *raft.Log) { e.Type = raft.LogAddPeerDeprecated },
			"junk configuration": func(e *raft.Log) { e.Type = raft.LogConfiguration },
			"no voters":          func(e *raft.Log) { e.Type, e.Data = raft.LogConfiguration, nobody },
			"junk command":       func(e *raft.Log) { e.Data = []byte("junk") },
			"gap":                func(e *raft.Log) { e.Index++ },
			"future term":        func(e *raft.Log) { e.Term++ },
			"too large":          func(e *raft.Log) { e.Type, e.Data = raft.LogNoop, make([]byte, fleet.MaxCommand+1) },
		} {
			h.refused(name, func() error { return h.append(edit) })
		}
		b := h.q.open["n-b"]
		before := b.Revision()
		h.q.must(h.append(func(*raft.Log) {}))
		h.q.want("control: a valid entry is applied", func() bool { return b.Revision() == before+1 })
	})
}

func TestHostileSnapshotsAreRefused(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; make test-all runs it")
	}
	withThief(t, func(h thief) {
		other := fleet.New()
		found := fleet.Command{Payload: fleet.Create{FleetID: "other", Created: 1, Voter: founder}}
		_, err := other.Apply(found.Encode())
		h.q.must(err)
		huge := &io.LimitedReader{R: rand.NewChaCha8([32]byte{}), N: 600 << 20}
		for name, edit := range map[string]func(*forgedSnapshot){
			"junk":               func(s *forgedSnapshot) { s.set([]byte("junk")) },
			"600 MiB":            func(s *forgedSnapshot) { s.body, s.Size = huge, huge.N },
			"another fleet":      func(s *forgedSnapshot) { s.set(other.View().Snapshot()) },
			"junk configuration": func(s *forgedSnapshot) { s.Configuration = []byte("junk") },
			"last index":         func(s *forgedSnapshot) { s.LastLogIndex = math.MaxUint64 },
			"old index":          func(s *forgedSnapshot) { s.LastLogIndex = 1 },
			"last term":          func(s *forgedSnapshot) { s.Term = math.MaxUint64 },
			"future term":        func(s *forgedSnapshot) { s.LastLogTerm = s.Term + 1 },
		} {
			h.refused(name, func() error { return h.install(edit) })
		}
		if huge.N < 599<<20 {
			h.q.Error("the body of an oversized snapshot was read")
		}
		h.q.must(h.install(func(*forgedSnapshot) {})) // control
	})
}

func TestFalseNewerFormatEndsWithARestart(t *testing.T) {
	state := append([]byte("pace-fs\n\xff"), make([]byte, 64)...)
	for _, send := range []func(thief) error{
		func(h thief) error { return h.append(func(e *raft.Log) { e.Data = fleet.EmptyCommand(99) }) },
		func(h thief) error { return h.install(func(s *forgedSnapshot) { s.set(state) }) },
	} {
		withThief(t, func(h thief) {
			h.refused("newer format", func() error { return send(h) })
			if err := h.q.open["n-b"].Err(); !errors.Is(err, ErrFormatNewer) {
				h.q.Errorf("the voter does not ask for an upgrade: %v", err)
			}
		})
	}
}

func TestImplausibleTermsAreRefused(t *testing.T) {
	withThief(t, func(h thief) {
		h.refused("vote", func() error { return h.vote(math.MaxUint64) })
		h.refused("heartbeat", func() error {
			r := raft.AppendEntriesRequest{RPCHeader: thiefHeader, Term: math.MaxUint64}
			return h.AppendEntries("n-b", "n-b", &r, new(raft.AppendEntriesResponse))
		})
		h.q.stop("n-a")
		for preVotes, votes := 0, 0; votes < 2; {
			switch rpc := <-h.Consumer(); r := rpc.Command.(type) {
			case *raft.RequestPreVoteRequest:
				answer := raft.RequestPreVoteResponse{Term: r.Term, Granted: true}
				if preVotes++; preVotes == 1 {
					answer.Term = math.MaxUint64
				}
				rpc.Respond(&answer, nil)
			case *raft.RequestVoteRequest:
				votes++
				rpc.Respond(&raft.RequestVoteResponse{Term: math.MaxUint64}, nil)
			}
			if h.q.open["n-b"].Term() == math.MaxUint64 {
				h.q.Fatal("the candidate adopted the term of an answer")
			}
		}
		h.q.start("n-a")
	})
}

// The limit must not split honest voters, even if the thief raises one voter's term as fast as it can.
func TestVotersCatchUpWithARaisedTerm(t *testing.T) {
	withThief(t, func(h thief) {
		h.q.stop("n-a")
		for step := range uint64(5) {
			h.q.must(h.vote((step+2)*ceilingStep - 1))
			time.Sleep(time.Second)
		}
		h.q.start("n-a")
	})
}

func TestLongAbsentVoterCatchesUpAndRestarts(t *testing.T) {
	withThief(t, func(h thief) {
		q := h.q
		q.must(h.vote(1e9)) // decades of elections
		h.Close()
		q.commits()
		for _, c := range q.open {
			for n := 0; c.IsLeader() && n < trailingLogs+40; n++ {
				_, err := c.Apply(q.Context(), change)
				q.must(err)
			}
			q.must(c.raft.Snapshot().Error())
		}
		q.start("n-c")
		q.commits()
		q.restart("n-c")
	})
}

func TestCloseDuringAStalledSnapshot(t *testing.T) {
	simulate(t, func(q *testFleet) {
		q.start("n-a")
		layer := streamLayer{q.network.listen("n-x"), "n-x"}
		sender := raft.NewNetworkTransport(layer, 1, time.Hour, io.Discard)
		defer sender.Close()
		body, stalled := io.Pipe()
		defer stalled.Close()

		go sender.InstallSnapshot("n-a", "n-a", &raft.InstallSnapshotRequest{
			SnapshotVersion: raft.SnapshotVersionMax, Size: 2 << 20,
			Configuration: raft.EncodeConfiguration(onlyVoter("n-x")),
		}, new(raft.InstallSnapshotResponse), body)
		stalled.Write(make([]byte, 1<<20))

		defer time.AfterFunc(time.Minute, func() { q.Error("Close hangs"); sender.Close() }).Stop()
		q.stop("n-a")
	})
}
