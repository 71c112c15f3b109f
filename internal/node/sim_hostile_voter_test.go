package node

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/formation"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// liar answers under a voter's key. It sends pushes to followers, or calls everybody revoked if there are none.
type liar struct {
	mute
	hello  []byte
	pushes [][]byte
}

func (l liar) ServeStream(_ context.Context, _ *transport.Session, stream net.Conn) {
	defer stream.Close()
	switch verb, _, _ := transport.ReadRequest(stream); {
	case verb.Verb == wire.VerbHello:
		transport.WriteReply(stream, wire.StatusOK, l.hello)
	case l.pushes == nil:
		transport.WriteError(stream, wire.NewError(wire.CodeRevoked, "7", ""))
	case verb.Verb == wire.VerbFollow:
		transport.WriteReply(stream, wire.StatusOK, nil)
		for _, push := range l.pushes {
			transport.WriteReply(stream, wire.StatusPush, push)
		}
	}
}

// lieAs replaces machine i with a liar for some time.
func (s *sim) lieAs(i int, pushes [][]byte, during time.Duration) {
	s.expect = append(s.expect, "id=consensus-leader-silent", "id=own-key-revoked")
	n := s.nodes[i]
	hello, err := json.Marshal(n.ownHello())
	s.must(err)
	s.halt(i)
	listener, err := s.config(i).Network.Listen(endpointOf(i))
	s.must(err)
	hub := transport.NewHub(transport.HubConfig{Key: n.key, Handler: liar{hello: hello, pushes: pushes}})
	defer hub.Close()
	go hub.Serve(listener)
	time.Sleep(during)
}

// forgedState returns the pushes of n's state with a false revision and extra empty members.
func forgedState(n *Node, revision uint64, extra int) (pushes [][]byte) {
	const magicAndFormat, head, members = 12, 52, `"members":[`
	v := n.View()
	field := func(r uint64) []byte { return fmt.Appendf(nil, `"revision":%d`, r) }
	body := bytes.Replace(v.Snapshot()[head:], field(v.Revision()), field(revision), 1)
	body = bytes.Replace(body, []byte(members), []byte(members+strings.Repeat("{}, ", extra)), 1)
	sum := sha256.Sum256(body)
	state := binary.BigEndian.AppendUint64(v.Snapshot()[:magicAndFormat], uint64(len(body)))
	state = append(append(state, sum[:]...), body...)
	parts := slices.Collect(slices.Chunk(state, wire.SnapshotChunkSize))
	chunk := wire.SnapshotChunk{Revision: revision, Count: uint32(len(parts)), Digest: sha256.Sum256(state)}
	for i, part := range parts {
		chunk.Index, chunk.Bytes = uint32(i), part
		pushes = append(pushes, chunk.Append(nil))
	}
	return pushes
}

func (s *sim) refetch(n, leader *Node) error {
	request := acceptRequest(leader)
	request.Endpoint = leader.fcEndpoint()
	_, err := typed(n, request)
	return err
}

func TestSimRecoverCannotUndoARealRemoval(t *testing.T) {
	simulate(t, 902, func(t *testing.T, s *sim) {
		s.expect = append(s.expect, "id=own-key-revoked")
		leader, removed := s.voters(1), s.boot(1)
		s.joined(leader, removed)
		s.must(s.cluster(leader, forget(removed)))
		s.want(time.Minute, "it leaves", func() bool { return removed.Mode() == formation.Solitary })
		s.refusedWith(s.refetch(removed, leader), "--reset-identity")
	})
}

func TestSimOneVoterCannotRevokeTheOthers(t *testing.T) {
	simulate(t, 903, func(t *testing.T, s *sim) {
		s.voters(4)
		s.halt(3) // Voters ask each other about their membership only while they have no leader.
		s.lieAs(2, nil, time.Minute)
		if s.nodes[0].Mode() != formation.Voter || s.nodes[1].Mode() != formation.Voter {
			t.Fatalf("a voter believed the liar: %s", s.modes())
		}
		s.cut(between(0, 1))
		s.boot(2)
		s.lieAs(2, nil, 2*time.Minute)
		if s.nodes[0].Mode() == formation.Voter {
			t.Error("control: a voter stayed although nobody contradicted the liar")
		}
	})
}

func TestSimFalselyRevokedVoterReturns(t *testing.T) {
	simulate(t, 904, func(t *testing.T, s *sim) {
		leader := s.voters(5)
		victim, bad := s.nodes[3], s.nodes[4]
		s.cut(between(3, 0, 1, 2))
		s.lieAs(4, nil, 2*time.Minute)
		s.cut(nil)
		s.must(s.cluster(leader, forget(bad)))
		s.must(s.refetch(victim, leader))
		s.want(2*time.Minute, "it votes again", func() bool {
			return victim.Mode() == formation.Voter && victim.View().Digest() == leader.View().Digest()
		})
	})
}
