package rollouts

import (
	"net/netip"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/node"
	"pace-node/internal/planner"
	"pace-node/internal/planner/downloads"
	"pace-node/internal/rollout/bundles"
	"pace-node/internal/store"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

func TestBundleCrossesALinkOnce_Race(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		b := s.addBranch(8)
		s.push(large)
		s.wait(13 * time.Second)
		s.Contains(s.wantExit(s.pacectl("rollout"), 0), branchSubnet.String(), "0.2 MB", "8 machines")

		s.wantProgress(planner.Done)
		s.wantState(planner.UpToDate, s.hosts...)
		b.wantCopies(1, 1.5)
	})
}

func TestLabelOverridesTheSite(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		b := s.addBranch(3)
		annex := api.LabelRequest{Signed: s.signLabels(s.key, b.learners[2], downloads.SiteLabel+"=annex")}
		s.Must(s.leader().Do(api.Label.With(annex)))
		s.rollOut(large)
		b.wantCopies(2, 2.5)
	})
}

func TestVoterServesItsOwnSite(t *testing.T) {
	run(t, 2, 0, func(s *site) {
		b := s.addBranch(3)
		b.setSpeed(0)
		s.leader().MakeVoter(b.learners[0].Machine)
		_, release := b.seed()
		release()
		s.wantState(planner.UpToDate, s.hosts...)
		b.wantCopies(1, 1.7)
	})
}

func TestTinyBundleNeedsNoNeighbour(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		s.addBranch(3).isolate()
		s.rollOut(v1)
		s.Equal(len(s.Log.Lines("neighbour=")), 0)
	})
}

func TestNeighbourServesATinyBundleThatTheVoterHasLost(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		b := s.addBranch(2)
		first, second := b.learners[0], b.learners[1]
		s.do(api.Hold, second)
		file := s.push(v1)
		s.wantState(planner.UpToDate, first, s.leader())

		for piece := range store.Cut(file).Pieces {
			s.flipBit(s.leader().pathOfPiece(piece))
		}
		s.do(api.Release, second)
		s.wantState(planner.UpToDate, second)
		s.push(v2)
	})
}

// seed pushes the large change to the branch's first machine only. The others follow after release is called.
func (b *branch) seed() (file []byte, release func()) {
	for _, h := range b.learners[1:] {
		b.do(api.Hold, h)
	}
	file = b.push(large)
	b.wantState(planner.UpToDate, b.learners[0])

	return file, func() {
		for _, h := range b.learners[1:] {
			b.do(api.Release, h)
		}
	}
}

func TestBadNeighbourCostsOneMoreCopy(t *testing.T) {
	for name, damage := range map[string]func(b *branch, bad *host, file []byte){
		"switched off": func(_ *branch, bad *host, _ []byte) { bad.Crash() },
		"frozen":       func(b *branch, bad *host, _ []byte) { b.TCP.Freeze(bad.Addr, true) },
		"firewalled": func(b *branch, bad *host, _ []byte) {
			b.TCP.Firewall(func(_ netip.Addr, to netip.AddrPort) bool { return to.Addr() == bad.Addr })
		},
		"very slow": func(b *branch, bad *host, _ []byte) {
			uplinks := map[netip.Addr]*netsim.Link{bad.Addr: {BytesPerSecond: 8000}}
			b.route(func(from, _ netip.Addr) *netsim.Link { return uplinks[from] })
		},
		"sends garbage": func(b *branch, bad *host, file []byte) {
			for piece := range store.Cut(file).Pieces {
				b.flipBit(bad.pathOfPiece(piece))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, 0, func(s *site) {
				b := s.addBranch(5)
				bad, others := b.learners[0], b.learners[1:]
				file, release := b.seed()
				damage(b, bad, file)
				release()

				s.until(2*time.Minute, func() bool {
					done := true
					for _, h := range others {
						s.Equal(s.status(h).Configuration.NeedsAttention(), false)
						done = done && s.status(h).Configuration == planner.UpToDate
					}
					return done
				})
				b.wantCopies(1.7, 2.4)
				if bad.Running() { // Otherwise the leader may notice that it is off before anybody tries it.
					s.Equal(len(s.Log.Lines("neighbour="+bad.Name)) > 0, true)
				}
				s.TCP.Freeze(bad.Addr, false)
			})
		})
	}
}

