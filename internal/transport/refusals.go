package transport

import "pace-node/internal/wire"

// Refusal is the reason why a connection or a request was refused. It is an error.
type Refusal uint8

// Refusals explains each of these.
const (
	RefuseHandshakesFull Refusal = iota
	RefuseHandshakeLate
	RefuseHandshake
	RefuseStrangersFull
	RefuseKeyFull
	RefuseFirstRequestLate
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
	RefusePeerKey
	refusalCount
)

// RefusalRow describes one refusal.
type RefusalRow struct {
	Refusal Refusal
	Label   string // of pace_sessions_refused_total{reason}
	Text    string
}

// Refusals is indexed by Refusal.
var Refusals = []RefusalRow{
	{RefuseHandshakesFull, "handshakes-full", "too many handshakes are in progress"},
	{RefuseHandshakeLate, "handshake-late", "the handshake timed out"},
	{RefuseHandshake, "handshake", "the handshake failed"},
	{RefuseStrangersFull, "strangers-full", "too many unapproved machines are connected"},
	{RefuseKeyFull, "key-full", "this key has too many connections; the oldest was closed"},
	{RefuseFirstRequestLate, "first-request-late", "no request came in time"},
	{RefuseOncePerConnection, "once-per-connection", "this request is allowed once per connection"},
	{RefuseStreamsFull, "streams-full", "this key has too many unfinished requests"},
	{RefuseFlood, "flood", "the other machine exceeded its traffic or memory limit"},
	{RefuseAnswersUnread, "answers-unread", "this key has too many unread answers"},
	{RefuseRaftHeader, "raft-header", "the connection has no valid header"},
	{RefuseRaftCluster, "raft-cluster", "the connection is for another fleet"},
	{RefuseRaftTarget, "raft-target", "the connection is for another node"},
	{RefuseRaftSource, "raft-source", "the connection claims to come from this node"},
	{RefuseRaftEpoch, "raft-epoch", "the connection is from another recovery epoch"},
	{RefuseRaftGuard, "raft-roster", "no voter has that id and key"},
	{RefusePeerKey, "peer-key", "the machine at that address has an unexpected key"},
}

// String returns the metric label.
func (r Refusal) String() string { return Refusals[r].Label }

func (r Refusal) Error() string { return Refusals[r].Text }

// payload returns the encoded error for the peer.
func (r Refusal) payload() []byte {
	if r == RefuseOncePerConnection {
		return wire.NewError(wire.CodeRefusedByRule, r.Error(), "Connect again.").Append(nil)
	}
	return wire.NewError(wire.CodeBusy, r.Error(), "").Append(nil)
}

func (r Refusal) reply() []byte { return wire.AppendReply(nil, wire.StatusError, r.payload()) }
