package discovery

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// remote is a machine that a test controls by hand.
type remote struct {
	wire.Summary
	key  identity.PrivateKey
	addr netip.AddrPort
}

func keyOf(n int) identity.PrivateKey {
	return identity.NewPrivateKey(sha256.Sum256(fmt.Append(nil, n)))
}

func address(n int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(n >> 8), byte(n)}), 6674)
}

// voter returns machine n of the fleet "office".
func voter(n int) remote {
	s := wire.Summary{FleetID: "office", State: wire.StateEstablished, Node: fmt.Sprint("n-", n), Total: 1}
	return remote{Summary: s, key: keyOf(n)}.at(n)
}

func learner(n int) remote {
	r := voter(n)
	r.RaftEndpoint = ""
	return r
}

// solitary returns a fleet of one. A lower n is older.
func solitary(n int) remote {
	r := voter(n).in(fmt.Sprint("fleet-", n))
	r.State, r.Created = wire.StateSolitary, wire.EarliestCreated+uint64(n)
	return r
}

func (r remote) at(n int) remote {
	r.addr = address(n)
	r.OwnEndpoint, r.RaftEndpoint = r.addr.String(), r.addr.Addr().String()+":6680"
	return r
}

func (r remote) in(fleet string) remote {
	r.FleetID = fleet
	return r
}

func (r remote) withKey(n int) remote {
	r.key = keyOf(n)
	return r
}

func (r remote) encoded() []byte { return wire.AppendSummary(nil, &r.Summary) }
func (r remote) beacon() []byte  { return wire.EncodeBeacon(r.encoded()) }

func (r remote) proof(challenge []byte) []byte { return r.tamperedProof(challenge, r) }

// tamperedProof has the signature of r, but the summary and key of claimed.
func (r remote) tamperedProof(challenge []byte, claimed remote) []byte {
	_, payload, _ := wire.ParseDatagram(challenge)
	c, _ := wire.DecodeChallenge(payload)
	signature := r.key.Sign(wire.DiscoveryProofMessage(c.FleetID, c.Nonce, r.encoded(), r.key.Public()))
	return wire.EncodeProof(claimed.encoded(), c.Nonce, claimed.key.Public(), signature)
}

// node is the Exchange under test. Machines 1 to 3 are members of its fleet.
type node struct {
	*Exchange
	t       testing.TB
	clock   time.Time
	local   netip.Addr
	members map[string]identity.PublicKey
	revoked map[identity.PublicKey]bool
	events  [eventKinds][]Event
}

func newNode(t testing.TB, self remote) *node {
	n := &node{t: t, clock: time.Unix(1_800_000_000, 0), local: self.addr.Addr(),
		members: map[string]identity.PublicKey{}, revoked: map[identity.PublicKey]bool{}}
	for i := 1; i <= 3; i++ {
		n.members[fmt.Sprint("n-", i)] = keyOf(i).Public()
	}
	random := rand.NewChaCha8(self.key.Public())
	n.Exchange = New(Config{
		Key:        self.key,
		Entropy:    func(b []byte) { _, _ = random.Read(b) },
		Roster:     n.roster,
		OwnAddress: func(a netip.Addr) bool { return a == n.local },
		Broadcast:  func(a netip.Addr) bool { return a == address(0xffff).Addr() },
	}, n.clock, self.Summary)
	n.wait(time.Second)
	return n
}

func (n *node) roster(id string, key identity.PublicKey) RosterVerdict {
	switch member, ok := n.members[id]; {
	case n.revoked[key]:
		return RosterRevoked
	case !ok:
		return RosterUnknown
	case member == key:
		return RosterMember
	}
	return RosterOtherKey
}

func (n *node) record(out Output) Output {
	for _, e := range out.Events {
		n.events[e.Kind] = append(n.events[e.Kind], e)
	}
	return out
}

// wait ticks whenever Next says so, and counts the beacons.
func (n *node) wait(d time.Duration) (beacons int) {
	end := n.clock.Add(d)
	for at := n.Next(); !at.After(end); at = n.Next() {
		if n.record(n.Tick(at)).Beacon != nil {
			beacons++
		}
	}
	n.clock = end
	return beacons
}

// receive returns the reply to a datagram, or nil. It checks that no reply amplifies traffic.
func (n *node) receive(on Socket, from netip.AddrPort, datagram []byte) []byte {
	sent := n.record(n.Handle(n.clock, on, from, n.local, datagram)).Send
	if len(sent) == 0 {
		return nil
	}
	if len(sent) > 1 || sent[0].To != from || sent[0].Local != n.local || len(sent[0].Bytes) > len(datagram) {
		n.t.Fatalf("%d bytes from %v caused %+v", len(datagram), from, sent)
	}
	return sent[0].Bytes
}

func (n *node) hear(r remote) (challenge []byte) {
	return n.receive(SocketListener, r.addr, r.beacon())
}

func (n *node) send(r remote, datagram []byte) []byte {
	return n.receive(SocketAnswering, r.addr, datagram)
}

// meet runs a whole exchange, and reports whether r was challenged.
func (n *node) meet(r remote) bool {
	challenge := n.hear(r)
	if challenge != nil {
		n.send(r, r.proof(challenge))
	}
	return challenge != nil
}

func (n *node) endpointOf(id string) string {
	endpoint, _, _ := n.Lookup(n.clock, id)
	return endpoint
}

func (n *node) heard() int {
	count, _ := n.Peers(n.clock)
	return count
}

func (n *node) verified() int {
	_, count := n.Peers(n.clock)
	return count
}

func equal[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}
