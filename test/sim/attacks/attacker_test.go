// Package attacks tests the claims of docs/security/threat-model.md against whole nodes.
package attacks

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

const (
	verified   = "pace_discovery_proofs_verified_total"
	forged     = "pace_discovery_proofs_refused_forged_total"
	replayed   = "pace_discovery_proofs_refused_replayed_total"
	expired    = "pace_discovery_proofs_refused_expired_total"
	notIssued  = "pace_discovery_proofs_refused_not_issued_total"
	unknownKey = "pace_discovery_proofs_refused_unknown_key_total"
	revokedKey = "pace_discovery_proofs_refused_revoked_key_total"
	malformed  = "pace_discovery_datagrams_malformed_total"
	evicted    = "pace_discovery_beacons_over_bound_total"

	foreignFleet = "foreign-fleet-visible"
)

var attackerAddr = sim.Addr(100)

// attacker records all datagrams, and sends any datagram from any address.
type attacker struct {
	s    *sim.Sim
	port *netsim.Port
	key  identity.PrivateKey
	sent int // bytes

	mu       sync.Mutex
	recorded []netsim.Frame
}

// newAttacker attaches an attacker. At the end of the test, it must not have caused more bytes than it sent.
func newAttacker(s *sim.Sim) *attacker {
	x := &attacker{s: s, port: s.UDP.Attach(attackerAddr, 6681), key: sim.Key(0)}
	s.UDP.Hostile(func(f netsim.Frame) []netsim.Frame {
		x.mu.Lock()
		defer x.mu.Unlock()
		f.Bytes = bytes.Clone(f.Bytes)
		x.recorded = append(x.recorded, f)
		return []netsim.Frame{f}
	})
	s.Cleanup(func() {
		answered := 0
		for _, f := range x.recording() {
			if !f.Broadcast && !f.To.Addr().Less(attackerAddr) {
				answered += len(f.Bytes)
			}
		}
		if answered > x.sent {
			s.Errorf("%d bytes were answered with %d bytes", x.sent, answered)
		}
	})
	return x
}

// attack starts a fleet of two and an attacker. The fleet's state must be the same at the end of the test.
func attack(s *sim.Sim) (voter, learner *sim.Machine, x *attacker) {
	voter, learner = s.Pair()
	s.Soon(authenticates(voter, 1), authenticates(learner, 1))
	time.Sleep(2 * time.Second)
	before := voter.View().Digest()
	s.Cleanup(func() { s.Equal(learner.View().Digest(), before) })
	return voter, learner, newAttacker(s)
}

// authenticates checks how many members have proven their key to m.
func authenticates(m *sim.Machine, count int) sim.Check {
	return func() bool { return m.Status().Peers.Authenticated == count }
}

func (x *attacker) recording() []netsim.Frame {
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.Clone(x.recorded)
}

func (x *attacker) sendFrom(from, to netip.AddrPort, datagram []byte) {
	x.sent += len(datagram)
	x.s.UDP.Inject(netsim.Frame{From: from, To: to, Bytes: datagram})
	time.Sleep(2 * time.Millisecond)
}

// send sends a datagram and returns the reply, if any.
func (x *attacker) send(to netip.AddrPort, datagram []byte) (reply []byte) {
	for len(x.port.Receive()) > 0 {
		<-x.port.Receive()
	}
	x.sendFrom(x.port.ReplyAddr(), to, datagram)
	for len(x.port.Receive()) > 0 {
		if r := <-x.port.Receive(); r.OnReplySocket {
			reply = r.Bytes
		}
	}
	return reply
}

// challenge sends m a beacon and returns m's challenge.
func (x *attacker) challenge(m *sim.Machine, claim wire.Summary) wire.Challenge {
	x.s.Helper()
	_, payload, _ := wire.ParseDatagram(x.send(m.Port.ListenerAddr(), wire.EncodeBeacon(encode(claim))))
	c, err := wire.DecodeChallenge(payload)
	x.s.Must(err)
	return c
}

// proof gets a challenge from m and returns the answer, signed with key.
func (x *attacker) proof(m *sim.Machine, claim wire.Summary, key identity.PrivateKey) []byte {
	x.s.Helper()
	c, summary := x.challenge(m, claim), encode(claim)
	signature := key.Sign(wire.DiscoveryProofMessage(c.FleetID, c.Nonce, summary, key.Public()))
	return wire.EncodeProof(summary, c.Nonce, key.Public(), signature)
}

// prove runs the whole exchange with m.
func (x *attacker) prove(m *sim.Machine, claim wire.Summary, key identity.PrivateKey) {
	x.s.Helper()
	x.send(m.Port.ReplyAddr(), x.proof(m, claim, key))
}

// expect sends a datagram to m's reply port, and checks that m counts it in a series.
func (x *attacker) expect(m *sim.Machine, series string, datagram []byte) {
	x.s.Helper()
	x.s.Equal(m.Increase(series, func() { x.send(m.Port.ReplyAddr(), datagram) }), 1)
}

// ownFleet returns a valid summary of the attacker's i-th fleet, which sim.Key(i) leads.
func ownFleet(i int) wire.Summary {
	id, at := fmt.Sprintf("%032x", i+1), sim.Endpoints(attackerAddr)
	return wire.Summary{
		FleetID: id, State: wire.StateEstablished, Created: uint64(sim.LongAgo.Unix()),
		Node: id, OwnEndpoint: at.Fleet, RaftEndpoint: at.Raft, Members: []string{id}, Total: 1,
		Leader: wire.Leader{ID: id, Endpoint: at.Fleet, Key: sim.Key(i).Public(), HasKey: true},
	}
}

// memberOf returns a summary that claims an id in m's fleet, at the attacker's address.
func memberOf(m *sim.Machine, id string) wire.Summary {
	claim := ownFleet(0)
	claim.FleetID, claim.Node = m.FleetID(), id
	return claim
}

func encode(summary wire.Summary) []byte {
	encoded, _ := wire.FitSummary(&summary)
	return encoded
}

func isProof(f netsim.Frame) bool {
	kind, _, _ := wire.ParseDatagram(f.Bytes)
	return kind == wire.KindProof
}

// header returns a datagram that is only a header.
func header(version byte, kind wire.Kind, length uint32) []byte {
	return binary.BigEndian.AppendUint32([]byte{wire.Magic, version, byte(kind)}, length)
}
