package scenarios

import (
	"cmp"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/util/display"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

// neighbourhood is the network that a newcomer arrives in. Its machines hear only the newcomer and the fleet that
// they have asked, so that lone machines stay lone.
type neighbourhood struct {
	*sim.Sim
	random   *rand.Rand
	newcomer *sim.Machine
	founders []*sim.Machine // of the fleets that the newcomer can find, including fleets of one
	hearing  [][2]netip.Addr
}

// The first request must go to the best fleet, although the network comes late and any two datagrams are lost.
// With more loss, the newcomer must still not keep waiting at a lone machine.
func TestNewcomerAsksTheBestFleet(t *testing.T) {
	seeded(t, 12, func(s *sim.Sim, random *rand.Rand) {
		s.Allow("consensus-leader-silent")
		s.UDP.Partition(sim.Everywhere)
		n := &neighbourhood{Sim: s, random: random, newcomer: s.New()}
		n.populate()

		heavyLoss := random.IntN(4) == 0
		n.arrive(heavyLoss)
		best := n.best()
		switch {
		case best == n.newcomer:
			s.During(40*time.Second, best.Is(formation.Solitary))
		case heavyLoss:
			time.Sleep(30 * time.Second)
			s.UDP.Set(lossy(0))
			s.Within(90*time.Second, func() bool { return n.newcomer.WaitsAt(best)() || n.waitsAtEstablishedFleet() })
		default:
			s.Soon(n.newcomer.Is(formation.Pending)) // If it got no sign of its network, it may need a third beacon.
			requests := s.Log.Lines("on="+n.newcomer.Name, "event=moved", "mode=pending")
			s.Contains(requests[0], display.ShortID(best.FleetID()))
			s.Within(5*time.Second, n.newcomer.WaitsAt(best))
		}
	})
}

// clock returns a founding time: from a correct clock, from one that is not set, or from one that is days off.
func (n *neighbourhood) clock() sim.Option {
	const week = 7 * 24 * time.Hour
	times := []time.Time{time.Now(), time.Now(), time.Unix(0, 0), time.Now().Add(upTo(n.random, 2*week) - week)}
	return sim.FoundedAt(times[n.random.IntN(len(times))])
}

// connect lets two machines hear each other.
func (n *neighbourhood) connect(a, b *sim.Machine) {
	n.hearing = append(n.hearing, [2]netip.Addr{a.Addr, b.Addr}, [2]netip.Addr{b.Addr, a.Addr})
	hearing := slices.Clone(n.hearing)
	n.UDP.Partition(func(a, b netip.Addr) bool { return a != b && !slices.Contains(hearing, [2]netip.Addr{a, b}) })
}

func (n *neighbourhood) populate() {
	for range n.random.IntN(3) {
		n.addFleet()
	}
	for range n.random.IntN(3) {
		lone := n.Founder(n.clock())
		n.founders = append(n.founders, lone)
		n.connect(lone, n.newcomer)
	}
	time.Sleep(upTo(n.random, 15*time.Second))
}

// addFleet adds an established fleet, and machines that have asked to join it.
func (n *neighbourhood) addFleet() {
	leader := n.Founder(n.clock())
	n.Must(leader.Write(5))
	n.founders = append(n.founders, leader)
	addJoiner := func() *sim.Machine {
		m := n.New(n.clock())
		n.connect(m, leader)
		n.connect(m, n.newcomer)
		n.Soon(m.Start().WaitsAt(leader))
		time.Sleep(upTo(n.random, 5*time.Second))
		return m
	}

	if n.random.IntN(2) == 0 {
		rejected := addJoiner()
		n.Must(leader.Reject(rejected.ID()))
		n.founders = append(n.founders, rejected)
	}

	// A learner or a pending machine may be the newcomer's only way to hear of the fleet.
	others := n.random.IntN(3)
	switch others {
	case 1:
		leader.Enroll(addJoiner())
	case 2:
		addJoiner()
	}
	if others == 0 || n.random.IntN(2) == 0 {
		n.connect(leader, n.newcomer)
	}
}

// arrive starts the newcomer. When it returns, the newcomer has just become able to look for a fleet.
func (n *neighbourhood) arrive(heavyLoss bool) {
	m := n.newcomer
	search := func() {}

	switch n.random.IntN(4) {
	case 0:
		search = func() { m.Start(n.clock()) }
	case 1:
		m.LoseAddress().Start(n.clock())
		search = m.GetAddress
	case 2: // The switch does not forward yet, and the machine is not told when it does.
		n.UDP.Hostile(func(netsim.Frame) []netsim.Frame { return nil })
		m.Start(n.clock())
	case 3: // Somebody has tried a command on it, which made it a fleet.
		if !slices.ContainsFunc(n.founders, established) {
			n.addFleet() // Lone machines ask the newcomer meanwhile, so none of them would be left to ask.
		}
		m.LoseAddress().Start(n.clock())
		n.Must(m.Write(5))
		m.GetAddress()
		search = func() { n.Must(m.Leave()) }
	}
	time.Sleep(upTo(n.random, 40*time.Second))

	if heavyLoss {
		n.UDP.Hostile(nil)
		n.UDP.Set(lossy(40))
	} else {
		n.UDP.Set(lossy(0))
		n.loseDatagrams(n.random.IntN(4), n.random.IntN(16))
	}
	search()
}

// loseDatagrams drops the newcomer's datagrams with these numbers. It counts its own, and all that it could receive.
func (n *neighbourhood) loseDatagrams(numbers ...int) {
	count := -1
	n.UDP.Hostile(func(f netsim.Frame) []netsim.Frame {
		if f.Broadcast || f.From.Addr() == n.newcomer.Addr || f.To.Addr() == n.newcomer.Addr {
			if count++; slices.Contains(numbers, count) {
				return nil
			}
		}
		return []netsim.Frame{f}
	})
}

// best ranks by the rules of docs/design/README.md. It returns the newcomer if that should ask nobody.
func (n *neighbourhood) best() *sim.Machine {
	age := func(m *sim.Machine) time.Time {
		founded := time.Unix(int64(m.Summary().Created), 0)
		if founded.Year() < 2026 {
			return time.Now().AddDate(100, 0, 0)
		}
		return founded
	}

	candidates := slices.DeleteFunc(slices.Clone(n.founders), func(m *sim.Machine) bool { return !established(m) })
	if len(candidates) == 0 {
		candidates = append(n.founders, n.newcomer)
	}
	return slices.MinFunc(candidates, func(a, b *sim.Machine) int {
		return cmp.Or(age(a).Compare(age(b)), cmp.Compare(a.FleetID(), b.FleetID()))
	})
}

func established(m *sim.Machine) bool { return m.Summary().State == wire.StateEstablished }

// waitsAtEstablishedFleet is final, because any stranger can claim to be an older fleet.
func (n *neighbourhood) waitsAtEstablishedFleet() bool {
	return slices.ContainsFunc(n.founders, func(m *sim.Machine) bool {
		return established(m) && n.newcomer.WaitsAt(m)()
	})
}
