package recovery

// These tests are about machines whose ids a pool's invite has given them, when they need a fleet's approval.

import (
	"testing"
	"time"

	"pace-node/internal/api/conditions"
	"pace-node/internal/formation"
	"pace-node/test/sim"
)

func joinPool(s *sim.Sim, voter *sim.Machine) *sim.Machine {
	s.Helper()
	m := s.Start(sim.Joining(voter.PoolInvite("render")))
	s.Soon(m.Follows(voter))
	return m
}

// asksUnderItsKey checks that m waits for approval with the id that belongs to its key.
func asksUnderItsKey(m, leader *sim.Machine) sim.Check {
	return func() bool { return m.ID() == m.Key().MachineID() && m.WaitsAt(leader)() }
}

func TestPoolMachineCanBeApprovedAfterItHasLeft(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter := s.Founder()
		m := joinPool(s, voter)
		s.Must(m.Leave())
		s.Within(formation.RejectionFor+10*time.Minute, asksUnderItsKey(m, voter))
		voter.Enroll(m)
		s.Equal(len(voter.Entry(m).Labels), 0)
	})
}

func TestPoolMachineThatLeftInSilenceFindsItsEntryAgain(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter := s.Founder()
		m := joinPool(s, voter)
		id := m.ID()
		s.Must(m.ForceLeave())
		s.Within(formation.RejectionFor+10*time.Minute, m.Follows(voter))
		s.Equal(m.ID(), id)
	})
}

func TestPoolMachineCanBeApprovedAfterAMerge(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newSplit(s)
		m := joinPool(s, x.leader)
		s.Heal()
		s.Within(3*time.Minute, x.merged, asksUnderItsKey(m, x.older))
		x.older.Enroll(m)
	})
}

func TestPoolMachineCanBeApprovedAfterARestoreAndReturnsIfThatIsUndone(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(conditions.RecoveryUnfinished.ID)
		old := s.Founder(sim.Provisioner)
		m := joinPool(s, old)
		id, backup := m.ID(), old.Backup()
		time.Sleep(time.Minute)
		s.Soon(m.Reimage().Follows(old)) // The backup has its earlier key.

		voter := restoreWithoutKey(s, old, backup)
		s.Refused(m.Follow(voter, voter.Endpoint()), "approval")
		s.Soon(asksUnderItsKey(m, voter))
		s.Must(voter.Approve(m))
		s.Soon(m.Follows(voter))

		voter.Stop()
		s.Soon(old.Start().Leads)
		_ = m.Follow(old, old.Endpoint()) // It says that the machine waits, as it does until its node has restarted.
		s.Soon(m.Follows(old))
		s.Equal(m.ID(), id)
	})
}

func TestReimagedMachineTakesItsEntryInARestoredFleet(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		old := s.Founder(sim.Provisioner)
		m := joinPool(s, old)
		id := m.ID()
		m.Stop()
		voter := restoreWithoutKey(s, old, old.Backup())

		m.SetOptions(sim.Joining(voter.PoolInvite("render"))) // The old invite names only the lost voter.
		s.Soon(m.Reimage().Follows(voter))
		s.Equal(m.ID(), id)
	})
}

// The state that it has kept as a voter names its id, and an operator may need that state to undo the recovery.
func TestFormerVoterOfAPoolKeepsItsIDUntilItLeaves(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(conditions.RecoveryUnfinished.ID)
		old := s.Founder(sim.Provisioner)
		old.AddLearner().Stop()
		backup := old.Backup()
		m := old.MakeVoter(joinPool(s, old))
		id := m.ID()

		voter := restoreWithoutKey(s, old, backup)
		s.Refused(m.Follow(voter, voter.Endpoint()))
		s.Soon(m.Reports(conditions.RecoveryUnfinished.ID, "pacectl leave"))
		s.Equal(m.ID(), id)

		s.Must(m.Leave())
		m.Restart(sim.Joining(voter.PoolInvite("render")))
		s.Soon(m.Follows(voter))
		s.Equal(m.ID(), id)
	})
}

func TestUnknownMachineWaitsAtAPoolsMachineThatHasRecovered(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(recoveredElsewhere, "fleet-unreachable", conditions.RecoveryUnfinished.ID)
		old := s.Founder()
		m := joinPool(s, old)
		m.Stop()
		late := old.AddLearner()
		old.Crash()
		s.Must(m.Start().Recover())

		s.Refused(late.Follow(m, m.Endpoint()), "approval")
		s.Soon(late.WaitsAt(m))
		s.Equal(late.API().Manager.Status().OtherVoters()[0].ID, m.ID())
		m.Enroll(late)
	})
}
