package client

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
)

type silentNode struct{}

func (silentNode) Open(ctx context.Context) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// A push waits for the voters to copy the bundle, which can take longer than callTimeout.
func TestCallKeepsALongerDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		waited := func(ctx context.Context) time.Duration {
			start := time.Now()
			Node(silentNode{}, "")(ctx, api.Push.With(api.PushRequest{}))
			return time.Since(start)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if with, without := waited(ctx), waited(t.Context()); with != time.Hour || without != callTimeout {
			t.Errorf("waited %v with a deadline of an hour, and %v without one", with, without)
		}
	})
}
