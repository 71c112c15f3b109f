// Package joining tests how a machine chooses a fleet, gets approved, and leaves again.
package joining

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/node"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

func TestBestFleetIsChosenInOneStep_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Cut(sim.Everywhere)
		oldest, established, newest, joiner := s.Founder(), s.Founder(), s.Founder(), s.New()
		s.Must(established.Write(5))
		s.Cut(func(a, b netip.Addr) bool { return a != b && a != joiner.Addr && b != joiner.Addr })

		joiner.Start()
		s.Within(1200*time.Millisecond, joiner.Asks(established))
		s.Now(oldest.Is(formation.Solitary), newest.Is(formation.Solitary))
		s.Equal(joiner.Metric("pace_formation_yields_total"), 1)
	})
}

// rejectedNeighbour starts a fleet, and an older machine that it has rejected.
func rejectedNeighbour(s *sim.Sim) (leader, rejected *sim.Machine) {
	leader = s.Founder()
	s.Must(leader.Write(5))
	rejected = s.Start(sim.FoundedAt(sim.LongAgo))
	s.Soon(rejected.WaitsAt(leader))
	s.Must(leader.Reject(rejected.ID()))
	return leader, rejected
}

func TestLostBeaconsDoNotLeadToARejectedMachine(t *testing.T) {
	for lost := range 6 {
		sim.Sub(t, fmt.Sprint(lost, " lost"), func(s *sim.Sim) {
			s.Seed = uint64(lost)
			leader, _ := rejectedNeighbour(s)
			newcomer, left := s.New(), lost
			s.UDP.Hostile(func(f netsim.Frame) []netsim.Frame {
				if f.Broadcast && f.From.Addr() == newcomer.Addr && left > 0 {
					left--
					return nil
				}
				return []netsim.Frame{f}
			})

			s.Within(20*time.Second, newcomer.Start().WaitsAt(leader))
			s.Equal(len(s.Log.Lines("on="+newcomer.Name, "mode=pending", "event=moved")), 1)
		})
	}
}

func TestRequestMovesFromALoneMachineToAFleet(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader, rejected := rejectedNeighbour(s)
		newcomer := s.New()
		s.UDP.Partition(sim.Between(newcomer, leader))
		s.Soon(newcomer.Start().WaitsAt(rejected))
		s.Heal()
		s.Within(17*time.Second, newcomer.WaitsAt(leader))
	})
}

func TestLateAddressEndsEveryWait(t *testing.T) {
	for name, option := range map[string]func(*sim.Sim, *sim.Machine) sim.Option{
		"beacon": func(*sim.Sim, *sim.Machine) sim.Option { return sim.Defaults },
		"beacon with --advertise": func(*sim.Sim, *sim.Machine) sim.Option {
			return func(c *node.Config) { c.Settings.Advertise = sim.Addr(1).String() }
		},
		"seed": func(s *sim.Sim, leader *sim.Machine) sim.Option {
			s.UDP.Partition(sim.Everywhere)
			return sim.Seed(leader.Endpoint())
		},
		"invite": func(s *sim.Sim, leader *sim.Machine) sim.Option {
			s.UDP.Partition(sim.Everywhere)
			return sim.InvitedBy(leader)
		},
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			leader := s.Founder()
			s.Must(leader.AutoApprove(time.Hour))
			late := s.New(option(s, leader)).LoseAddress().Start()
			time.Sleep(70 * time.Second)
			late.GetAddress()
			s.Within(1500*time.Millisecond, late.Follows(leader))
		})
	}
}

func TestTimeWithoutAnAddressDoesNotCountAgainstAFleet(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader, _ := rejectedNeighbour(s)
		m := s.Start()
		s.Soon(m.WaitsAt(leader))
		m.LoseAddress()
		time.Sleep(formation.AbandonAfter + 2*time.Minute)
		m.GetAddress()
		s.Within(2*time.Second, m.Asks(leader))
	})
}

func TestRestartedMachineIsGreetedAgain(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader := s.Founder()
		m := s.Start(sim.Pin(strings.Repeat("0", 32), sim.Key(0).Public()))
		s.During(2*time.Second, m.Is(formation.Solitary))
		m.Restart(sim.Defaults)
		s.Within(1500*time.Millisecond, m.WaitsAt(leader))
	})
}

func TestPendingMachinePointsAtTheLeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader, learner := s.Pair()
		s.UDP.Partition(sim.Around(leader))
		time.Sleep(2 * time.Second)
		pending := s.Start()
		s.Within(20*time.Second, pending.WaitsAt(leader))
		asked := pending.Summary().Asked
		s.Equal(asked.Endpoint, leader.Endpoint())
		s.Equal(identity.PublicKey(asked.Key), leader.Key())

		s.UDP.Partition(sim.Around(leader, learner))
		last := s.Start()
		s.Within(20*time.Second, last.WaitsAt(leader))
		leader.Enroll(last)
		leader.Enroll(pending)
	})
}

func TestJoinerFollowsAFleetThatYields(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		oldest := s.Founder()
		s.Cut(sim.Around(oldest))
		a, b := s.Founder(), s.Start()
		s.Within(5*time.Second, b.WaitsAt(a))

		s.Heal()
		s.UDP.Partition(sim.Between(oldest, b))
		s.Within(30*time.Second, a.Asks(oldest))
		s.Within(3*time.Second, b.Asks(oldest))

		s.Equal(len(a.Requests().Rows), 0)
		s.Refused(a.Approve(b), oldest.Endpoint())
		s.Refused(a.AutoApprove(time.Minute), oldest.Endpoint())
		s.Refused(a.PreApprove(b.ID(), b.Key()), oldest.Endpoint())
		s.Refused(a.Do(api.Pause.With(api.None{})))
		oldest.Enroll(b)
		oldest.Enroll(a)
	})
}

func TestJoinerDoesNotFollowIntoAFleetThatRejectedIt(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		oldest := s.Founder()
		a := s.New()
		s.Cut(sim.Around(a))
		a.Start()
		time.Sleep(2 * time.Second)
		b := s.Start()
		s.Soon(b.WaitsAt(oldest))
		s.Must(oldest.Reject(b.ID()))
		s.Soon(b.Is(formation.Solitary))

		s.Cut(sim.Around(oldest))
		s.Soon(b.WaitsAt(a))
		s.Heal()
		s.Soon(a.Asks(oldest))
		s.Within(10*time.Second, b.Is(formation.Solitary))
		s.During(40*time.Second, b.Is(formation.Solitary))
	})
}

func TestEstablishedFleetsDoNotYield_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		const foreign = "foreign-fleet-visible"
		a, b := s.Pair()
		s.Cut(sim.Around(a, b))
		c, d := s.Pair()
		s.Now(a.Clears(foreign), c.Clears(foreign))

		s.Heal()
		s.Within(20*time.Second, a.Reports(foreign, c.FleetID()), b.Reports(foreign))
		s.Within(20*time.Second, c.Reports(foreign), d.Reports(foreign))
		s.During(3*time.Minute, b.Follows(a), d.Follows(c))

		s.Cut(sim.Around(a, b))
		s.During(3*time.Minute, a.Reports(foreign))
		s.Within(130*time.Second, a.Clears(foreign), b.Clears(foreign), c.Clears(foreign), d.Clears(foreign))
	})
}

func TestAutoApproveEstablishesOnlyWhileItIsOpen(t *testing.T) {
	for name, end := range map[string]func(*sim.Sim, *sim.Machine){
		"stopped":   func(s *sim.Sim, m *sim.Machine) { s.Must(m.Do(api.StopAutoApprove.With(api.None{}))) },
		"expired":   func(*sim.Sim, *sim.Machine) { time.Sleep(time.Minute) },
		"restarted": func(_ *sim.Sim, m *sim.Machine) { m.Restart() },
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			leader, _ := s.Pair()
			lone := s.New()
			s.Cut(sim.Around(lone))
			s.Must(lone.Start().AutoApprove(2 * time.Minute))
			s.Heal()
			s.During(time.Minute, lone.Is(formation.Solitary))
			s.Now(lone.Reports("foreign-fleet-visible"))

			end(s, lone)
			s.Within(30*time.Second, lone.WaitsAt(leader), lone.Clears("foreign-fleet-visible"))
			leader.Enroll(lone)
			s.Within(5*time.Minute, leader.Clears("foreign-fleet-visible"))
		})
	}
}

