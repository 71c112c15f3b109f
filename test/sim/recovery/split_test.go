package recovery

import (
	"net"
	"testing"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/machine/statedir"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

const splitHealing = "fleet-split-healing"

// split is two fleets that cannot reach each other. The machine moved has left the newer fleet by force and joined
// the older one by pin. The newer fleet still lists it as a voter.
type split struct {
	older, moved           *sim.Machine
	leader, voter, learner *sim.Machine
	newerID                string
}

func newSplit(s *sim.Sim) (x split) {
	s.Helper()
	s.Allow(splitHealing)
	x.older = s.Founder()
	s.Cut(sim.Around(x.older))
	x.leader, x.voter, x.moved = s.ThreeVoters()
	x.learner, x.newerID = x.leader.AddLearner(), x.leader.FleetID()
	defect(s, x.moved, x.older)
	return x
}

// defect moves m into another fleet without telling its own.
func defect(s *sim.Sim, m, to *sim.Machine) {
	s.Helper()
	s.Must(to.Write(5))
	s.Cut(sim.Around(m, to))
	s.Must(m.ForceLeave())
	m.Restart(sim.Pin(to.FleetID(), to.Key()))
	to.Enroll(m)
}

// merged checks that all of the newer fleet waits at the older one.
func (x split) merged() bool {
	return x.leader.WaitsAt(x.older)() && x.voter.WaitsAt(x.older)() && x.learner.WaitsAt(x.older)()
}

// order signs an order to dissolve one fleet into another.
func (x split) order(from, into string, signer *sim.Machine) wire.MergeOrder {
	older := x.older
	return fleet.SignMerge(from, into, older.ID(), older.Key(), older.Endpoint(), signer.ID(), signer.PrivateKey())
}

func TestNewerFleetDissolvesIntoTheOlder_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		s.Heal()
		s.Within(2*time.Minute, x.merged)
		s.Equal(x.older.View().Len(), 2)
		s.Contains(x.voter.Archived(x.newerID), statedir.ConsensusDir)
		s.Contains(x.learner.Archived(x.newerID), statedir.FollowDir)

		x.older.Enroll(x.leader)
		x.older.Enroll(x.voter)
		x.older.Enroll(x.learner)
		s.Within(10*time.Minute, x.older.LeadsAll, x.leader.Clears(splitHealing), x.learner.Clears(splitHealing))
	})
}

func TestFleetDoesNotDissolveIntoAnUnreachableLeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		s.Cut(sim.Around(x.older))
		s.During(3*time.Minute, x.leader.Is(formation.Voter), x.learner.Is(formation.Learner))
		s.Heal()
		s.Within(2*time.Minute, x.merged)
	})
}

func TestLearnerInAnotherFleetIsOnlyReported(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(splitHealing)
		older := s.Founder()
		s.Cut(sim.Around(older))
		newer, moved := s.Pair()
		defect(s, moved, older)
		s.Heal()
		s.Within(40*time.Second, newer.Reports(splitHealing), moved.Reports("foreign-fleet-visible"))
		s.During(2*time.Minute, newer.Is(formation.Voter), older.Is(formation.Voter))
	})
}

func TestOlderFleetNeverDissolves(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(splitHealing)
		older, _, moved := s.ThreeVoters()
		s.Cut(sim.Around(moved))
		s.Must(moved.ForceLeave())
		s.Must(moved.Write(5))
		s.Heal()
		s.Within(40*time.Second, older.Reports(splitHealing, moved.FleetID()))
		s.During(2*time.Minute, older.Is(formation.Voter), moved.Is(formation.Solitary))
	})
}

func TestPinnedVotersDoNotDissolve(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		pin := sim.Pin(x.newerID, x.leader.Key())
		x.voter.Restart(pin)
		x.leader.Restart(pin)
		s.Heal()
		s.Soon(s.Leader(x.leader, x.voter).Reports("foreign-fleet-visible"))
		s.During(2*time.Minute, x.leader.In(x.newerID), x.learner.In(x.newerID))
	})
}

