// Package discovery finds the machines on the local network and verifies their keys.
//
// Each node broadcasts a beacon with a summary of its fleet. Anybody can forge a beacon, so the receiver sends a
// challenge, and acts only on the signed proof. Discovery supplies addresses and never changes membership.
//
// A node is solitary while it is alone in its own new fleet, and pending while it waits for another fleet's approval.
// It is established once somebody has changed its fleet, for example with an approval.
//
// The package is pure: datagrams, time and randomness come in as arguments, and datagrams to send are returned.
package discovery

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/limit"
)

// Socket is one of a node's two UDP sockets. All nodes on a machine share the port for beacons. So each node needs a
// second socket, at which it gets the datagrams that are meant only for it.
type Socket uint8

// The two sockets.
const (
	SocketListener  Socket = iota // receives beacons on the shared port, and never sends
	SocketAnswering               // sends everything, and receives challenges and proofs
)

// RosterVerdict is the result of looking up an id and a key among the fleet's members.
type RosterVerdict uint8

// Results of a lookup.
const (
	RosterUnknown  RosterVerdict = iota
	RosterMember                 // a member has this id and key
	RosterRevoked                // the key is revoked
	RosterOtherKey               // a member has this id, but another key
)

// Config configures an Exchange. Its functions must not call the Exchange.
type Config struct {
	Key identity.PrivateKey
	// Loopback allows several nodes on one machine (--discovery-loopback).
	Loopback bool
	// Entropy fills b with cryptographically random bytes.
	Entropy func(b []byte)
	// Roster looks up a member of this node's fleet. To ask only whether some member has the id, pass the zero key,
	// and compare the result with RosterUnknown.
	Roster func(id string, key identity.PublicKey) RosterVerdict
	// OwnAddress reports whether a is an address of this machine.
	OwnAddress func(a netip.Addr) bool
	// Broadcast reports whether a is the broadcast address of a local network. It may be nil.
	Broadcast func(a netip.Addr) bool
}

// Datagram is a datagram to send from the answering socket.
type Datagram struct {
	To    netip.AddrPort
	Local netip.Addr // the source address; if invalid, the kernel chooses
	Bytes []byte
}

// Output is the work for the caller. It is read-only, and valid until the next Handle or Tick.
type Output struct {
	Beacon []byte // to broadcast on every eligible interface, or nil
	Send   []Datagram
	Events []Event
}

// Exchange is one node's discovery state. It is not safe for concurrent use.
type Exchange struct {
	cfg      Config
	self     announcement // what this node says in its beacons and proofs
	schedule schedule     // when to send beacons
	cookies  cookies      // makes and checks the nonces of challenges
	limits   limits       // rate limits, and the backlog of proofs that wait to be verified
	peers    peers        // the machines that this node has heard

	priority   []string     // the ids of the fleets whose beacons are always challenged
	samples    limit.Bucket // the rate limit for challenging beacons that matter little; see matters
	crowdedAt  time.Time    // when there were last more machines than this node can verify or remember
	cloneAsked time.Time    // when a beacon with this node's id was last challenged, to detect a copy of it
	cloneNonce [32]byte     // of that challenge

	now      time.Time // of the latest Handle or Tick
	out      Output
	counts   [counterKinds]uint64
	warnings [eventKinds]warning // merges repeated warnings of each kind into one event
}

// packet is a received datagram.
type packet struct {
	from    netip.AddrPort
	local   netip.Addr // the address to reply from
	size    int        // no reply may be larger, or a spoofed source could amplify traffic
	payload []byte

	hasToken bool // it is a proof from the backlog, which the rate limit has already counted
}

// New returns an Exchange whose first beacon is due within 50 ms.
func New(cfg Config, now time.Time, self wire.Summary) *Exchange {
	x := &Exchange{
		cfg:     cfg,
		now:     now,
		cookies: newCookies(now, cfg.Entropy),
		limits:  newLimits(),
		peers:   peers{members: map[string]*peer{}},
	}
	x.SetSelf(now, self)
	x.schedule.regular = now.Add(x.random(beaconSpread))
	return x
}

