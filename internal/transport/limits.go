package transport

import (
	"time"

	"pace-node/internal/limit"
)

// These limits apply to connections whose key is unproven or unknown. At a limit, pool evicts an older connection.
const (
	maxHandshakes     = 1024 // a whole site may connect at once, from one address
	maxRaftHandshakes = 256
	maxHandshakeBytes = 16 << 10 // an honest peer sends 2 KiB; crypto/tls would buffer 256 KiB
	// maxUnknown limits the sessions of unknown keys, which are neither members nor have a join request.
	maxUnknown = 128

	evictionGrace       = 3 * time.Second // enough for a join request on a poor link
	handshakeTimeout    = 5 * time.Second // includes the wait for a slot, and the header of a raft connection
	unknownIdleTimeout  = 10 * time.Second
	unknownReplyTimeout = 30 * time.Second // replaces unknownIdleTimeout while a request is being served
)

const (
	// DeadPeerTimeout is how long a connection survives while the other machine is unreachable.
	// On a quiet session, it counts from the next frame that is sent; see Session.SetQuiet.
	DeadPeerTimeout = 20 * time.Second

	dialTimeout          = 10 * time.Second
	raftEndpointTimeout  = 3 * time.Second // replaces dialTimeout while another endpoint is left to try
	pingTimeout          = 10 * time.Second
	duplicatePingTimeout = 2 * time.Second // short, because a restarted machine is unreachable meanwhile
)

// quota limits what one key can use, over all its sessions.
type quota struct {
	sessions int   // inbound; the oldest is closed
	requests int32 // being served; further ones get a "busy" error
	bytes    int64 // of those requests and their large replies; the session that exceeds it is closed
}

const (
	// Replies above smallReply count against the quota. If the key would then hold more than maxReplyBytes, it gets a
	// "busy" error instead. That leaves room for its requests.
	smallReply    = 64 << 10
	maxReplyBytes = 12 << 20
)

var (
	memberQuota = quota{sessions: 32, requests: 64, bytes: 16 << 20}
	// nonMemberQuota and nonMemberFrames apply to all other keys. They are small, because keys are free to make.
	nonMemberQuota  = quota{sessions: 4, requests: 8, bytes: 64 << 10}
	nonMemberFrames = limit.Rate{Burst: 128, Every: 500 * time.Millisecond}

	// socketBackoff keeps a repeating socket error from using a whole core.
	socketBackoff = limit.Backoff{First: 5 * time.Millisecond, Max: time.Second}
	// slotBackoff is how often a waiting session checks for a free slot.
	slotBackoff = limit.Backoff{First: 20 * time.Millisecond, Max: 500 * time.Millisecond, Jitter: 0.5}
)
