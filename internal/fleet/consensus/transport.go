package consensus

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// rpcTimeout limits one call to another voter.
const rpcTimeout = 10 * time.Second

// maxIdleConns is how many idle connections raft keeps for each voter.
const maxIdleConns = 2

// snapshotBytesPerTimeout is how many bytes of a snapshot must arrive in each rpcTimeout. With raft's default, a voter
// on a slow link would never get a whole snapshot.
const snapshotBytesPerTimeout = 32 << 10

// Layer provides authenticated connections between voters. Its addresses are machine ids.
type Layer interface {
	Dial(ctx context.Context, id string) (net.Conn, error)
	Accept() (net.Conn, error)
	Close() error
}

// streamLayer adapts a Layer to raft.StreamLayer.
type streamLayer struct {
	Layer
	self idAddr
}

func (s streamLayer) Addr() net.Addr { return s.self }

func (s streamLayer) Dial(id raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	conn, err := s.Layer.Dial(ctx, string(id))
	if err != nil {
		return nil, dialError{err} // The type tells the caller that no request was sent.
	}
	return conn, nil
}

// idAddr is a machine id as a net.Addr.
type idAddr string

func (a idAddr) Network() string { return "node" }
func (a idAddr) String() string  { return string(a) }

// transport is raft's network transport, with a validator that checks other voters' messages before raft sees them.
// Raft would store a malformed message unchecked, and could then panic at every start.
type transport struct {
	*raft.NetworkTransport
	validator *validator
	validated chan raft.RPC // the requests for raft's main loop; unbuffered, so a send waits for that loop
	redial    redialer      // decides whether to keep retrying a call to an unreachable voter
	diskHangs func() bool   // reports whether a write to this voter's store is stuck
	accepted  sync.Map      // the latest acceptance of each voter, by id
	lastNear  sync.Map      // when each voter last answered a heartbeat within MaxRoundTrip, by id
}

func newTransport(cfg *Config, v *validator, logger hclog.Logger) *transport {
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:  streamLayer{Layer: cfg.Layer, self: idAddr(cfg.NodeID)},
		MaxPool: maxIdleConns,
		Timeout: rpcTimeout,
		Logger:  logger,
		// No pipelining. It can deadlock for good when a follower refuses entries: hashicorp/raft#612.
		MaxRPCsInFlight: 1,
	})
	network.TimeoutScale = snapshotBytesPerTimeout
	return &transport{NetworkTransport: network, validator: v, validated: make(chan raft.RPC)}
}

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.validated }

// SetHeartbeatHandler implements raft.Transport. It ignores raft's handler, which would change the term outside raft's
// main loop. That can make the voters' logs differ: hashicorp/raft#695. Consensus.heartbeat handles heartbeats instead.
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// acceptance records that a voter confirmed, at a given time, that its log matches the leader's up to index.
// A leader asks each voter many times a second, so a healthy voter's acceptance is always recent.
type acceptance struct {
	at    time.Time
	index uint64
	term  uint64 // of the entry at index
}

// keepsUp reports whether the voter's latest acceptance is newer than since, and covers the log up to index.
func (t *transport) keepsUp(id string, since time.Time, index uint64) bool {
	latest, _ := t.accepted.Load(id)
	accepted, _ := latest.(acceptance) // Without an acceptance, this is the zero value, which is never recent.
	return accepted.at.After(since) && accepted.index >= index
}

// ownTerm returns this voter's term, or 0 while raft starts. A request from an earlier term must not be sent.
// The transport answers it with this term instead, which ends raft's sender for that voter.
//
// That sender can outlive its term, and then reads the next leader's entries or snapshot. To the receiver, those look
// forged. Raft raises the term before it stores them, so a check after the request was built finds every such request.
func (t *transport) ownTerm() uint64 {
	if node := t.redial.raft.Load(); node != nil {
		return node.CurrentTerm()
	}
	return 0
}

// InstallSnapshot implements raft.Transport. It sends no request from an earlier term; see ownTerm.
func (t *transport) InstallSnapshot(
	id raft.ServerID, to raft.ServerAddress, r *raft.InstallSnapshotRequest, answer *raft.InstallSnapshotResponse,
	state io.Reader,
) error {
	if term := t.ownTerm(); term > r.Term {
		*answer = raft.InstallSnapshotResponse{Term: term}
		return nil
	}
	return t.NetworkTransport.InstallSnapshot(id, to, r, answer, state)
}

// RequestVote implements raft.Transport. It refuses an answer with an implausibly high term.
// A candidate adopts the answer's term, so a hostile voter could otherwise make the term overflow.
func (t *transport) RequestVote(
	id raft.ServerID, to raft.ServerAddress, r *raft.RequestVoteRequest, answer *raft.RequestVoteResponse,
) error {
	if err := retryStale(func() error { return t.NetworkTransport.RequestVote(id, to, r, answer) }); err != nil {
		return err
	}
	return t.validator.term.check("term", answer.Term)
}

// RequestPreVote implements raft.WithPreVote, and checks the answer like RequestVote.
func (t *transport) RequestPreVote(
	id raft.ServerID, to raft.ServerAddress, r *raft.RequestPreVoteRequest, answer *raft.RequestPreVoteResponse,
) error {
	if err := t.NetworkTransport.RequestPreVote(id, to, r, answer); err != nil {
		return err
	}
	return t.validator.term.check("term", answer.Term)
}

// retryStale repeats a request for a vote that may have failed on an idle connection from before a voter's restart.
// Raft asks each voter only once, so a handover would fail, and leave the fleet without a leader until the next
// election. Repeating is safe, because a voter votes for at most one candidate in a term.
func retryStale(request func() error) error {
	began := time.Now()
	for retries := 0; ; retries++ {
		err := request()
		_, unreachable := errors.AsType[dialError](err)
		if err == nil || unreachable || retries == maxIdleConns || time.Since(began) >= electionTimeout {
			return err
		}
	}
}
