package server

import (
	"context"
	"io"

	"pace-node/internal/format/wire"
)

// Backend is the node that answers requests. Calls are concurrent. ctx ends with the stream or the server.
//
// A *wire.Error is sent unchanged, a context error as "busy", and any other error as "refused-by-rule".
// The fields of a request may hold raw text from other machines, so escape them before printing.
type Backend interface {
	// Access returns the current role of p's key: AccessAnybody for a non-member, AccessMember for a learner,
	// or AccessVoter. A removed machine gets CodeRevoked.
	// The server does not call Access for a client on a local socket, because such a client has no key.
	Access(p Peer) (wire.Access, *wire.Error)

	// Hello exchanges introductions on a connection. It stores the peer's Hello, and returns this node's Hello.
	Hello(ctx context.Context, p Peer, h wire.Hello) (wire.Hello, error)
	// RecoveryInfo says which voters this node follows. Machines ask for that after "pacectl recover" has replaced the
	// fleet's voters, to find the new ones.
	// It must refuse a peer that has not proved that it knows the fleet's secret, which each member gets when it joins.
	RecoveryInfo(ctx context.Context, p Peer, r wire.RecoveryInfoRequest) (wire.RecoveryInfo, error)
	// Enroll answers a join request. It calls send, from one goroutine, for the first answer and each later one.
	Enroll(ctx context.Context, p Peer, r wire.EnrollRequest, send func(wire.EnrollAnswer) error) error
	// Redeem approves the peer's key before the peer asks to join, in exchange for an invite.
	// If the invite is refused, the answer says why. An error is returned only if a retry may succeed.
	Redeem(ctx context.Context, p Peer, r wire.RedeemRequest) (wire.RedeemAnswer, error)
	// Follow accepts a learner that wants the fleet's state and each later change. It returns serve, which does the
	// work: serve sends encoded updates to the learner by calling push, from one goroutine, until it fails or ctx ends.
	// The server calls serve after Follow has returned. That keeps the stack small, which matters because a voter runs
	// one serve for each learner.
	Follow(ctx context.Context, p Peer, r wire.FollowRequest) (serve func(push func(...[]byte) error) error, err error)
	// Announce takes a member's description of itself, such as its name, version and addresses.
	Announce(ctx context.Context, p Peer, a wire.Announce) error
	// Order carries out an api.Order, the leader's request to this machine. It must check that the peer may send it.
	Order(ctx context.Context, p Peer, payload []byte) ([]byte, error)
	// Operate answers MemberOp, AdminOp and LocalOp, which carry the operations of package api.
	Operate(ctx context.Context, p Peer, method wire.Method, payload []byte) ([]byte, error)
	// BundlePart returns a part of a bundle file. Package rollout defines the payloads.
	BundlePart(ctx context.Context, p Peer, payload []byte) ([]byte, error)
	// FleetSummary returns the signed public description of this node's fleet, for a machine that looks for a fleet.
	FleetSummary(ctx context.Context, p Peer, nonce [32]byte) (wire.FleetSummaryAnswer, error)
	// SSH connects to a machine's sshd. Unless SSH fails, the server must call carry with the client's stream.
	// carry passes the bytes between client and sshd until the login ends, and then closes client.
	SSH(ctx context.Context, p Peer, r wire.SSHRequest) (carry func(client io.ReadWriteCloser), err error)
}
