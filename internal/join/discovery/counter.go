package discovery

import "pace-node/internal/wire"

// Counter names one counter of the exchange.
type Counter uint8

// Counters of the exchange.
const (
	CountBeaconsSent Counter = iota
	CountBeaconsHeard
	CountChallengesSent
	CountProofsSent
	CountProofsVerified
	CountRefusedUnknownKey
	CountRefusedRevokedKey
	CountRefusedForged
	CountRefusedReplayed
	CountRefusedExpired
	CountRefusedNotIssued
	CountProofChecksWithheld
	CountRepliesWithheld
	CountBeaconsOverBound
	CountDatagramsMalformed
	counterKinds
)

// CounterRow describes the metric of a counter.
type CounterRow struct {
	Counter Counter
	Metric  string
	Help    string
}

// Counters lists all counters.
var Counters = [counterKinds]CounterRow{
	{CountBeaconsSent, "pace_discovery_beacons_sent_total", "Beacons sent on at least one interface."},
	{CountBeaconsHeard, "pace_discovery_beacons_heard_total", "Well-formed beacons of other nodes."},
	{CountChallengesSent, "pace_discovery_challenges_sent_total", "Challenges sent."},
	{CountProofsSent, "pace_discovery_proofs_sent_total", "Challenges answered with a proof."},
	{CountProofsVerified, "pace_discovery_proofs_verified_total",
		"Proofs whose signature verified, whatever the key."},
	{CountRefusedUnknownKey, "pace_discovery_proofs_refused_unknown_key_total",
		"Proofs that name this fleet but use an unknown key."},
	{CountRefusedRevokedKey, "pace_discovery_proofs_refused_revoked_key_total",
		"Proofs under a revoked key, which is never admitted again."},
	{CountRefusedForged, "pace_discovery_proofs_refused_forged_total", "Proofs with an invalid signature."},
	{CountRefusedReplayed, "pace_discovery_proofs_refused_replayed_total",
		"Proofs of a challenge that was already answered."},
	{CountRefusedExpired, "pace_discovery_proofs_refused_expired_total", "Proofs that came too late."},
	{CountRefusedNotIssued, "pace_discovery_proofs_refused_not_issued_total",
		"Proofs that answer no challenge of this node to that address."},
	{CountProofChecksWithheld, "pace_discovery_proof_checks_withheld_total", "Proofs delayed by the rate limit."},
	{CountRepliesWithheld, "pace_discovery_replies_withheld_total",
		"Replies not sent: rate limit, size limit or nothing to announce."},
	{CountBeaconsOverBound, "pace_discovery_beacons_over_bound_total", "Entries displaced from a full table."},
	{CountDatagramsMalformed, "pace_discovery_datagrams_malformed_total",
		"Datagrams that are invalid or reached the wrong socket."},
}

// Count returns the value of a counter.
func (x *Exchange) Count(c Counter) uint64 { return x.counts[c] }

// SendFailed takes a datagram of the last Output out of its sent counter. Call it before the next Count.
func (x *Exchange) SendFailed(datagram []byte) {
	switch kind, _, _ := wire.ParseDatagram(datagram); kind {
	case wire.KindBeacon:
		x.counts[CountBeaconsSent]--
	case wire.KindChallenge:
		x.counts[CountChallengesSent]--
	case wire.KindProof:
		x.counts[CountProofsSent]--
	}
}
