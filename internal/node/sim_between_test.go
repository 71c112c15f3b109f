package node

import (
	"context"
	"time"
)

// between runs f while n has no serving body, as it has none between two modes; published says that who leads is said
// anew, without which others still take n for the leader.
func (s *sim) between(n *Node, published bool, f func()) {
	s.t.Helper()
	var b *body
	s.must(n.ask(context.Background(), func(now time.Time) {
		b, n.body = n.body, nil
		n.serving.Store(nil)
		if published {
			n.publish(now)
		}
	}))
	f()
	s.must(n.ask(context.Background(), func(now time.Time) {
		n.body = b
		n.leadership(now)
	}))
}
