package server

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/format/wire"
)

// fakeNode is a Backend that gives every peer the same role. Each test sets the hooks that it needs.
type fakeNode struct {
	Backend
	access wire.Access
	denied *wire.Error
	status func(context.Context) (json.RawMessage, error)
	enroll func(send func(wire.EnrollAnswer) error) error
	follow func(push func(...[]byte) error) error
}

func (f fakeNode) Access(Peer) (wire.Access, *wire.Error) { return f.access, f.denied }

func (fakeNode) Hello(_ context.Context, _ Peer, h wire.Hello) (wire.Hello, error) { return h, nil }

func (fakeNode) RecoveryInfo(context.Context, Peer, wire.RecoveryInfoRequest) (wire.RecoveryInfo, error) {
	return wire.RecoveryInfo{}, nil
}

func (fakeNode) Order(context.Context, Peer, []byte) ([]byte, error) {
	return nil, wire.NewError(wire.CodeMalformed, "", "")
}

func (fakeNode) SSH(context.Context, Peer, wire.SSHRequest) (func(io.ReadWriteCloser), error) {
	return nil, wire.NewError(wire.CodeMalformed, "", "")
}

func (fakeNode) BundlePart(context.Context, Peer, []byte) ([]byte, error) {
	return nil, wire.NewError(wire.CodeMalformed, "", "")
}

func (f fakeNode) Operate(ctx context.Context, _ Peer, method wire.Method, payload []byte) ([]byte, error) {
	if f.status == nil {
		return api.Handlers{}.Serve(ctx, api.Sender{}, method, payload)
	}
	return f.status(ctx)
}

func (f fakeNode) Enroll(_ context.Context, _ Peer, _ wire.EnrollRequest, send func(wire.EnrollAnswer) error) error {
	return f.enroll(send)
}

func (f fakeNode) Follow(context.Context, Peer, wire.FollowRequest) (func(func(...[]byte) error) error, error) {
	return f.follow, nil
}

// stream is the client's end of a request.
type stream struct {
	net.Conn
	t      *testing.T
	server *Server
	done   chan struct{} // closed when the server has finished
}

// send starts a server and writes raw bytes to it.
func send(t *testing.T, node Backend, p Peer, data []byte) stream {
	client, conn := net.Pipe()
	s := stream{client, t, New(Config{Backend: node, Metrics: metrics.New(nil, nil)}), make(chan struct{})}
	go func() {
		s.server.ServeStream(context.Background(), p, conn)
		close(s.done)
	}()
	go client.Write(data)
	t.Cleanup(func() {
		client.Close()
		s.server.Close()
	})
	return s
}

func frame(method wire.Method, payload string) []byte {
	return wire.AppendRequest(nil, method, []byte(payload))
}

// expect reads one reply and returns its payload.
func (s stream) expect(want wire.Status) []byte {
	s.t.Helper()
	var header [wire.ReplyHeaderSize]byte
	_, err := io.ReadFull(s, header[:])
	must(s.t, err)
	status, size, err := wire.ParseReplyHeader(header)
	must(s.t, err)
	payload := make([]byte, size)
	if _, err := io.ReadFull(s, payload); err != nil || status != want {
		s.t.Fatalf("status %d, want %d: %.200q, %v", status, want, payload, err)
	}
	return payload
}

func (s stream) expectError(want wire.ErrorCode) *wire.Error {
	s.t.Helper()
	e, err := wire.DecodeError(s.expect(wire.StatusError))
	if err != nil || e.Code != want {
		s.t.Fatalf("got %v, want %s: %v", e, want, err)
	}
	return e
}
