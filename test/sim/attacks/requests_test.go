package attacks

import (
	"fmt"
	"net/netip"
	"runtime"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/enrollment"
	"pace-node/internal/format/wire"
	"pace-node/test/sim"
)

// flood sends join requests under the keys from first on, perAddress from each address.
func flood(leader *sim.Machine, first, addresses, perAddress int) {
	for i := range addresses * perAddress {
		leader.SendJoinRequest(sim.ID(first+i), sim.Key(first+i), sim.Addr(1000+i/perAddress))
	}
}

func TestJoinFloodDoesNotEvictAnHonestMachine(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		const full, evictions = "enrollment-list-full", "pace_enrollment_requests_evicted_total"
		a, _ := s.Pair()
		s.Now(a.Clears(full), a.Counts(evictions, 0))
		flood(a, 0, enrollment.MaxRows/4, 4)
		honest := s.Start()
		s.Within(30*time.Second, honest.WaitsAt(a))
		flood(a, 1000, enrollment.MaxRows/3, 1)
		s.Now(honest.WaitsAt(a), a.Reports(full), a.Counted(evictions))

		list, err := a.API().AsAdmin(s.Context(), api.ListJoins.With(api.None{}))
		s.Must(err)
		s.Now(func() bool { return a.Requests().Full }, func() bool { return len(list) < wire.MaxAnswer/2 })

		s.Must(a.Approve(honest))
		s.Soon(honest.Follows(a), a.Clears(full))
	})
}

func TestFullListOfJoinRequests(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, _ := s.Pair()
		evictee := s.New()
		a.SendJoinRequest(sim.ID(1000), sim.Key(1000), evictee.Addr)
		s.Soon(evictee.Start().WaitsAt(a))
		flood(a, 0, enrollment.MaxRows-1, 1)
		s.Now(sim.Not(evictee.WaitsAt(a))) // the newest request of the busiest address

		preApproved := s.Start()
		s.Must(a.PreApprove(preApproved.ID(), preApproved.Key()))
		s.Soon(preApproved.Follows(a), evictee.Asks(a),
			a.Counted(`pace_enrollment_requests_refused_total{reason="list-full"}`))

		s.Must(a.Reject(sim.ID(1000)))
		a.Enroll(evictee)
	})
}

func TestOneIPv6NetworkIsOneSource(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a := s.Founder()
		request := func(network, i int) any {
			from := netip.MustParseAddr(fmt.Sprintf("fd00:0:0:%d:%d::1", network, i))
			return a.SendJoinRequest(sim.ID(i), sim.Key(i), from)
		}
		for i := range 4 {
			s.Equal(request(1, i), wire.JoinPending)
		}
		s.Equal(request(1, 4), wire.CodeSourceFull)
		s.Equal(request(2, 5), wire.JoinPending)
		s.Equal(a.Metric(`pace_enrollment_requests_refused_total{reason="source"}`), 1)
	})
}

func TestStolenKeyIsUselessOnceRevoked_Quick(t *testing.T) {
	for _, how := range []string{"learner removed", "voter removed"} {
		sim.Sub(t, how, func(s *sim.Sim) {
			a := s.Founder()
			b, victim := a.AddVoter(), a.AddLearner()
			if how != "learner removed" {
				a.MakeVoter(victim)
			}
			victim.Stop()

			// Control: until then, the key works. A proof alone changes no state.
			x, stolen := newAttacker(s), victim.PrivateKey()
			x.expect(a, verified, x.proof(a, memberOf(a, victim.ID()), stolen))
			s.Equal(a.Entry(victim).Endpoints.Fleet, victim.Endpoint())
			atLeader, atFollower := a.Connect(stolen, attackerAddr), b.Connect(stolen, attackerAddr)
			s.Must(atLeader.Do(api.GetFleet.With(api.None{})))
			s.Must(atFollower.Do(api.GetFleet.With(api.None{})))

			s.Must(a.Remove(victim))
			s.Within(2*time.Second, atLeader.Closed, atFollower.Closed)
			for _, method := range wire.Methods {
				if method.Access != wire.AccessAnybody {
					client := b.Connect(stolen, attackerAddr)
					s.Equal(s.Refused(client.Call(method.Method, []byte("{}"))), wire.CodeRevoked)
					client.Close()
				}
			}
			s.Equal(a.SendJoinRequest(victim.ID(), stolen, attackerAddr), wire.JoinRevoked)
			s.Equal(a.SendJoinRequest("another-id", stolen, attackerAddr), wire.JoinRevoked)
			time.Sleep(61 * time.Second)
			x.expect(a, revokedKey, x.proof(a, memberOf(a, victim.ID()), stolen))
			s.Now(authenticates(a, 1))
		})
	}
}

func liveMiB() uint64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return (stats.HeapAlloc + stats.StackInuse) >> 20
}

func TestLearnerCannotFillAVotersMemory(t *testing.T) {
	work := wire.AppendRequest(nil, wire.MethodOrder, make([]byte, 4<<20))
	status := wire.AppendRequest(nil, wire.MethodMemberOp, make([]byte, 64<<10))
	for name, request := range map[string][]byte{
		"forbidden method, header only":   work[:wire.RequestHeaderSize],
		"allowed method, nearly complete": status[:len(status)-1],
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			s.Allow("identity-cloned")
			voter, hacked := s.Pair()
			limit := liveMiB() + 48
			for range 20 {
				client := voter.Connect(hacked.PrivateKey(), attackerAddr)
				for range 64 {
					if stream, err := client.Open(s.Context()); err == nil {
						stream.Write(request) // fails once the voter closes the session
					}
				}
				s.Now(func() bool { return liveMiB() <= limit })
			}
			voter.AddLearner()
		})
	}
}

func TestForbiddenMethodIsRefusedFromItsHeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, learner := s.Pair()
		learner.Stop()
		client, body := voter.Connect(learner.PrivateKey(), learner.Addr), make([]byte, 4<<20)
		stream, err := client.Open(s.Context())
		s.Must(err)
		defer stream.Close()
		stream.Write(wire.AppendRequest(nil, wire.MethodOrder, body)[:wire.RequestHeaderSize])
		stream.SetReadDeadline(time.Now().Add(time.Second))
		var status [1]byte
		_, err = stream.Read(status[:])
		s.Must(err)
		s.Equal(wire.Status(status[0]), wire.StatusError)

		// Five bodies exceed the memory limit, unless finished requests stop counting.
		// The code asks for a retry, because the sender may have become the leader by now.
		for range 5 {
			s.Equal(s.Refused(client.Call(wire.MethodOrder, body)), wire.CodeRosterNotApplied)
		}
	})
}

func TestLearnerCannotFloodTheFleetsLog(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, learner := s.Pair()
		learner.Stop()
		client := voter.Connect(learner.PrivateKey(), learner.Addr)
		before := voter.View().Revision()
		for start := time.Now(); time.Since(start) < 10*time.Second; time.Sleep(20 * time.Millisecond) {
			client.Call(wire.MethodAnnounce, sim.JSON(wire.Announce{Name: fmt.Sprint("n", time.Now().UnixMilli())}))
		}
		if commits := voter.View().Revision() - before; commits < 2 || commits > 30 {
			s.Errorf("%d commits in ten seconds", commits)
		}
	})
}
