package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"syscall"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/socket"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
)

// callTimeout is a little longer than a node waits for a majority of the voters to store a change.
const callTimeout = 35 * time.Second

// ErrNotRunning means that nothing listens on the admin socket.
var ErrNotRunning = errors.New("pace-node is not running on this machine")

// Node returns a Caller for one node, which error messages call name. Without a deadline, a call waits 35 seconds.
// Its error is a *wire.Error if the node refused, and an *api.NoAnswerError if it did not answer.
func Node(streams transport.Opener, name string) api.Caller {
	return func(ctx context.Context, request api.Request) ([]byte, error) {
		if _, hasDeadline := ctx.Deadline(); !hasDeadline {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, callTimeout)
			defer cancel()
		}

		answer, err := transport.Call(ctx, streams, request.Method, request.Payload)
		if refused, ok := errors.AsType[*wire.Error](err); ok {
			return nil, refused
		}
		// A request that is too large was never sent, so that error does not mean that the node failed to answer.
		if errors.Is(err, transport.ErrFrameTooLarge) {
			return nil, fmt.Errorf("the arguments are too long for one request; shorten them, or split the command: %w",
				err)
		}
		if err != nil {
			return nil, &api.NoAnswerError{Where: name, Err: err}
		}
		return answer, nil
	}
}

// Local returns a Caller for this machine's node. Each call uses the first of the sockets that a node listens on.
func Local(sockets ...string) api.Caller { return Node(adminSockets(sockets), "this machine's node") }

// Learner wraps a Caller for another machine that is a learner. The learner gets only the requests that every node
// answers by itself, because it could fake the result of any other request. For those other requests, the wrapper
// returns a redirect to leader. During an election, leader is nil, and the redirect has no address.
func Learner(send api.Caller, leader *api.Machine) api.Caller {
	return func(ctx context.Context, request api.Request) ([]byte, error) {
		switch {
		case request.Route == api.Here: // Every node answers this request by itself.
			return send(ctx, request)
		case leader == nil:
			return nil, wire.NewError(wire.CodeNotLeader, "", "")
		}
		// This error is the redirect: its text is the leader's address.
		return nil, wire.NewError(wire.CodeNotLeader, leader.Endpoint, "")
	}
}

// Open connects to this machine's node, on the first of the sockets that it listens on.
func Open(ctx context.Context, sockets ...string) (net.Conn, error) {
	return adminSockets(sockets).Open(ctx)
}

type adminSockets []string

func (paths adminSockets) Open(ctx context.Context) (net.Conn, error) {
	for _, path := range paths {
		conn, err := socket.Dial(ctx, path)
		// socket.Packaged is the Linux service's admin socket. An account without access to it, such as CI's, may still
		// use socket.Limited, which grants fewer rights. If that fails too, report the admin socket's error.
		if path == socket.Packaged && errors.Is(err, fs.ErrPermission) {
			if limited, err := socket.Dial(ctx, socket.Limited); err == nil {
				return limited, nil
			}
		}
		if err == nil {
			return conn, nil
		}
		nobodyListens := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED)
		if !nobodyListens {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil, ErrNotRunning
}
