package transport

import (
	"sync/atomic"

	"pace-node/internal/wire"
)

// Refusal is why a connection, a session or a stream was refused. The zero value is none.
type Refusal uint8

// Refusals on the node port, on the consensus port, and of outgoing connections.
const (
	RefusalNone Refusal = iota
	RefuseHandshakesFull
	RefuseHandshakeLate
	RefuseTLSVersion
	RefuseALPN
	RefuseNoCertificate
	RefuseCertificateKind
	RefuseKey
	RefuseHandshake
	RefuseSourceFull
	RefuseStrangersFull
	RefuseSummaryReserve
	RefuseKeyFull
	RefuseFirstRequestLate
	RefuseFirstRequestTooLarge
	RefuseAnswerLate
	RefuseOncePerConnection
	RefuseStreamsFull
	RefuseFlood
	RefuseAnswersUnread
	RefuseRaftHeader
	RefuseRaftCluster
	RefuseRaftTarget
	RefuseRaftSource
	RefuseRaftEpoch
	RefuseRaftGuard
	RefuseRaftBacklog
	RefusePeerKey
	refusals
)

// RefusalRow describes one refusal. Code is 0 if the other machine gets no answer.
type RefusalRow struct {
	Refusal Refusal
	Label   string // of pace_sessions_refused_total{reason}
	Code    wire.ErrorCode
	Text    string // to the peer and to the log
	Hint    string
}

// Refusals is the table of refusals.
var Refusals = []RefusalRow{
	{RefuseHandshakesFull, "handshakes-full", 0, "too many handshakes are in progress", ""},
	{RefuseHandshakeLate, "handshake-late", 0, "the handshake timed out", ""},
	{RefuseTLSVersion, "tls-version", 0, "the other machine does not support TLS 1.3", ""},
	{RefuseALPN, "protocol", 0, "the other machine uses a different protocol", ""},
	{RefuseNoCertificate, "no-certificate", 0, "the other machine sent no certificate", ""},
	{RefuseCertificateKind, "certificate-kind", 0, "the certificate has no Ed25519 key", ""},
	{RefuseKey, "key", 0, "the other machine's key is invalid or weak", ""},
	{RefuseHandshake, "handshake", 0, "the handshake failed", ""},
	{RefuseSourceFull, "source-full", wire.CodeSourceFull, "too many connections come from this network",
		"retry in a minute, or approve the waiting machines"},
	{RefuseStrangersFull, "strangers-full", wire.CodeBusy, "too many unapproved machines are connected",
		"retry in a minute"},
	{RefuseSummaryReserve, "summary-reserve", wire.CodeBusy,
		"too many unapproved machines are connected; only FleetSummary is answered", "retry in a minute"},
	{RefuseKeyFull, "key-full", 0, "this key has too many connections; the oldest was closed", ""},
	{RefuseFirstRequestLate, "first-request-late", 0, "no request came in time", ""},
	{RefuseFirstRequestTooLarge, "first-request-too-large", wire.CodeTooLarge,
		"the first request of an unapproved machine must not exceed 4 KiB", "send Hello first"},
	{RefuseAnswerLate, "answer-late", 0, "a request was not answered in time", ""},
	{RefuseOncePerConnection, "once-per-connection", wire.CodeRefusedByRule,
		"this request is allowed once per connection", "connect again"},
	{RefuseStreamsFull, "streams-full", wire.CodeBusy, "too many streams are open on this session", "wait for an answer before the next request"},
	{RefuseFlood, "flood", 0, "the other machine exceeded its traffic or memory limit", ""},
	{RefuseAnswersUnread, "answers-unread", wire.CodeBusy, "this key has too many unfinished requests",
		"retry with fewer requests at once"},
	{RefuseRaftHeader, "raft-header", 0, "the stream has no valid header", ""},
	{RefuseRaftCluster, "raft-cluster", 0, "the stream is for another fleet", ""},
	{RefuseRaftTarget, "raft-target", 0, "the stream is for another node", ""},
	{RefuseRaftSource, "raft-source", 0, "the stream claims to come from this node", ""},
	{RefuseRaftEpoch, "raft-epoch", 0, "the stream is from another recovery epoch", ""},
	{RefuseRaftGuard, "raft-roster", 0, "no voter has that id and key", ""},
	{RefuseRaftBacklog, "raft-backlog", 0, "too many streams wait for raft", ""},
	{RefusePeerKey, "peer-key", 0, "the machine at that address has an unexpected key", ""},
}

// Row returns the row of r, with the label "none" for a value that is in no row.
func (r Refusal) Row() RefusalRow {
	for i := range Refusals {
		if Refusals[i].Refusal == r {
			return Refusals[i]
		}
	}
	return RefusalRow{Refusal: r, Label: "none"}
}

// String returns the label.
func (r Refusal) String() string { return r.Row().Label }

// Answer returns what the peer is told.
func (r Refusal) Answer() *wire.Error {
	row := r.Row()
	if row.Code == 0 {
		row.Code = wire.CodeBusy
	}
	return wire.NewError(row.Code, row.Text, row.Hint)
}

// refusalCounts counts refusals by reason; every reason is there from the start, at zero.
type refusalCounts [refusals]atomic.Uint64

func (c *refusalCounts) add(r Refusal) {
	if r < refusals {
		c[r].Add(1)
	}
}

// get returns the count of r.
func (c *refusalCounts) get(r Refusal) uint64 {
	if r >= refusals {
		return 0
	}
	return c[r].Load()
}
