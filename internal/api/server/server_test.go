package server

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
)

var (
	local   = Peer{Local: true}
	learner = fakeNode{access: wire.AccessMember}
)

func TestInvalidHeaders(t *testing.T) {
	for header, want := range map[string]wire.ErrorCode{
		"\xfd\x09\x77": wire.CodeMalformed,
		"\xfc\x09\x77": wire.CodeUnsupportedVersion,
		"\xfc\x01\x77": wire.CodeUnknownMethod,
		"\xfc\x01\x10": wire.CodeTooLarge,
	} {
		send(t, learner, Peer{}, []byte(header+"\xff\xff\xff\xff")).expectError(want)
	}
}

func TestNonMembersHaveASmallerSizeLimit(t *testing.T) {
	large := frame(wire.MethodAnnounce, strings.Repeat("x", maxNonMemberRequest+1))
	send(t, fakeNode{}, Peer{}, large).expectError(wire.CodeTooLarge)
	send(t, learner, Peer{}, large).expectError(wire.CodeMalformed)
}

func TestEnrollAnswersBeforeItPushes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakeNode{enroll: func(send func(wire.EnrollAnswer) error) error {
			return errors.Join(send(wire.EnrollAnswer{Outcome: wire.JoinPending}),
				send(wire.EnrollAnswer{Outcome: wire.JoinRejected}), wire.NewError(wire.CodeNotLeader, "", ""))
		}}
		request := wire.EnrollRequest{ID: "joiner", Endpoint: "10.1.0.2:6674", Role: wire.RoleLearner}
		s := send(t, node, Peer{}, frame(wire.MethodEnroll, string(request.Append(nil))))
		s.expect(wire.StatusOK)
		s.expect(wire.StatusPush)
		s.expectError(wire.CodeNotLeader)
	})
}

func TestFollowAnswersBeforeItPushes(t *testing.T) {
	node := learner
	node.follow = func(push func(...[]byte) error) error {
		return errors.Join(push([]byte("a"), []byte("b")), push([]byte("c")), wire.NewError(wire.CodeRevoked, "9", ""))
	}
	s := send(t, node, Peer{}, frame(wire.MethodFollow, "{}"))
	s.expect(wire.StatusOK)
	for _, want := range []string{"a", "b", "c"} {
		if got := s.expect(wire.StatusPush); string(got) != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	s.expectError(wire.CodeRevoked)
}

func TestRequestEndsWithTheClientOrTheServer(t *testing.T) {
	node := fakeNode{status: func(ctx context.Context) (json.RawMessage, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}}
	for _, end := range []func(stream){func(s stream) { s.Close() }, func(s stream) { s.server.Close() }} {
		synctest.Test(t, func(t *testing.T) {
			s := send(t, node, local, frame(wire.MethodMemberOp, "{}"))
			synctest.Wait()
			end(s)
			<-s.done
		})
	}
}

// Otherwise the login could hang up to get its slot back, while the leader still works for it.
func TestRequestOfALimitedLoginEndsOnlyWithTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ended atomic.Bool
		node := fakeNode{status: func(ctx context.Context) (json.RawMessage, error) {
			<-ctx.Done()
			ended.Store(true)
			return nil, ctx.Err()
		}}
		s := send(t, node, Peer{Local: true, Limited: true}, frame(wire.MethodMemberOp, "{}"))
		synctest.Wait()
		s.Close()
		synctest.Wait()
		if ended.Load() {
			t.Error("the request has ended with its client")
		}
		s.server.Close()
		<-s.done
	})
}

func TestBackendErrorsAndLargeAnswers(t *testing.T) {
	answer := func(doc any, err error) stream {
		raw, _ := json.Marshal(doc)
		node := fakeNode{status: func(context.Context) (json.RawMessage, error) { return raw, err }}
		return send(t, node, local, frame(wire.MethodMemberOp, "{}"))
	}
	answer(nil, context.DeadlineExceeded).expectError(wire.CodeBusy)
	answer(nil, context.Canceled).expectError(wire.CodeBusy)
	answer(nil, errors.New("other")).expectError(wire.CodeRefusedByRule)
	answer(strings.Repeat("x", wire.MaxStatusAnswer), nil).expectError(wire.CodeTooLarge)
	member := api.MemberStatus{ConfigurationError: strings.Repeat("x", 600)}
	answer(slices.Repeat([]api.MemberStatus{member}, 5000), nil).expect(wire.StatusOK)
}

func TestSlowClientsTimeOut(t *testing.T) {
	hello := frame(wire.MethodHello, "{}")
	for sent, want := range map[int]time.Duration{2: requestTimeout, 8: requestTimeout, len(hello): answerTimeout} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			if <-send(t, fakeNode{}, Peer{}, hello[:sent]).done; time.Since(start) != want {
				t.Errorf("after %d bytes, it waited %v, want %v", sent, time.Since(start), want)
			}
		})
	}
}

// pipes is both a listener and a transport.Opener that connects to it. Sending it nil makes Accept fail once.
type pipes struct {
	net.Listener
	ctx   context.Context
	conns chan net.Conn
}

func (pipes) Close() error { return nil }

func (p pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		if conn == nil {
			return nil, syscall.EMFILE
		}
		return conn, nil
	case <-p.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (p pipes) Open(ctx context.Context) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case p.conns <- server:
		return client, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestAdminSocketLimitsConnectionsAndSurvivesErrors(t *testing.T) {
	for idle, want := range map[int]time.Duration{maxAdminConns - 1: 0, maxAdminConns: requestTimeout} {
		synctest.Test(t, func(t *testing.T) {
			l, s := pipes{ctx: t.Context(), conns: make(chan net.Conn)}, New(Config{Backend: fakeNode{}})
			t.Cleanup(s.Close)
			go s.ServeAdmin(l)
			l.conns <- nil
			for range idle {
				l.Open(t.Context())
			}
			start := time.Now()
			_, err := transport.Call(t.Context(), l, wire.MethodHello, nil)
			if err != nil || time.Since(start) != want {
				t.Errorf("with %d idle connections: %v after %s", idle, err, time.Since(start))
			}
		})
	}
}

func TestLearnerGetsOneAnswerBuiltAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var built atomic.Int32
		node := learner
		node.status = func(context.Context) (json.RawMessage, error) {
			built.Add(1)
			return []byte("{}"), nil
		}
		server := New(Config{Backend: node})
		defer server.Close()

		ask := func(key byte) net.Conn {
			client, conn := net.Pipe()
			go server.ServeStream(t.Context(), Peer{Key: identity.PublicKey{key}}, conn)
			client.Write(frame(wire.MethodMemberOp, "{}"))
			return client
		}
		wantBuilt := func(want int32) {
			t.Helper()
			synctest.Wait()
			if got := built.Load(); got != want {
				t.Fatalf("built %d answers, want %d", got, want)
			}
		}

		var unread []net.Conn
		for range 60 {
			unread = append(unread, ask(1))
		}
		wantBuilt(1)

		// The controls: another learner does not wait, and the first gets every answer once it reads.
		ask(2)
		wantBuilt(2)
		for _, client := range unread {
			go io.Copy(io.Discard, client)
		}
		wantBuilt(61)
	})
}