func TestDownloadsContinueUnderANewLeader_Race(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		b := s.addBranch(4)
		first := s.leader()
		s.push(large)
		s.wait(14 * time.Second)
		first.Crash()

		// 0.7 copies have crossed. The next leader may choose another machine, which starts over: 1 copy.
		// That machine may first ask the crashed voter, and stall until the session times out. The tracker then starts
		// a trial beside it, which has half of the link for up to 20 seconds: 0.5 copies. Other traffic adds 0.4.
		s.waitForStart(large.name, 1)
		b.wantCopies(1, 0.7+1+0.5+0.4)
		soFar := b.copies()

		// This leader must find the neighbour that has the file, so no further copy crosses.
		first.Start()
		s.Soon(first.LedBy(s.leader().Machine))
		s.leader().HandOver(first.Machine)
		s.wantProgress(planner.Done)
		s.wantState(planner.UpToDate, s.hosts...)
		b.wantCopies(soFar, soFar+0.5)
	})
}

func TestLearnerServesBundlesOnlyToMembers(t *testing.T) {
	run(t, 1, 3, func(s *site) {
		leader, learner, member, removed := s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
		ask := func(from *sim.Machine, b fleet.Bundle) error {
			client := learner.Connect(from.PrivateKey(), from.Addr)
			defer client.Close()
			return client.Call(wire.MethodBundlePart, partOf(b, false))
		}
		pushed := bundles.Identify(s.rollOutFile(v1))
		s.Must(ask(member.Machine, pushed)) // controls
		s.Must(ask(removed.Machine, pushed))

		stranger := learner.Connect(sim.Key(1), sim.Addr(100))
		s.Equal(s.Refused(stranger.Call(wire.MethodBundlePart, partOf(pushed, false))), wire.CodeNotMember)

		foreigner := s.Start(func(c *node.Config) { c.Settings.Discovery = "" })
		s.Must(foreigner.Write(1)) // It leads a fleet of its own.
		s.Equal(s.Refused(ask(foreigner, pushed)), wire.CodeNotMember)

		// A learner that is cut off cannot know who was removed.
		removed.Stop()
		s.Cut(sim.Between(learner.Machine, leader.Machine))
		s.Must(leader.Remove(removed.Machine))
		s.wait(2 * time.Minute)
		s.Refused(ask(removed.Machine, pushed))

		s.Heal()
		s.until(time.Minute, func() bool { return ask(member.Machine, pushed) == nil })
		s.Equal(s.Refused(ask(removed.Machine, pushed)), wire.CodeRevoked)
	})
}

func TestLearnerServesOnlyAFewAtOnce_Race(t *testing.T) {
	run(t, 1, 2*downloads.MaxUploads+2, func(s *site) {
		learner := s.hosts[1]
		part := partOf(bundles.Identify(s.rollOutFile(v1)), false)

		var clients []*sim.Client
		for _, h := range s.hosts[2:] {
			clients = append(clients, learner.Connect(h.PrivateKey(), h.Addr))
		}
		for _, client := range clients[1:] {
			s.Must(client.Call(wire.MethodBundlePart, part))
		}
		s.Equal(s.Refused(clients[0].Call(wire.MethodBundlePart, part)), wire.CodeBusy)

		clients[1].Close()
		s.Soon(func() bool { return clients[0].Call(wire.MethodBundlePart, part) == nil })
	})
}

func TestSlowNeighbourIsKeptIfTheLinkIsSlower(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		b := s.addBranch(2)
		uplinks := map[netip.Addr]*netsim.Link{b.learners[0].Addr: {BytesPerSecond: 55_000}}
		b.route(func(from, _ netip.Addr) *netsim.Link { return uplinks[from] })
		s.rollOut(large)
		b.wantCopies(1, 1.5)
	})
}