func TestFleetOfOneStaysEstablished(t *testing.T) {
	for name, change := range map[string]func(*sim.Machine) error{
		"setting that was reset": func(m *sim.Machine) error {
			return errors.Join(m.Write(7), m.Do(api.Set.With(api.SetRequest{Name: fleet.SettingPerSource})))
		},
		"withdrawn pre-approval": func(m *sim.Machine) error {
			removal := api.Remove.With(api.RemoveRequest{ID: "x"})
			return errors.Join(m.PreApprove("x", sim.Key(0).Public()), m.Do(removal))
		},
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			s.Cut(sim.Everywhere)
			older, newer := s.Founder(), s.Start()
			s.Must(change(newer))
			time.Sleep(2 * time.Second)
			newer.Restart()
			s.Equal(newer.Summary().State, wire.StateEstablished)
			s.Heal()
			s.Within(30*time.Second, older.Asks(newer), newer.Is(formation.Solitary))
		})
	}
}

func TestFleetFoundedWithoutAClockIsTheNewest(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		low, high := s.Start(sim.FoundedAt(time.Unix(0, 0))), s.Start(sim.FoundedAt(time.Unix(1000, 0)))
		if low.FleetID() > high.FleetID() {
			low, high = high, low
		}
		s.Within(20*time.Second, high.Asks(low))
		withClock := s.Start()
		s.Within(30*time.Second, low.Asks(withClock), high.Asks(withClock))
	})
}

// Otherwise machines that start together could end up as two established fleets.
func TestFirstApprovalWaitsForTheChoiceOfAFleet(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a := s.Start()
		b := s.Start(sim.FoundedAt(time.Now().Add(time.Second)))
		s.Within(1500*time.Millisecond, b.WaitsAt(a))
		result := make(chan error, 1)
		go func() { result <- a.Approve(b) }()

		oldest := s.Start(sim.FoundedAt(sim.LongAgo))
		s.Refused(<-result)
		s.Soon(a.Asks(oldest), b.Asks(oldest))
	})
}

func TestApprovalDoesNotWaitForAChoiceThatCannotBeSaved(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Founder()
		a := s.Start()
		a.BreakDisk(sim.DiskFull)
		time.Sleep(time.Minute)

		start := time.Now()
		time.AfterFunc(time.Minute, a.FixDisk)
		s.Refused(a.Do(api.Approve.With(api.JoinRef{ID: sim.ID(1), Key: sim.Key(1).Public()})))
		s.Now(func() bool { return time.Since(start) < 30*time.Second })
	})
}

func TestApprovalThatCommitsLateCancelsTheYield(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		oldest := s.Founder()
		s.Cut(sim.Around(oldest))
		var stalled atomic.Bool
		defer stalled.Store(false)
		a := s.Founder(s.At("consensus.commit.before", func() {
			for stalled.Load() {
				time.Sleep(10 * time.Millisecond)
			}
		}))
		b := s.Founder()
		s.Soon(b.WaitsAt(a))

		stalled.Store(true)
		go a.Approve(b)
		s.Heal()
		s.Within(25*time.Second, a.Is(formation.Pending))
		stalled.Store(false)
		s.Within(time.Second, a.Is(formation.Voter), a.Lists(b))

		s.Within(5*time.Minute, oldest.WaitsAt(a))
		a.Enroll(oldest)
		s.Within(5*time.Minute, a.LeadsAll)
	})
}

func TestForeignFleetsAreCounted(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		const foreign = "pace_discovery_foreign_fleets"
		a := s.Start()
		noneVisible := func() bool { return a.Status().Peers.ForeignClear }
		s.During(14*time.Second, sim.Not(noneVisible)) // A beacon period must pass first.
		s.Within(10*time.Second, noneVisible)

		b := s.Start()
		s.Soon(a.Counts(foreign, 1), b.Counts(foreign, 1))
		a.Enroll(b)
		s.Within(2*time.Second, a.Counts(foreign, 0), b.Counts(foreign, 0))
	})
}
