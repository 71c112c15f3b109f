package sim

import (
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/util/suggest"
	"pace-node/test/callsite"
)

// A Check reports whether something is true at the moment of the call.
type Check func() bool

// Not inverts a check.
func Not(c Check) Check { return func() bool { return !c() } }

// firstFalse returns the position of the first false check, counted from 1, or 0 if all are true.
// It waits until all nodes are idle, so that checks never see half of a step.
func firstFalse(checks []Check) int {
	synctest.Wait()
	return 1 + slices.IndexFunc(checks, func(c Check) bool { return !c() })
}

// pause sleeps between two polls. Polling costs more than idle nodes do, so the pauses grow.
func pause(start time.Time, limit time.Duration) {
	elapsed := time.Since(start)
	time.Sleep(min(10*time.Millisecond+elapsed/10, 5*time.Second, limit-elapsed))
}

// Within waits until all checks are true at once. It ends the test if that takes longer than limit.
func (s *Sim) Within(limit time.Duration, checks ...Check) {
	s.Helper()
	s.await(limit, checks)
}

// await is the body of Within, Now and Soon. Its failure quotes the check from the call of one of them.
func (s *Sim) await(limit time.Duration, checks []Check) {
	s.Helper()
	for start := time.Now(); ; pause(start, limit) {
		failed := firstFalse(checks)
		if failed == 0 {
			return
		}
		if time.Since(start) >= limit {
			s.Fatalf("%s is false after %s", callsite.Argument(1, len(checks)-failed+1), limit)
		}
	}
}

// Now ends the test unless all checks are true.
func (s *Sim) Now(checks ...Check) {
	s.Helper()
	s.await(0, checks)
}

// Soon is Within one minute.
func (s *Sim) Soon(checks ...Check) {
	s.Helper()
	s.await(time.Minute, checks)
}

// During ends the test unless all checks stay true for the duration.
func (s *Sim) During(duration time.Duration, checks ...Check) {
	s.Helper()
	for start := time.Now(); time.Since(start) < duration; pause(start, duration) {
		if failed := firstFalse(checks); failed > 0 {
			s.Fatalf("%s became false after %s", callsite.Argument(0, len(checks)-failed+1), time.Since(start))
		}
	}
}

// Is checks m's mode.
func (m *Machine) Is(mode formation.Mode) Check { return func() bool { return m.Mode() == mode } }

// In checks the id of m's fleet.
func (m *Machine) In(fleetID string) Check { return func() bool { return m.FleetID() == fleetID } }

// Asks checks that m asks to join the fleet of other.
func (m *Machine) Asks(other *Machine) Check {
	return func() bool {
		request := m.Status().Joining
		return m.Mode() == formation.Pending && request != nil && request.FleetID == other.FleetID()
	}
}

// WaitsAt checks that the leader lists m's join request as waiting.
func (m *Machine) WaitsAt(leader *Machine) Check {
	return func() bool { return leader.RequestOf(m).Decision == api.DecisionWaiting }
}

// LedBy checks which machine m shows as its leader.
func (m *Machine) LedBy(leader *Machine) Check {
	return func() bool {
		shown := m.Status().Leader
		return shown != nil && shown.ID == leader.ID()
	}
}

// Follows checks that m is a connected learner with the leader's state.
func (m *Machine) Follows(leader *Machine) Check {
	return func() bool {
		return m.Mode() == formation.Learner && Agree(m, leader)() && m.LedBy(leader)() && !leader.Entry(m).Awaited &&
			leader.StatusOf(m).Status == api.Online
	}
}

// VotesWith checks that m is a voter with the leader's state.
func (m *Machine) VotesWith(leader *Machine) Check {
	return func() bool {
		return m.Mode() == formation.Voter && leader.Entry(m).Role == fleet.RoleVoter && Agree(m, leader)()
	}
}

// LeadsAll checks that all other running machines are m's learners.
func (m *Machine) LeadsAll() bool {
	running := m.sim.Running()
	return m.Mode() == formation.Voter && Agree(running...)() &&
		!slices.ContainsFunc(running, func(other *Machine) bool { return other != m && !other.Follows(m)() })
}

// Agree checks that the machines have the same state.
func Agree(machines ...*Machine) Check {
	return func() bool {
		first := machines[0].View()
		return !slices.ContainsFunc(machines[1:], func(m *Machine) bool {
			return m.View().Revision() != first.Revision() || m.View().Digest() != first.Digest()
		})
	}
}

// Lists checks that other is a member in m's state.
func (m *Machine) Lists(other *Machine) Check {
	return func() bool { return m.View().IsMember(other.ID(), other.Key()) }
}

// Revokes checks that the key of other is revoked in m's state.
func (m *Machine) Revokes(other *Machine) Check {
	return func() bool {
		_, revoked := m.View().Revoked(other.Key())
		return revoked
	}
}

// Reports checks that m raises a health check whose detail or remedy mentions all parts.
func (m *Machine) Reports(id string, parts ...string) Check {
	return func() bool {
		return slices.ContainsFunc(m.Health().List(), func(c api.ConditionStatus) bool {
			return c.ID == id && containsAll(c.Detail+" "+suggest.OnMachine(c.RunOn, c.Remedy), parts)
		})
	}
}

// Clears checks that m does not raise a health check.
func (m *Machine) Clears(id string) Check { return Not(m.Reports(id)) }

// Healthy checks that m reports nothing worse than a notice.
func (m *Machine) Healthy() bool {
	return !slices.ContainsFunc(m.Health().List(), func(c api.ConditionStatus) bool { return c.Severity != "notice" })
}

// Counts checks the value of a metric.
func (m *Machine) Counts(series string, want float64) Check {
	return func() bool { return m.Metric(series) == want }
}

// Counted checks that a metric is above zero.
func (m *Machine) Counted(series string) Check { return Not(m.Counts(series, 0)) }

// ProvisionedBy checks that m has a configuration from the leader's fleet, and that the leader has confirmed it.
func (m *Machine) ProvisionedBy(leader *Machine) Check {
	return func() bool {
		record, own := leader.Entry(m).Provision, m.Query()
		return record.LastSuccess != 0 && !own.Wants &&
			record.ConfigDigest == own.ConfigDigest && strings.Contains(m.Manifest(), leader.FleetID())
	}
}
