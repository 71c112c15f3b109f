package api

import (
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/wire"
)

// pipes is a listener of pipes, for virtual time.
type pipes struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func newPipes() *pipes { return &pipes{conns: make(chan net.Conn), done: make(chan struct{})} }

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}
func (p *pipes) Close() error   { p.once.Do(func() { close(p.done) }); return nil }
func (p *pipes) Addr() net.Addr { return &net.UnixAddr{Name: "pipes"} }

// connect returns the asker's end, as soon as the listener has room for it.
func (p *pipes) connect() net.Conn {
	here, there := net.Pipe()
	p.conns <- there
	return here
}

func TestAdminConnectionLimit(t *testing.T) {
	for silent, wait := range map[int]time.Duration{maxAdminConns - 1: 0, maxAdminConns: requestTimeout} {
		synctest.Test(t, func(t *testing.T) {
			l, s := newPipes(), NewServer(ServerConfig{Backend: &fakeNode{}})
			defer s.Close()
			go s.ServeAdmin(l)
			began := time.Now()
			for range silent {
				defer l.connect().Close()
			}
			status, _ := exchange(t, l.connect(), wire.VerbHello, []byte("{}"))
			if took := time.Since(began); status != wire.StatusOK || took != wait {
				t.Errorf("with %d silent connections: status %d after %s, want OK after %s", silent, status, took, wait)
			}
		})
	}
}

func TestStatusOfFiveThousandMachines(t *testing.T) {
	var status ClusterStatus
	for i := range 5000 {
		long := fmt.Sprintf("%063d", i)
		status.Members = append(status.Members, MemberStatus{ID: long[31:], Name: long, Key: long[20:],
			ConfigurationError: fmt.Sprintf("%400d", i)})
	}
	s := NewServer(ServerConfig{Backend: &fakeNode{status: map[string]any{"cluster": status}}})
	defer s.Close()
	_, answer := exchange(t, pipeTo(t, s, Peer{Local: true}), wire.VerbStatus, []byte(`{"what":"cluster"}`))
	if len(answer) <= wire.MaxAnswer {
		t.Fatalf("%d bytes", len(answer))
	}
}