func TestPinnedLearnerRefusesTheOrder(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		x.learner.Restart(sim.Pin(x.newerID, x.leader.Key()))
		s.Heal()
		s.Within(3*time.Minute, x.leader.WaitsAt(x.older))
		s.During(2*time.Minute, x.learner.In(x.newerID))
		s.Now(x.learner.Counted(`pace_dissolve_orders_refused_total{reason="pinned"}`))
	})
}

func TestAbsentMemberGetsTheOrderLater(t *testing.T) {
	for name, joined := range map[string]bool{"from a waiting machine": false, "from a new member": true} {
		sim.Sub(t, name, func(s *sim.Sim) {
			x := newSplit(s)
			x.learner.Stop()
			s.Heal()
			s.Within(2*time.Minute, x.leader.WaitsAt(x.older))
			x.voter.Stop()
			if joined {
				x.older.Enroll(x.leader)
			}
			time.Sleep(11 * time.Minute)
			s.Within(2*time.Minute, x.learner.Start().WaitsAt(x.older))
			x.older.Enroll(x.learner)
		})
	}
}

func TestOlderFleetTakesBackItsOwnMembers(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		m := x.leader.Entry(x.learner)
		member := fleet.NewMember{
			ID: m.ID, Key: m.Key, Name: m.Name, Platform: m.Platform,
			Version: m.Version, Endpoints: m.Endpoints, Format: fleet.Format,
		}
		approve := fleet.Approve{Member: member}
		_, err := x.older.Propose(s.Context(), fleet.NewCommand(approve, x.older.Key().String(), 1))
		s.Must(err)
		s.Heal()
		s.Within(2*time.Minute, x.learner.Follows(x.older), x.leader.WaitsAt(x.older))
		s.During(time.Minute, x.leader.Is(formation.Pending))
	})
}

func TestDissolvingFleetApprovesNobody(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		joiner := s.Start()
		s.Soon(joiner.WaitsAt(x.leader))
		s.Cut(sim.Around(x.older, x.moved, x.learner)) // The leader waits for this learner, but not for ever.
		order := x.order(x.newerID, x.older.FleetID(), x.leader)
		merge := fleet.MergeInto{Order: order.Append(nil)}
		_, err := x.leader.Propose(s.Context(), fleet.NewCommand(merge, x.leader.Key().String(), 1))
		s.Must(err)

		s.Within(time.Second, sim.Not(joiner.WaitsAt(x.leader)))
		s.Refused(x.leader.Approve(joiner), x.older.Endpoint())
		s.Refused(x.leader.AutoApprove(time.Minute), x.older.Endpoint())
		s.Refused(x.leader.PreApprove(joiner.ID(), joiner.Key()))
		s.Within(2*time.Minute, x.leader.Is(formation.Pending), x.voter.Is(formation.Pending))
	})
}

func TestInvalidOrdersAreRefused(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		x.voter.Stop()
		x.leader.Stop()
		send := func(order wire.MergeOrder) {
			x.leader.Impersonate(time.Minute, func(_ wire.Method, stream net.Conn) {
				netsim.WriteError(stream, wire.NewMergedError(&order))
			})
		}
		valid := x.order(x.newerID, x.older.FleetID(), x.leader)
		altered := valid
		altered.LeaderEndpoint = "10.9.9.9:6674"
		for reason, order := range map[string]wire.MergeOrder{
			"bad-signature":      altered,
			"other-cluster":      x.order(x.older.FleetID(), x.newerID, x.leader),
			"signer-not-a-voter": x.order(x.newerID, x.older.FleetID(), x.learner),
			"into-itself":        x.order(x.newerID, x.newerID, x.leader),
		} {
			send(order)
			series := `pace_dissolve_orders_refused_total{reason="` + reason + `"}`
			s.Now(x.learner.In(x.newerID), x.learner.Counted(series))
		}
		send(valid)
		s.Now(x.learner.Asks(x.older))
	})
}

func TestDissolvedMachineRemembersTheOlderFleet(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		s.Heal()
		s.Within(2*time.Minute, x.merged)
		x.moved.Stop()
		x.voter.Stop()
		x.leader.Stop()
		s.Cut(sim.Everywhere)
		s.Within(12*time.Minute, x.learner.Is(formation.Solitary))
		x.learner.Restart()
		s.TCP.Partition(nil)
		s.Within(2*time.Minute, x.learner.Asks(x.older))
	})
}
