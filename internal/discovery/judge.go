package discovery

import (
	"crypto/hmac"
	"encoding/binary"
	"net/netip"
	"time"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// Outcome is what became of a proof.
type Outcome uint8

// Outcomes of a proof.
const (
	OutcomeProven    Outcome = iota // the signature verifies: the challenge is spent for this key
	OutcomeNotIssued                // this node sent no such challenge to that address
	OutcomeExpired
	OutcomeReplayed  // the challenge is spent for this key
	OutcomeUnchecked // over the rate limit: checked later
	OutcomeForged    // the signature does not verify
	outcomes
)

type outcomeRow struct {
	name    string
	counter Counter
	counted bool // false: counted where it is decided
}

var outcomeRows = [outcomes]outcomeRow{
	OutcomeProven:    {"proven", CountProofsVerified, true},
	OutcomeNotIssued: {"not issued", CountRefusedNotIssued, true},
	OutcomeExpired:   {"expired", CountRefusedExpired, true},
	OutcomeReplayed:  {"replayed", CountRefusedReplayed, true},
	OutcomeUnchecked: {"unchecked", CountProofChecksWithheld, false}, // by its budget
	OutcomeForged:    {"forged", CountRefusedForged, true},
}

// String returns the outcome's name.
func (o Outcome) String() string {
	if o >= outcomes {
		return "unknown"
	}
	return outcomeRows[o].name
}

// judge verifies a proof and counts the outcome.
// A proof from the backlog skips the rate limit, because checkBacklog has already charged for it.
func (x *Exchange) judge(now time.Time, from netip.AddrPort, p *wire.Proof, fromBacklog bool) Outcome {
	outcome := x.verify(now, from, p, fromBacklog)
	if row := &outcomeRows[outcome]; row.counted {
		x.tally(row.counter)
	}
	return outcome
}

// verify runs the cheap checks first. Only a valid signature spends the cookie.
func (x *Exchange) verify(now time.Time, from netip.AddrPort, p *wire.Proof, fromBacklog bool) Outcome {
	serial := binary.BigEndian.Uint64(p.Nonce[:])
	e, place := x.cookies.find(serial)
	if e == nil {
		return OutcomeNotIssued
	}
	challenged := target{x.self.Cluster, p.Summary.Cluster, p.Summary.Node, p.Summary.RaftEndpoint, from.Addr()}
	mac := e.sum(serial, &challenged)
	switch {
	case !hmac.Equal(mac[:], p.Nonce[cookieSerialSize:]):
		return OutcomeNotIssued
	case !within(now, e.issuedAt(place), boundCookieLife):
		return OutcomeExpired
	case e.spent[spentCookie{serial, p.Key}]:
		return OutcomeReplayed
	case !fromBacklog && !x.afford(now, workCheck, from):
		return OutcomeUnchecked
	case !identity.Verify(p.Key, wire.DiscoveryProofMessage(x.self.Cluster, p.Nonce, p.Raw, p.Key), p.Signature):
		return OutcomeForged
	}
	e.spent[spentCookie{serial, p.Key}] = true
	return OutcomeProven
}
