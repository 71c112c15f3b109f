package transport_test

import (
	"context"
	"net"
	"testing"

	"pace-node/internal/netsim"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

func TestBytesAfterAnAnswerAreNotKept(t *testing.T) {
	netsim.Bubble(t, func(t *testing.T) {
		network := netsim.NewNet()
		a, b := boot(t, network, 1), boot(t, network, 2)
		a.knows(2)
		extra := make([]byte, 50<<10)
		b.serve = func(ctx context.Context, _ *transport.Session, stream net.Conn) {
			transport.WriteReply(stream, wire.StatusOK, nil)
			for range 5 {
				stream.Write(extra)
			}
			<-ctx.Done()
		}
		call(t, b.dial(a), wire.VerbHello, "b")
		before := liveMiB()
		for range 60 {
			call(t, a.ByKey(b.key.Public()), wire.VerbQuery, "")
		}
		if after := liveMiB(); after > before+8 {
			t.Errorf("memory grew from %d MiB to %d MiB", before, after)
		}
	})
}
