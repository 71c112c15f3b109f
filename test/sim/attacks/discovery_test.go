package attacks

import (
	"bytes"
	"fmt"
	"math"
	"net/netip"
	"regexp"
	"slices"
	"testing"
	"time"

	"pace-node/internal/format/wire"
	"pace-node/test/sim"
)

func TestRecordedDatagramsProveNothing_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, x := attack(s)
		time.Sleep(2 * time.Minute)
		recording := x.recording()
		s.Equal(slices.ContainsFunc(recording, isProof), true)
		b.Stop()

		replay := func() {
			for _, f := range recording {
				to := a.Port.ListenerAddr()
				if isProof(f) {
					to = a.Port.ReplyAddr()
				}
				x.send(to, f.Bytes)
				x.sendFrom(f.From, to, f.Bytes)
			}
		}
		s.Equal(a.Increase(verified, replay), 0)
		a.Restart()
		s.Equal(a.Increase(verified, replay), 0)
		s.Now(authenticates(a, 0), a.Counted(notIssued))

		for _, m := range s.Machines {
			secret := m.PrivateKey().Seed()
			for _, f := range recording {
				s.Equal(bytes.Contains(f.Bytes, secret[:]), false)
			}
		}
	})
}

func TestJunkIsCountedAndNotAnswered(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, _, x := attack(s)
		challenge, _ := wire.EncodeChallenge("x", [32]byte{1}, 90)
		for _, junk := range [][]byte{
			nil,
			{wire.Magic},
			header(wire.DatagramVersion, 9, 0),
			header(wire.DatagramVersion, wire.KindBeacon, 0),
			header(wire.DatagramVersion, wire.KindBeacon, math.MaxUint32),
			challenge, // at the wrong port
		} {
			s.Equal(a.Increase(malformed, func() { s.Equal(len(x.send(a.Port.ListenerAddr(), junk)), 0) }), 1)
		}
		x.expect(a, malformed, wire.EncodeBeacon(encode(ownFleet(1))))
		x.expect(a, "pace_discovery_replies_withheld_total", challenge) // smaller than the proof would be
	})
}

func TestOtherProtocolVersionIsDroppedSilently(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, x := s.Founder(), newAttacker(s)
		counters := regexp.MustCompile(`(?m)^pace_discovery_.*`)
		leavesTrace := func(version uint8) bool {
			traces := func() []string { return append(s.Log.Lines(), counters.FindAllString(a.MetricsPage(), -1)...) }
			before := traces()
			s.Equal(len(x.send(a.Port.ListenerAddr(), header(version, wire.KindBeacon, 0))), 0)
			return !slices.Equal(traces(), before)
		}
		s.Equal(leavesTrace(2), false)
		s.Equal(leavesTrace(wire.DatagramVersion), true)
	})
}

func TestBeaconFloodDoesNotKeepAMachineOut(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, _, x := attack(s)
		for i := range 4000 {
			from := netip.AddrPortFrom(sim.Addr(1000+i), 40000)
			x.sendFrom(from, a.Port.ListenerAddr(), wire.EncodeBeacon(encode(ownFleet(i))))
		}
		s.Within(75*time.Second, s.Start().WaitsAt(a))
		s.Now(func() bool { return a.Metric(evicted) >= 3000 })
		s.Now(func() bool { return a.Status().Peers.ForeignFleets <= 16 })
	})
}

func TestProofIsValidOnceAndOnlyForItsChallenger(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, x := attack(s)
		proof, unused := x.proof(a, ownFleet(0), x.key), x.proof(a, ownFleet(1), sim.Key(1))
		elsewhere := netip.AddrPortFrom(sim.Addr(101), 4000)
		s.Equal(a.Increase(notIssued, func() { x.sendFrom(elsewhere, a.Port.ReplyAddr(), proof) }), 1)
		x.expect(b, notIssued, proof)
		x.expect(a, verified, proof)
		x.expect(a, replayed, proof)
		time.Sleep(31 * time.Second)
		x.expect(a, expired, proof)
		x.expect(a, expired, unused)
	})
}

func TestAlteredProofDoesNotSpendTheChallenge(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, x := attack(s)
		original := x.proof(a, ownFleet(0), x.key)
		_, payload, _ := wire.ParseDatagram(original)
		p, err := wire.DecodeProof(payload)
		s.Must(err)

		redirected, inflated := p.Summary, p.Summary
		redirected.OwnEndpoint, redirected.RaftEndpoint = b.Endpoint(), b.RaftEndpoint()
		inflated.Total++
		x.expect(a, notIssued, wire.EncodeProof(encode(redirected), p.Nonce, p.Key, p.Signature))
		x.expect(a, forged, wire.EncodeProof(encode(inflated), p.Nonce, p.Key, p.Signature))
		x.expect(a, forged, wire.EncodeProof(encode(p.Summary), p.Nonce, b.Key(), p.Signature))
		x.expect(a, verified, original)
	})
}

func TestRelayedProofDoesNotMoveAMember(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, x := attack(s)
		c := x.challenge(b, memberOf(a, a.ID()))
		relayed, _ := wire.EncodeChallenge(c.FleetID, c.Nonce, wire.MaxDatagram)
		x.expect(b, notIssued, x.send(a.Port.ReplyAddr(), relayed))
	})
}

