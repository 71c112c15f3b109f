package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"syscall"
	"time"

	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// callTimeout is a little longer than a node waits for a quorum.
const callTimeout = 35 * time.Second

// PackagedSocket is the admin socket of the Linux packages.
const PackagedSocket = "/run/pace-node/admin.sock"

// ErrNotRunning means that nothing listens on the admin socket.
var ErrNotRunning = errors.New("pace-node is not running on this machine")

// Transport opens one stream to a node for each request.
type Transport interface {
	Open(ctx context.Context) (net.Conn, error)
	Close() error
}

// Client sends requests to one node.
type Client struct {
	Transport
	where string
}

// NewClient returns a client that uses t. where names the node in error messages.
func NewClient(t Transport, where string) *Client { return &Client{t, where} }

// DialAdmin returns a client of this machine's node. Each call connects to the first of paths that a node listens on,
// after checking the socket's owner.
func DialAdmin(paths ...string) *Client { return NewClient(adminSockets(paths), "this machine's node") }

type adminSockets []string

func (adminSockets) Close() error { return nil }

func (paths adminSockets) Open(ctx context.Context) (net.Conn, error) {
	for _, path := range paths {
		conn, err := dialAdmin(ctx, path)
		if err == nil {
			return conn, nil
		}
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ECONNREFUSED) {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil, ErrNotRunning
}

// NoAnswerError means that no answer came.
type NoAnswerError struct {
	Where string
	Err   error
}

func (e *NoAnswerError) Error() string { return e.Where + " does not answer: " + e.Err.Error() }
func (e *NoAnswerError) Unwrap() error { return e.Err }

// Call sends one request and returns the answer's payload. If ctx has no deadline, it waits 35 seconds.
// The error is a *wire.Error if the node refused, and a *NoAnswerError if it did not answer.
func (c *Client) Call(ctx context.Context, verb wire.Verb, payload []byte) ([]byte, error) {
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithDeadline(ctx, cmp.Or(deadline, time.Now().Add(callTimeout)))
	defer cancel()
	answer, err := transport.Call(ctx, c, verb, payload)
	if refused, ok := errors.AsType[*wire.Error](err); ok {
		return nil, refused
	}
	if err != nil && !errors.Is(err, transport.ErrFrameTooLarge) {
		return nil, &NoAnswerError{Where: c.where, Err: err}
	}
	return answer, err
}
