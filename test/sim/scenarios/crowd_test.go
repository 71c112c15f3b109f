// Package scenarios tests fleets under random timing, faults and commands. "make sim" runs it with many seeds.
package scenarios

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/identity"
	"pace-node/internal/formation"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

// seeded runs f once for each seed.
func seeded(t *testing.T, count int, f func(*sim.Sim, *rand.Rand)) {
	sim.Seeds(t, count, func(t *testing.T, seed uint64) {
		sim.Run(t, func(s *sim.Sim) {
			s.Seed = seed
			f(s, rand.New(rand.NewPCG(seed, 0)))
		})
	})
}

func upTo(random *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(limit))).Truncate(time.Millisecond)
}

func lossy(percent int) netsim.Knobs {
	return netsim.Knobs{Loss: float64(percent) / 100, Duplicate: 0.05, MaxDelay: 20 * time.Millisecond}
}

func TestThirtyMachinesStartTogether(t *testing.T) {
	seeded(t, 1, func(s *sim.Sim, _ *rand.Rand) {
		s.UDP.Set(lossy([]int{20, 0, 40}[s.Seed%3]))
		for range 30 {
			s.Start()
		}
		founder := slices.MinFunc(s.Machines, func(a, b *sim.Machine) int {
			return cmp.Or(cmp.Compare(a.View().Created(), b.View().Created()), cmp.Compare(a.FleetID(), b.FleetID()))
		})
		s.Must(founder.AutoApprove(time.Hour))
		s.Within(10*time.Minute, founder.LeadsAll)
	})
}

func TestPendingMachinesSettleOnOneFleet_Quick(t *testing.T) {
	seeded(t, 4, func(s *sim.Sim, random *rand.Rand) {
		for range 5 {
			s.Start()
			time.Sleep(upTo(random, []time.Duration{400 * time.Millisecond, 8 * time.Second}[s.Seed%2]))
		}
		time.Sleep(time.Minute)
		i := slices.IndexFunc(s.Machines, func(m *sim.Machine) bool { return m.Mode() == formation.Solitary })
		s.Now(func() bool { return i >= 0 })
		for _, m := range slices.Delete(s.Running(), i, i+1) {
			s.During(15*time.Second, m.WaitsAt(s.Machines[i]))
		}
	})
}

func TestApprovingEveryRequestAtOnceGivesOneFleet(t *testing.T) {
	seeded(t, 4, func(s *sim.Sim, random *rand.Rand) {
		for range 6 {
			s.Founder().Stop()
		}
		for _, i := range random.Perm(6) {
			go approveAll(s.Machines[i].Start())
			time.Sleep(upTo(random, 2*time.Second))
		}
		s.Soon(func() bool { return slices.ContainsFunc(s.Machines, (*sim.Machine).LeadsAll) })
	})
}

// approveAll approves each join request as it appears, until m stops.
func approveAll(m *sim.Machine) {
	for {
		select {
		case <-m.Done():
			return
		case <-time.After(20 * time.Millisecond):
		}
		for _, row := range m.Requests().Rows {
			if key, _ := identity.ParsePublicKey(row.Key); row.Decision == api.DecisionWaiting {
				m.Do(api.Approve.With(api.JoinRef{ID: row.ID, Key: key}))
			}
		}
	}
}

// Unlike a scenario, this must end as one fleet, and without alerts.
func TestFleetFormsDespiteFaults_Race(t *testing.T) {
	seeded(t, 1, func(s *sim.Sim, random *rand.Rand) {
		s.UDP.Set(lossy(20))
		founder := s.New(sim.Provisioner)
		for range 7 {
			s.New()
		}
		start := func(m *sim.Machine) {
			if !m.Running() && m.Start() == founder {
				s.Must(m.AutoApprove(time.Hour))
			}
		}
		start(founder)

		for range 100 {
			switch m, dice := s.Machines[random.IntN(8)], random.IntN(8); {
			case dice == 0:
				s.Cut(sim.Around(m))
			case !m.Running():
				start(m)
			case dice == 1:
				s.Heal()
			case dice == 2:
				m.Stop()
			case dice == 3:
				m.Crash()
			}
			time.Sleep(upTo(random, 12*time.Second))
		}

		s.Heal()
		for _, m := range s.Machines {
			start(m)
		}
		s.Within(5*time.Minute, founder.LeadsAll)
		for _, m := range s.Machines {
			s.Within(3*time.Minute, m.ProvisionedBy(founder))
		}
	})
}
