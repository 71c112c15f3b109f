package discovery

import "pace-node/internal/format/wire"

// Counter names one counter of an Exchange, which is one node's side of discovery.
// A node broadcasts beacons. A receiver answers a beacon with a challenge, and the node answers with a signed proof.
type Counter uint8

// Counters of the exchange. The help texts in Counters say what each one counts.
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
	CountEntriesDisplaced
	CountDatagramsMalformed
	counterKinds // how many there are
)

// CounterRow describes the metric of a counter.
type CounterRow struct {
	Counter Counter
	Metric  string
	Help    string
}

// Counters lists all counters.
var Counters = [counterKinds]CounterRow{
	{
		Counter: CountBeaconsSent,
		Metric:  "pace_discovery_beacons_sent_total",
		Help:    "Beacons sent on at least one interface.",
	},
	{
		Counter: CountBeaconsHeard,
		Metric:  "pace_discovery_beacons_heard_total",
		Help:    "Well-formed beacons of other nodes.",
	},
	{
		Counter: CountChallengesSent,
		Metric:  "pace_discovery_challenges_sent_total",
		Help:    "Challenges sent.",
	},
	{
		Counter: CountProofsSent,
		Metric:  "pace_discovery_proofs_sent_total",
		Help:    "Challenges answered with a proof.",
	},
	{
		Counter: CountProofsVerified,
		Metric:  "pace_discovery_proofs_verified_total",
		Help:    "Proofs whose signature verified, whatever the key.",
	},
	{
		Counter: CountRefusedUnknownKey,
		Metric:  "pace_discovery_proofs_refused_unknown_key_total",
		Help:    "Proofs that name this fleet but use an unknown key.",
	},
	{
		Counter: CountRefusedRevokedKey,
		Metric:  "pace_discovery_proofs_refused_revoked_key_total",
		Help:    "Proofs under a revoked key, which is never approved again.",
	},
	{
		Counter: CountRefusedForged,
		Metric:  "pace_discovery_proofs_refused_forged_total",
		Help:    "Proofs with an invalid signature.",
	},
	{
		Counter: CountRefusedReplayed,
		Metric:  "pace_discovery_proofs_refused_replayed_total",
		Help:    "Proofs of a challenge that was already answered.",
	},
	{
		Counter: CountRefusedExpired,
		Metric:  "pace_discovery_proofs_refused_expired_total",
		Help:    "Proofs that came too late.",
	},
	{
		Counter: CountRefusedNotIssued,
		Metric:  "pace_discovery_proofs_refused_not_issued_total",
		Help:    "Proofs that answer no challenge of this node to that address.",
	},
	{
		Counter: CountProofChecksWithheld,
		Metric:  "pace_discovery_proof_checks_withheld_total",
		Help:    "Proofs delayed by the rate limit.",
	},
	{
		Counter: CountRepliesWithheld,
		Metric:  "pace_discovery_replies_withheld_total",
		Help:    "Replies not sent: rate limit, size limit or nothing to announce.",
	},
	{
		Counter: CountEntriesDisplaced,
		Metric:  "pace_discovery_beacons_over_bound_total",
		Help:    "Entries displaced from a full table.",
	},
	{
		Counter: CountDatagramsMalformed,
		Metric:  "pace_discovery_datagrams_malformed_total",
		Help:    "Datagrams that are invalid or reached the wrong socket.",
	},
}

// Count returns the value of a counter.
func (x *Exchange) Count(c Counter) uint64 { return x.counts[c] }

// SendFailed corrects the counters for a datagram that the caller could not send.
// The Exchange counts a datagram as sent as soon as Handle or Tick returns it, because the caller does the sending.
// Call SendFailed before the next Count, so that a metric never appears to go down.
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
