package transport

import (
	"context"
	"net"
	"sync"
	"testing"

	"golang.org/x/net/nettest"
)

func TestStreamIsANetConn(t *testing.T) { nettest.TestConn(t, streamPair) }

// streamPair returns both ends of one stream.
func streamPair() (near, far net.Conn, stop func(), err error) {
	ctx, cancel := context.WithCancel(context.Background())
	clientConn, serverConn := net.Pipe()
	client := newMux(ctx, clientConn, true)
	server := newMux(ctx, serverConn, false)

	var readers sync.WaitGroup
	readers.Go(func() { deliverFrames(client) })
	readers.Go(func() { deliverFrames(server) })
	stop = func() {
		cancel()
		clientConn.Close()
		readers.Wait()
	}

	opened := client.open()
	accepted, err := server.accept(opened.id, func() {})
	return opened, accepted, stop, err
}

// deliverFrames stands in for a Session, without its quotas.
func deliverFrames(m *mux) {
	defer m.finish()
	for m.ctx.Err() == nil {
		f, err := readFrame(m.conn)
		if err == nil {
			_, err = m.deliver(f)
		}
		if err != nil {
			m.cancel(err)
		}
	}
}
