package discovery

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"maps"
	"net/netip"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// Anybody can forge a beacon, the broadcast in which a node describes its fleet. So the receiver sends a challenge with
// a nonce. The sender answers with a proof: its description and that nonce, signed with its key.

const cookieLife = 30 * time.Second

// cookies makes the nonces of challenges. A cookie is an 8-byte timestamp, followed by an HMAC of that timestamp and
// the challenged machine. This node can compute a cookie again from the proof, so it needs no table of open challenges.
type cookies struct {
	mac   hash.Hash
	start time.Time
	last  time.Duration        // the latest timestamp, counted from start
	spent map[spentCookie]bool // stays small, because entries expire and signature checks are rate limited
}

// spentCookie records a verified proof. A cookie is spent only for the key that signed.
// Otherwise anybody who saw the challenge could spend it before the honest proof arrives.
type spentCookie struct {
	stamp time.Duration
	key   identity.PublicKey
}

func newCookies(now time.Time, entropy func([]byte)) cookies {
	secret := make([]byte, 32)
	entropy(secret)
	return cookies{mac: hmac.New(sha256.New, secret), start: now, spent: map[spentCookie]bool{}}
}

// issue returns a unique cookie for a challenge. s is the summary in the beacon, and host is the beacon's source.
// The cookie is valid only in a proof from that node and address, and only while this node's fleet is ownFleet.
func (c *cookies) issue(now time.Time, ownFleet string, s *wire.Summary, host netip.Addr) [32]byte {
	c.last = max(c.last+1, now.Sub(c.start)) // No two cookies get the same timestamp.
	return c.compute(c.last, ownFleet, s, host)
}

func (c *cookies) compute(stamp time.Duration, ownFleet string, s *wire.Summary, host netip.Addr) (cookie [32]byte) {
	c.mac.Reset()
	c.mac.Write(wire.CookieFields(uint64(stamp), ownFleet, s.FleetID, s.Node, s.RaftEndpoint, host.String()))

	binary.BigEndian.PutUint64(cookie[:], uint64(stamp))
	copy(cookie[8:], c.mac.Sum(nil))
	return cookie
}

func (c *cookies) expired(now time.Time, stamp time.Duration) bool {
	return now.Sub(c.start)-stamp > cookieLife
}

func (c *cookies) expire(now time.Time) {
	maps.DeleteFunc(c.spent, func(s spentCookie, _ bool) bool { return c.expired(now, s.stamp) })
}

// handleProof verifies a proof, cheap checks first. A proof that arrives over the rate limit waits in a backlog.
func (x *Exchange) handleProof(in packet) {
	proof, err := wire.DecodeProof(in.payload)
	// undialable returns an endpoint in the summary that no other machine could connect to. Such a proof is invalid.
	if err != nil || undialable(&proof.Summary, x.sameMachine(in)) != "" {
		x.counts[CountDatagramsMalformed]++
		return
	}

	stamp := time.Duration(binary.BigEndian.Uint64(proof.Nonce[:]))
	key := proof.Key
	cookie := x.cookies.compute(stamp, x.self.FleetID, &proof.Summary, in.from.Addr())

	switch {
	case !hmac.Equal(cookie[:], proof.Nonce[:]):
		x.counts[CountRefusedNotIssued]++
		return
	case x.cookies.expired(x.now, stamp):
		x.counts[CountRefusedExpired]++
		return
	case x.cookies.spent[spentCookie{stamp: stamp, key: key}]:
		x.counts[CountRefusedReplayed]++
		return
	}

	// Checking a signature is expensive, so it is rate limited.
	if !in.hasToken {
		if !x.takeToken(&x.limits.verify, in) {
			x.counts[CountProofChecksWithheld]++
			x.postpone(in)
			return
		}
	}

	message := wire.DiscoveryProofMessage(x.self.FleetID, cookie, proof.Raw, key)
	if !identity.Verify(key, message, proof.Signature) {
		x.counts[CountRefusedForged]++
		x.warn(Event{Kind: EventForged, From: in.from})
		return
	}

	x.counts[CountProofsVerified]++
	x.cookies.spent[spentCookie{stamp: stamp, key: key}] = true
	x.limits.markProven(x.now, in.from.Addr()) // This address may now use the reserved part of the rate limits.
	x.accept(Event{Summary: proof.Summary, ID: proof.Summary.Node, Key: key, From: in.from})
}

// accept records and reports a verified proof. It fills in the event's kind.
func (x *Exchange) accept(event Event) {
	// A proof with this node's own key is an echo.
	// But if the address is another machine's, that machine has a copy of the key.
	if event.Key == x.cfg.Key.Public() {
		if !x.cfg.OwnAddress(event.From.Addr()) {
			event.Kind = EventSelfCloned
			x.warn(event)
		}
		return
	}

	sender := newPeer(x.now, &event.Summary, event.From)
	sender.key = event.Key
	sender.lastProof = x.now

	// Ask whether the sender is known before it is recorded below.
	newcomer := !x.peers.knows(x.now, sender)
	if event.Summary.FleetID != x.self.FleetID {
		x.addNonMember(sender)
		x.report(EventForeignProven, event)
	} else if verdict := x.cfg.Roster(event.ID, event.Key); verdict != RosterMember {
		// The sender claims to be in this fleet, but no member has its id and key.
		x.addNonMember(sender)
		x.warnAboutKey(event, verdict)
	} else {
		x.report(EventPeerProven, event)
		x.addMember(sender)
	}

	if newcomer {
		x.greet() // Send a beacon early, so that the newcomer learns of this node too.
	}
}
