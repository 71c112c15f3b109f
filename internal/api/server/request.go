package server

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/buffers"
)

const (
	answerTimeout   = 30 * time.Second // for the client to receive one frame
	stoppingTimeout = time.Second      // replaces answerTimeout while the node stops
	maxPooledBuffer = 64 << 10         // bytes
	maxPartBuffer   = 384 << 10        // bytes; room for a part of a bundle, and for what append adds
)

// frameBuffers saves allocations when a voter sends one change to a thousand learners.
var frameBuffers = sync.Pool{New: func() any { return new([]byte) }}

// partBuffers is frameBuffers for a long answer, such as a part of a bundle. It is a separate pool, so that a short
// answer which its peer does not read holds no large buffer.
var partBuffers = sync.Pool{New: func() any { return new([]byte) }}

// request is the server's side of one stream. Each stream carries one request, and its answer as one or more frames.
// Most requests get one frame. Enroll (a join request) and Follow (a learner's request for the fleet's state) stay
// open, and get further frames with wire.StatusPush. These "pushes" have nothing to do with pushing a bundle.
//
// Follow and SSH go on after their handler has returned. The handler leaves that work in follow or carry, and
// Server.ServeStream runs it.
type request struct {
	ctx      context.Context
	peer     Peer
	method   wire.MethodInfo
	stream   net.Conn
	writing  sync.Mutex                             // keeps each write together with its deadline
	follow   func(push func(...[]byte) error) error // for Follow: sends the fleet's state, and then each change
	accepted bool                                   // for Follow: the frame that accepts it has been sent
	carry    func(client io.ReadWriteCloser)        // for SSH: relays bytes between the client and sshd
}

// write sends one frame for each payload. It uses a single Write, because each Write costs a TLS record.
// The method's MaxReply limits the size of answers and pushes, but not of errors.
func (r *request) write(status wire.Status, payloads ...[]byte) error {
	pool, maxPooled := &frameBuffers, maxPooledBuffer
	if len(payloads) == 1 && len(payloads[0]) > maxPooledBuffer {
		pool, maxPooled = &partBuffers, maxPartBuffer
	}
	buffer := pool.Get().(*[]byte)
	*buffer = (*buffer)[:0]
	for _, payload := range payloads {
		if status != wire.StatusError && len(payload) > int(r.method.MaxReply) {
			return wire.NewError(wire.CodeTooLarge, "the answer is too large to send", "request fewer items")
		}
		*buffer = wire.AppendReply(*buffer, status, payload)
	}
	if cap(*buffer) <= maxPooled { // Let a larger buffer be freed instead.
		defer pool.Put(buffer)
	}

	r.writing.Lock()
	defer r.writing.Unlock()
	r.stream.SetWriteDeadline(time.Now().Add(answerTimeout))
	if r.ctx.Err() != nil { // The node is stopping, or the client has left.
		r.stream.SetWriteDeadline(time.Now().Add(stoppingTimeout))
	}
	if _, err := r.stream.Write(*buffer); err != nil {
		return errors.Join(errGone, err)
	}
	return nil
}

// pushToFollower sends each payload to the learner, as a frame with wire.StatusPush.
// The first call starts with an empty wire.StatusOK frame, which tells the learner that its Follow is accepted.
func (r *request) pushToFollower(payloads ...[]byte) error {
	if !r.accepted {
		r.accepted = true
		if err := r.write(wire.StatusOK, []byte{}); err != nil {
			return err
		}
	}
	return r.write(wire.StatusPush, payloads...)
}

// handler decodes an authorized request, calls the backend and writes the answer.
type handler func(ctx context.Context, b Backend, r *request, body []byte) error

// handlers has an entry for every row of wire.Methods.
var handlers = map[wire.Method]handler{
	wire.MethodEnroll:       handleEnroll,
	wire.MethodFollow:       handleFollow,
	wire.MethodSSH:          handleSSH,
	wire.MethodBundlePart:   serveBundlePart,
	wire.MethodRedeem:       document(Backend.Redeem),
	wire.MethodHello:        document(Backend.Hello),
	wire.MethodRecoveryInfo: document(Backend.RecoveryInfo),
	wire.MethodOrder:        unary(undecoded, Backend.Order),
	wire.MethodLargeOrder:   unary(undecoded, Backend.Order),
	wire.MethodMemberOp:     raw(Backend.Operate),
	wire.MethodAdminOp:      raw(Backend.Operate),
	wire.MethodLocalOp:      raw(Backend.Operate),
	wire.MethodAnnounce: document(func(b Backend, ctx context.Context, p Peer, a wire.Announce) ([]byte, error) {
		return nil, b.Announce(ctx, p, a)
	}),
	wire.MethodFleetSummary: unary(wire.DecodeFleetSummaryRequest,
		func(b Backend, ctx context.Context, p Peer, r wire.FleetSummaryRequest) ([]byte, error) {
			answer, err := b.FleetSummary(ctx, p, r.Nonce)
			if err != nil {
				return nil, err
			}
			return answer.Append(nil), nil
		}),
}

