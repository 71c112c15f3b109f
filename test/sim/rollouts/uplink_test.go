package rollouts

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/test/netsim"
)

// forwardVideo pushes a video through a follower, which passes each request on to the leader.
func (s *site) forwardVideo(follower *host, c change) error {
	node := follower.API().AsAdmin
	forward := func(ctx context.Context, request api.Request) ([]byte, error) { return node(ctx, request.ForLeader()) }
	push := s.key.Push(s.T, follower.FleetID(), time.Now().Unix(), nil, s.files(c))
	push.Policy = s.policy
	return push.Send(s.Context(), forward)
}

func TestUploadCrossesAThinLinkOnce(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		leader, follower := s.hosts[0], s.hosts[1]
		link := &netsim.Link{BytesPerSecond: 20_000}
		s.TCP.Route(func(from, to netip.Addr) *netsim.Link {
			if from == follower.Addr && to == leader.Addr {
				return link
			}
			return nil
		})

		c := withVideo("video", 1)
		c.video = c.video[:videoSize/2]
		s.Must(s.forwardVideo(follower, c))
		s.wantAtMost("the link", float64(link.Carried())/float64(len(c.video)), 1.3)
	})
}
