package node

import (
	"context"
	"time"
)

// holdVoters keeps a learner's session with every voter, so that a new leader can reach it at once.
func (b *body) holdVoters() {
	for {
		select {
		case <-b.ctx.Done():
			return
		case <-time.After(3 * time.Second):
		}
		for _, m := range b.learner.Voters() {
			if m.ID == b.n.id || b.n.hub.ByKey(m.Key) != nil {
				continue
			}
			ctx, cancel := context.WithTimeout(b.ctx, 3*time.Second)
			if s, err := b.n.voterSession(ctx, m); err == nil {
				b.n.post(func(now time.Time) { b.n.announceTo(now, s) })
			}
			cancel()
		}
	}
}