// Next returns when Tick is due: to send a beacon, to verify the proofs in the backlog, or to report merged warnings.
// Any other call may change that time.
func (x *Exchange) Next() time.Time {
	next := x.schedule.next()
	if len(x.limits.backlog) > 0 && x.limits.backlogAt.Before(next) {
		next = x.limits.backlogAt
	}
	for i := range x.warnings {
		if w := &x.warnings[i]; w.latest.Count > 0 && w.quietUntil.Before(next) {
			next = w.quietUntil
		}
	}
	return next
}

// Tick does the work that is due. It removes expired entries only when it sends a beacon, so that an idle node needs no
// other timer.
func (x *Exchange) Tick(now time.Time) Output {
	x.begin(now)
	if !now.Before(x.schedule.next()) {
		x.sendBeacon()
		x.expirePeers()
		x.cookies.expire(now)
		x.limits.expire(now)
	}

	x.verifyBacklog()
	for i := range x.warnings {
		x.flush(&x.warnings[i])
	}
	return x.out
}

// Handle processes a datagram, and does not keep its bytes. local is the address that received it, if known.
func (x *Exchange) Handle(now time.Time, on Socket, from netip.AddrPort, local netip.Addr, datagram []byte) Output {
	x.begin(now)

	kind, payload, verdict := wire.ParseDatagram(datagram)
	in := packet{from: netip.AddrPortFrom(from.Addr().Unmap(), from.Port()), size: len(datagram), payload: payload}
	if verdict == wire.VerdictOK && x.unicast(local.Unmap()) {
		in.local = local.Unmap()
	}

	switch {
	case verdict == wire.VerdictVersion:
		// No counter and no log line: nodes of different versions do not see each other.
	case verdict != wire.VerdictOK:
		x.counts[CountDatagramsMalformed]++
	case from.Port() == 0 || !x.unicast(in.from.Addr()): // No reply may go to such a source.
		x.counts[CountDatagramsMalformed]++
	case kind == wire.KindBeacon && on == SocketListener:
		x.handleBeacon(in)
	case kind == wire.KindChallenge && on == SocketAnswering:
		x.handleChallenge(in)
	case kind == wire.KindProof && on == SocketAnswering:
		x.handleProof(in)
	default: // For example, the datagram has reached the wrong socket.
		x.counts[CountDatagramsMalformed]++
	}
	return x.out
}

// begin starts a new Output. It reuses the memory, so that a flood of junk allocates nothing.
func (x *Exchange) begin(now time.Time) {
	x.now = now
	x.out = Output{Send: x.out.Send[:0], Events: x.out.Events[:0]}
}

func (x *Exchange) reply(p packet, datagram []byte) {
	x.out.Send = append(x.out.Send, Datagram{To: p.from, Local: p.local, Bytes: datagram})
}

var wellKnownBroadcasts = []netip.Addr{netip.MustParseAddr("255.255.255.255"), netip.MustParseAddr("127.255.255.255")}

// unicast reports whether a names one machine. A reply to any other address could make a whole network answer.
func (x *Exchange) unicast(a netip.Addr) bool {
	if !a.IsValid() || a.IsUnspecified() {
		return false
	}
	if a.IsMulticast() || slices.Contains(wellKnownBroadcasts, a) {
		return false
	}
	return x.cfg.Broadcast == nil || !x.cfg.Broadcast(a)
}

// sameMachine reports whether p comes from another node on this machine. It is false without --discovery-loopback.
func (x *Exchange) sameMachine(p packet) bool { return x.cfg.Loopback && p.from.Addr().IsLoopback() }

// random returns a value in [0, n).
func (x *Exchange) random(n time.Duration) time.Duration {
	var b [8]byte
	x.cfg.Entropy(b[:])
	return time.Duration(binary.LittleEndian.Uint64(b[:]) % uint64(n))
}

// within reports whether at is at most d ago. The zero time never is.
func within(now, at time.Time, d time.Duration) bool { return !at.IsZero() && now.Sub(at) <= d }