func TestClaimedMembershipNeedsTheMembersKey(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, x := attack(s)
		x.expect(a, unknownKey, x.proof(a, memberOf(a, "stranger"), x.key))
		x.expect(a, unknownKey, x.proof(a, memberOf(a, b.ID()), x.key))
		s.Now(authenticates(a, 1))
		s.Equal(len(s.Log.Lines(x.key.Public().String())) > 0, true)
	})
}

func TestOlderForeignFleetWinsOnlyUnseededMachines(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, _, _ := attack(s)
		foreign := s.Start(sim.FoundedAt(sim.LongAgo))
		s.Must(foreign.AutoApprove(time.Hour))
		s.Soon(a.Reports(foreignFleet, foreign.FleetID()))
		time.Sleep(10 * time.Second)

		unseeded, seeded := s.Start(), s.Start(sim.Seed(a.Endpoint()))
		s.Soon(unseeded.Follows(foreign), seeded.WaitsAt(a))
		s.During(2*time.Minute, seeded.Asks(a))
	})
}

func TestFleetFoundedAtTimeZeroWinsNobody(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, _, _ := attack(s)
		impostor := s.Start(sim.FoundedAt(time.Unix(0, 0)))
		s.Must(impostor.AutoApprove(time.Hour))
		s.Soon(a.Reports(foreignFleet, impostor.FleetID()))
		time.Sleep(10 * time.Second)

		joiner := s.Founder()
		s.During(2*time.Minute, joiner.Asks(a))
	})
}

func TestManyForeignFleetsDoNotEvictTheChosenOne(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, _, x := attack(s)
		joiner := s.Start()
		s.Soon(joiner.WaitsAt(a))
		for _, m := range []*sim.Machine{a, joiner} {
			for i := range 256 + 32 {
				x.prove(m, ownFleet(i), sim.Key(i))
				time.Sleep(250 * time.Millisecond)
			}
			s.Now(func() bool { return m.Metric("pace_discovery_foreign_fleets") <= 256 && m.Metric(evicted) >= 32 })
		}
		s.During(2*time.Minute, joiner.Asks(a), joiner.WaitsAt(a))
		s.Now(func() bool { return len(fmt.Sprint(a.Health().List())) < 16<<10 })
	})
}

func TestAttackerCannotFloodTheLog(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, removed := s.Pair()
		removed.Stop()
		s.Must(a.Remove(removed))
		x := newAttacker(s)
		logged := func() int { return len(s.Log.Lines()) - len(s.Log.Lines("level=DEBUG")) }
		attackForAMinute := func() (lines int) {
			before := logged()
			for i := range 30 {
				x.prove(a, memberOf(a, fmt.Sprint("stranger-", time.Now().Unix())), sim.Key(i))
				x.prove(a, memberOf(a, fmt.Sprint("removed-", time.Now().Unix())), removed.PrivateKey())
				x.prove(a, ownFleet(before*100+i), x.key)
				x.send(a.Port.ListenerAddr(), header(2, wire.KindBeacon, 0))
				x.send(a.Port.ListenerAddr(), []byte("junk"))
				a.SendJoinRequest(sim.ID(0), x.key, attackerAddr)
				a.SendJoinRequest(removed.ID(), removed.PrivateKey(), attackerAddr)
				time.Sleep(2 * time.Second)
			}
			return logged() - before
		}
		for range 2 {
			if lines := attackForAMinute(); lines > 10 {
				s.Errorf("%d log lines in a minute", lines)
			}
		}
	})
}

func TestDebugLogOfDiscoveryIsBoundedAndRepeatsNoClaim(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, x := s.Founder(), newAttacker(s)
		claim := ownFleet(1)
		claim.FleetID = "claimed-fleet"
		claim.Node = "claimed-id"
		challenge, _ := wire.EncodeChallenge(claim.FleetID, [32]byte{1}, wire.MaxDatagram)

		before := len(s.Log.Lines())
		for i := range 300 {
			from := netip.AddrPortFrom(sim.Addr(1000+i), 40000)
			x.sendFrom(from, a.Port.ListenerAddr(), wire.EncodeBeacon(encode(claim)))
			x.sendFrom(from, a.Port.ReplyAddr(), challenge)
		}
		if lines := len(s.Log.Lines()) - before; lines > 40 {
			s.Errorf("the flood has caused %d log lines", lines)
		}
		s.Equal(len(s.Log.Lines("level=DEBUG", sim.Addr(1000).String()+":")), 3) // beacon, challenge and answer
		s.Equal(s.Log.Lines("claimed-"), []string{})

		// Control: a proof and the decision about it are logged, despite the flood.
		x.prove(a, claim, x.key)
		s.Equal(len(s.Log.Lines("level=DEBUG", "proof")), 1)
		s.Equal(s.Log.Lines("level=DEBUG", x.key.Public().String()), []string{})
		s.Equal(len(s.Log.Lines("level=DEBUG", "fleet="+claim.FleetID)), 1)
	})
}
