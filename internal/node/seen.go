package node

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/discovery"
)

// seen is what the node has seen of its network, for who asks what is wrong.
func (n *Node) seen(ctx context.Context) (api.NodeFacts, error) {
	out := api.NodeFacts{V: api.DocumentVersion, Heard: []api.HeardFrom{},
		Sessions: []api.SessionFacts{}}
	for _, s := range n.hub.Sessions() {
		h, offset, ok := s.Hello()
		if !ok {
			continue
		}
		f := api.SessionFacts{ID: h.ID, Address: s.RemoteAddr().Addr().Unmap().String(), Inbound: s.Inbound(), ClockAheadMS: offset.Milliseconds()}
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
			out.Heard = append(out.Heard, api.HeardFrom{Address: h.From.String(), HeardMS: now.Sub(h.LastBeacon).Milliseconds(), Proven: h.Proven})
		}
	})
	return out, err
}
