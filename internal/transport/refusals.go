package transport

import (
	"maps"
	"slices"

	"pace-node/internal/format/wire"
)

// refusal is the reason why a connection or a request was refused. Its value is a metric label.
// refusalTexts explains each reason. In the labels, a stranger is an unapproved machine, and the roster is the list of
// voters.
type refusal string

const (
	refuseHandshakesFull    refusal = "handshakes-full"
	refuseHandshakeLate     refusal = "handshake-late"
	refuseHandshake         refusal = "handshake"
	refuseUnknownFull       refusal = "strangers-full"
	refuseKeyFull           refusal = "key-full"
	refuseFirstRequestLate  refusal = "first-request-late"
	refuseOncePerConnection refusal = "once-per-connection"
	refuseStreamsFull       refusal = "streams-full"
	refuseFlood             refusal = "flood"
	refuseAnswersUnread     refusal = "answers-unread"
	refuseRaftHeader        refusal = "raft-header"
	refuseRaftTarget        refusal = "raft-target"
	refuseRaftEpoch         refusal = "raft-epoch"
	refuseRaftGuard         refusal = "raft-roster"
	refusePeerKey           refusal = "peer-key"
	refuseTicket            refusal = "ssh-ticket"
)

var refusalTexts = map[refusal]string{
	refuseHandshakesFull:    "too many handshakes are in progress",
	refuseHandshakeLate:     "the handshake timed out",
	refuseHandshake:         "the handshake failed",
	refuseUnknownFull:       "too many unapproved machines are connected",
	refuseKeyFull:           "this key has too many connections; the oldest was closed",
	refuseFirstRequestLate:  "no request came in time",
	refuseOncePerConnection: "this request is allowed once per connection",
	refuseStreamsFull:       "this key has too many unfinished requests",
	refuseFlood:             "the other machine exceeded its traffic or memory limit",
	refuseAnswersUnread:     "this key has too many unread answers",
	refuseRaftHeader:        "the connection has no valid header",
	refuseRaftTarget:        "the connection is for another fleet or node",
	refuseRaftEpoch:         "the connection is from another recovery epoch",
	refuseRaftGuard:         "no voter has that id and key",
	refusePeerKey:           "the machine at that address has an unexpected key",
	refuseTicket:            "no ssh login waits for this connection",
}

// RefusalReasons returns the labels of the metric pace_sessions_refused_total{reason}.
func RefusalReasons() (labels []string) {
	for _, r := range slices.Sorted(maps.Keys(refusalTexts)) {
		labels = append(labels, string(r))
	}
	return labels
}

func (r refusal) Error() string { return refusalTexts[r] }

// payload returns the refusal as an encoded wire.Error for the other machine. Its code is "busy", which allows a retry.
// The exception is a request that is allowed once per connection. A retry would fail, so its hint says to reconnect.
func (r refusal) payload() []byte {
	if r == refuseOncePerConnection {
		return wire.NewError(wire.CodeRefusedByRule, r.Error(), "Connect again.").Append(nil)
	}
	return wire.NewError(wire.CodeBusy, r.Error(), "").Append(nil)
}

// reply returns the refusal as a complete reply to a request.
func (r refusal) reply() []byte { return wire.AppendReply(nil, wire.StatusError, r.payload()) }
