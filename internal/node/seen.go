package node

import (
	"context"
	"time"

	"pace-node/internal/control"
	"pace-node/internal/discovery"
)

// seen is what the node has seen of its network, for who asks what is wrong.
func (n *Node) seen(ctx context.Context) (control.NodeFacts, error) {
	out := control.NodeFacts{V: control.DocumentVersion, Heard: []control.HeardFrom{},
		Sessions: []control.SessionFacts{}}
	for _, s := range n.hub.Sessions() {
		h, offset, ok := s.Hello()
		if !ok {
			continue
		}
		f := control.SessionFacts{ID: h.ID, Address: s.RemoteAddr().Addr().Unmap().String(), Inbound: s.Inbound(), ClockAheadMS: offset.Milliseconds()}
		if !s.Inbound() {
			f.Seen = h.Seen
		}
		out.Sessions = append(out.Sessions, f)
	}
	err := n.ask(ctx, func(now time.Time) {
		if n.port == nil {
			return
		}
		x := n.exchange
		out.BeaconsSent, out.BeaconsHeard = x.Count(discovery.CountBeaconsSent), x.Count(discovery.CountBeaconsHeard)
		for _, h := range x.Heard(now) {
			out.Heard = append(out.Heard, control.HeardFrom{Address: h.From.String(), HeardMS: now.Sub(h.LastBeacon).Milliseconds(), Proven: h.Proven})
		}
	})
	return out, err
}
