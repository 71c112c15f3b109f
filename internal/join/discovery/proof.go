package discovery

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"maps"
	"net/netip"
	"time"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

const cookieLife = 30 * time.Second

// cookies makes the nonces of challenges. A cookie is a timestamp and an HMAC, so open challenges need no table.
type cookies struct {
	mac   hash.Hash
	start time.Time
	last  time.Duration        // the latest timestamp, counted from start
	spent map[spentCookie]bool // bounded by the rate of signature checks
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

// issue returns a unique cookie that is valid for one sender at one address.
func (c *cookies) issue(now time.Time, ownFleet string, s *wire.Summary, host netip.Addr) [32]byte {
	c.last = max(c.last+1, now.Sub(c.start))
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

// handleProof verifies a proof, cheap checks first. A proof from the backlog has already passed the rate limit.
func (x *Exchange) handleProof(p packet, fromBacklog bool) {
	proof, err := wire.DecodeProof(p.payload)
	if err != nil || undialable(&proof.Summary, x.sameMachine(p)) != "" {
		x.counts[CountDatagramsMalformed]++
		return
	}
	stamp, key := time.Duration(binary.BigEndian.Uint64(proof.Nonce[:])), proof.Key
	cookie := x.cookies.compute(stamp, x.self.FleetID, &proof.Summary, p.from.Addr())

	switch {
	case !hmac.Equal(cookie[:], proof.Nonce[:]):
		x.counts[CountRefusedNotIssued]++
	case x.cookies.expired(x.now, stamp):
		x.counts[CountRefusedExpired]++
	case x.cookies.spent[spentCookie{stamp, key}]:
		x.counts[CountRefusedReplayed]++
	case !fromBacklog && !x.allow(&x.limits.verify, p):
		x.counts[CountProofChecksWithheld]++
		x.postpone(p)
	case !identity.Verify(key, wire.DiscoveryProofMessage(x.self.FleetID, cookie, proof.Raw, key), proof.Signature):
		x.counts[CountRefusedForged]++
		x.warn(Event{Kind: EventForged, From: p.from})
	default:
		x.counts[CountProofsVerified]++
		x.cookies.spent[spentCookie{stamp, key}] = true
		x.limits.markProven(x.now, p.from.Addr())
		x.accept(Event{Summary: proof.Summary, ID: proof.Summary.Node, Key: key, From: p.from})
	}
}

// accept records and reports a verified proof. It fills in the rest of e.
func (x *Exchange) accept(e Event) {
	if e.Key == x.cfg.Key.Public() {
		if !x.cfg.OwnAddress(e.From.Addr()) {
			e.Kind = EventSelfCloned
			x.warn(e)
		}
		return
	}

	p := newPeer(x.now, &e.Summary, e.From)
	p.key, p.lastProof = e.Key, x.now
	newcomer := !x.peers.knows(x.now, p)
	if e.Summary.FleetID != x.self.FleetID {
		x.addStranger(p)
		x.report(EventForeignProven, e)
	} else if verdict := x.cfg.Roster(e.ID, e.Key); verdict != RosterMember {
		x.addStranger(p)
		x.warnAboutKey(e, verdict)
	} else {
		x.report(EventPeerProven, e)
		x.addMember(p)
	}
	if newcomer {
		x.greet()
	}
}
