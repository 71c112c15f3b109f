package node

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"net"
	"testing"
	"time"

	"pace-node/internal/formation"
	"pace-node/internal/netio"
	"pace-node/internal/wire"
)

// liar answers under a voter's key. It sends push to followers, or calls everybody revoked if push is nil.
type liar struct {
	mute
	hello, push []byte
}

func (l liar) ServeStream(_ context.Context, _ *netio.Session, stream net.Conn) {
	defer stream.Close()
	switch verb, _, _ := netio.ReadRequest(stream); {
	case verb.Verb == wire.VerbHello:
		netio.WriteReply(stream, wire.StatusOK, l.hello)
	case l.push == nil:
		netio.WriteError(stream, wire.NewError(wire.CodeRevoked, "7", ""))
	case verb.Verb == wire.VerbFollow:
		netio.WriteReply(stream, wire.StatusOK, nil)
		netio.WriteReply(stream, wire.StatusPush, l.push)
	}
}

// lieAs replaces machine i with a liar for some time.
func (s *sim) lieAs(i int, push []byte, during time.Duration) {
	s.expect = append(s.expect, "id=consensus-leader-silent", "id=own-key-revoked")
	n := s.nodes[i]
	hello, err := json.Marshal(n.ownHello())
	s.must(err)
	s.halt(i)
	listener, err := s.config(i).Network.Listen(endpointOf(i))
	s.must(err)
	hub := netio.NewHub(netio.HubConfig{Key: n.key, Handler: liar{hello: hello, push: push}})
	defer hub.Close()
	go hub.Serve(listener)
	time.Sleep(during)
}

// stateAtRevision returns a push of n's state with a false revision.
func stateAtRevision(n *Node, revision uint64) []byte {
	const magicAndFormat, head = 12, 52
	v := n.View()
	field := func(r uint64) []byte { return fmt.Appendf(nil, `"revision":%d`, r) }
	body := bytes.Replace(v.Snapshot()[head:], field(v.Revision()), field(revision), 1)
	sum := sha256.Sum256(body)
	state := binary.BigEndian.AppendUint64(v.Snapshot()[:magicAndFormat], uint64(len(body)))
	state = append(append(state, sum[:]...), body...)
	chunk := wire.SnapshotChunk{Revision: revision, Count: 1, Digest: sha256.Sum256(state), Bytes: state}
	return chunk.Append(nil)
}

// takesWork reports whether n follows the leader and accepts its leases.
func (s *sim) takesWork(n, leader *Node) bool {
	body := []byte("{}")
	lease, err := leader.lease(n.id, wire.StepCSR, body)
	s.must(err)
	work := wire.WorkRequest{Step: wire.StepCSR, Lease: lease, Body: body}
	return follows(n, leader) &&
		leader.callMember(s.t.Context(), n.id, wire.VerbWork, work, new(wire.WorkAnswer)) == nil
}

func (s *sim) refetch(n, leader *Node) error {
	request := acceptRequest(leader)
	request.Endpoint = leader.fcEndpoint()
	_, err := typed(n, request)
	return err
}

func TestSimRecoverUndoesAVotersLie(t *testing.T) {
	for name, lie := range map[string]func(*Node) []byte{
		"revoked":  func(*Node) []byte { return nil },
		"revision": func(n *Node) []byte { return stateAtRevision(n, math.MaxUint64-1) },
		"term": func(n *Node) []byte {
			beat := wire.Heartbeat{Cluster: n.View().Cluster(), Term: math.MaxUint64, LeaderID: n.id,
				LeaderEndpoint: n.fcEndpoint()}
			return beat.Append(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 901, func(t *testing.T, s *sim) {
				leader := s.voters(3)
				bad := s.nodes[2]
				s.joined(leader, s.boot(3))
				s.joined(leader, s.boot(4)) // After a false revocation, one victim asks to join the other.
				s.cut(func(i, j int) bool { return min(i, j) < 2 && max(i, j) > 2 })
				s.lieAs(2, lie(bad), 3*time.Minute)
				s.cut(nil)
				s.must(s.cluster(leader, forget(bad)))
				time.Sleep(time.Minute)
				for _, i := range []int{3, 4} {
					if s.takesWork(s.nodes[i], leader) {
						t.Fatal("control: the lie had no effect")
					}
					s.must(s.refetch(s.nodes[i], leader))
					works := func() bool { return s.takesWork(s.nodes[i], leader) }
					s.want(time.Minute, "the learner works again", works)
					s.halt(i)
					s.boot(i)
					s.want(time.Minute, "it works after a restart", works)
					if _, raised := condition(s.nodes[i], "own-key-revoked"); raised {
						t.Error("it still reports a revoked key")
					}
				}
			})
		})
	}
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