type backendCall[In, Out any] = func(Backend, context.Context, Peer, In) (Out, error)

// serveBundlePart is like unary, but reuses the answer's memory.
func serveBundlePart(ctx context.Context, b Backend, r *request, body []byte) error {
	part, err := b.BundlePart(ctx, r.peer, body)
	if err != nil {
		return err
	}
	defer buffers.Put(part)
	return r.write(wire.StatusOK, part)
}

// unary handles a method with one answer. A []byte is sent unchanged, and any other type as JSON.
func unary[In, Out any](decode func([]byte) (In, error), call backendCall[In, Out]) handler {
	return func(ctx context.Context, b Backend, r *request, body []byte) error {
		in, err := decode(body)
		if err != nil {
			return api.Malformed(r.method.Name, err)
		}

		out, err := call(b, ctx, r.peer, in)
		if err != nil {
			return err
		}

		answer, encoded := any(out).([]byte)
		if !encoded {
			answer, err = json.Marshal(out)
			if err != nil {
				return err
			}
		}
		return r.write(wire.StatusOK, answer)
	}
}

// undecoded is the decoder for a payload that the backend decodes itself.
func undecoded(body []byte) ([]byte, error) { return body, nil }

// document handles a method with a JSON request and one answer. An empty body means the zero value of In.
func document[In, Out any](call backendCall[In, Out]) handler {
	return unary(func(body []byte) (empty In, _ error) {
		if len(body) == 0 {
			return empty, nil
		}
		return wire.DecodeDocument[In](body)
	}, call)
}

// raw handles a method whose payloads the backend decodes and encodes itself.
// Unlike unary, it also passes the method to call, so that one function can serve several methods.
func raw(call func(Backend, context.Context, Peer, wire.Method, []byte) ([]byte, error)) handler {
	return func(ctx context.Context, b Backend, r *request, body []byte) error {
		answer, err := call(b, ctx, r.peer, r.method.Method, body)
		if err != nil {
			return err
		}
		return r.write(wire.StatusOK, answer)
	}
}

func handleEnroll(ctx context.Context, b Backend, r *request, body []byte) error {
	in, err := wire.DecodeEnrollRequest(body)
	if err != nil {
		return api.Malformed(r.method.Name, err)
	}

	// The first answer has StatusOK, and each later one has StatusPush.
	status := wire.StatusOK
	err = b.Enroll(ctx, r.peer, in, func(a wire.EnrollAnswer) error {
		err := r.write(status, a.Append(nil))
		status = wire.StatusPush
		return err
	})

	answered := status == wire.StatusPush
	if answered && ctx.Err() != nil {
		return nil // The machine has an answer, so it is no error that the stream has ended.
	}
	return err
}

func handleFollow(ctx context.Context, b Backend, r *request, body []byte) error {
	in, err := wire.DecodeDocument[wire.FollowRequest](body)
	if err != nil {
		return api.Malformed(r.method.Name, err)
	}

	follow, err := b.Follow(ctx, r.peer, in)
	if err != nil {
		return err
	}
	r.follow = follow
	return nil
}

func handleSSH(ctx context.Context, b Backend, r *request, body []byte) (err error) {
	var in wire.SSHRequest
	if err := api.DecodeStrictly(r.method.Name, body, &in); err != nil {
		return err
	}
	r.carry, err = b.SSH(ctx, r.peer, in)
	return err
}

// carryLogin answers an accepted SSH request, and then uses the stream for the bytes of the ssh connection.
// Call it only after Server.handle has returned. Until then, handle may read from the stream to see whether the client
// has left, and would take bytes of the ssh connection.
func (r *request) carryLogin() {
	if err := r.write(wire.StatusOK, []byte{}); err != nil {
		r.stream.Close() // Do not return. Backend.SSH has connected to sshd already, and requires a call of carry.
	}
	r.stream.SetDeadline(time.Time{}) // Clear the deadline that write has set, because a login may last for hours.
	defer context.AfterFunc(r.ctx, func() { r.stream.Close() })()
	r.carry(r.stream)
}
