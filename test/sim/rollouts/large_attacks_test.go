package rollouts

import (
	"net/netip"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/rollout/bundles"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

func TestHackedLeaderCannotMakeALearnerCopyAnUpload(t *testing.T) {
	run(t, 2, 1, func(s *site) {
		leader, voter, learner := s.hosts[0], s.hosts[1], s.hosts[2]
		push := s.key.Push(s.T, leader.FleetID(), time.Now().Unix(), nil, s.files(withVideo("video", 1)))
		s.offer(push.File)

		request := api.CopyRequest{Bundle: bundles.Identify(push.File)}
		_, err := sim.SendOrder(leader.Machine, voter.Machine, api.OrderCopy, request)
		s.Must(err)
		_, err = sim.SendOrder(leader.Machine, learner.Machine, api.OrderCopy, request)
		s.Equal(err != nil, true)
	})
}

// The voter's link is so slow that it cannot even fetch the bundle's file for a long time.
func TestSlowVoterDoesNotDelayEachBatch(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		leader, slow := s.hosts[0], s.hosts[2]
		link := &netsim.Link{BytesPerSecond: 5_000}
		s.TCP.Route(func(_, to netip.Addr) *netsim.Link {
			if to == slow.Addr {
				return link
			}
			return nil
		})
		video := withVideo("video", 1)
		video.padding = largeSize
		push := s.key.Push(s.T, leader.FleetID(), time.Now().Unix(), nil, s.files(video))
		s.Equal(s.upload(push.File) != nil, true) // It awaits the pieces.

		began := time.Now()
		s.Equal(len(s.offer(push.File).Pieces) > 0, true)
		s.Equal(time.Since(began) < 5*time.Second, true)
	})
}
