package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/api/conditions"
	"pace-node/internal/planner"
	"pace-node/internal/provision/helper"
	"pace-node/test/sim"
)

// A recovery may lose rows, or bring back old ones. So no machine gets an answer until the inventory has run again.

// recoverOn loses the only voter, and recovers the fleet on a learner. That learner then comes first in s.hosts.
func (s *inventorySite) recoverOn(learner *host) {
	s.Helper()
	s.Allow("") // A fleet that has lost its voter has reason to warn.
	lost := s.hosts[0]
	s.switchOff(lost)
	s.Must(learner.Recover())
	for _, h := range s.hosts[1:] {
		if h != learner {
			s.Must(h.Follow(learner.Machine, learner.Endpoint()))
			s.until(patience, h.Follows(learner.Machine))
		}
	}
	s.Must(learner.Remove(lost.Machine))
	s.hosts = s.hosts[1:]
	s.Equal(s.hosts[0], learner)
	s.Must(learner.Confirm(s.key))
	s.resume()
}

func TestRestoreBringsBackNoOldRow(t *testing.T) {
	inventoryWithAndWithoutBundle(t, 1, 2, func(s *inventorySite) {
		alder, birch, cedar := s.hosts[0], s.hosts[1], s.hosts[2]
		s.deliver(0, "name,n m00,1 m01,1")
		backup := alder.Backup()
		const current = "name,n m00,1 m01,2 m02,2"
		s.deliverInPerson(0, current)

		s.restore(backup, birch, cedar)
		s.resume()
		s.wantWarning(conditions.InventoryIncomplete)
		s.wantFailure(s.pacectl("apply", birch.Name))
		s.Equal(birch.values(), "n=2")
		s.wantToStayBehind(cedar, "n=2")
		s.Equal(alder.values(), noAnswer)

		// The backup does not know that cedar is the machine of its row.
		s.deliver(exitDeferred, current, "--prune")
		s.wantValues(birch, "n=2")
		s.wantToStayBehind(cedar, "n=2")

		s.deliverInPerson(0, current)
		s.wantValues(alder, "n=1")
		s.wantValuesOnceUpToDate(cedar, "n=2")
		s.Equal(len(s.problemsOf(conditions.InventoryIncomplete)), 0)
	})
}

// The file then equals the backup, but not what the machine has.
func TestRevertAfterARestoreReachesTheMachine(t *testing.T) {
	inventoryWithAndWithoutBundle(t, 1, 1, func(s *inventorySite) {
		birch := s.hosts[1]
		s.deliver(0, "name,n m01,1")
		backup := s.hosts[0].Backup()
		s.deliver(0, "name,n m01,2")

		s.restore(backup, birch)
		s.resume()
		s.deliver(0, "name,n m01,1", "--prune")
		s.wantValues(birch, "n=1")
	})
}

func TestRecoveryOnALearnerLosesNoValue(t *testing.T) {
	inventoryWithAndWithoutBundle(t, 1, 3, func(s *inventorySite) {
		birch, labeled, plain := s.hosts[1], s.hosts[2], s.hosts[3]
		const table = "name,labels.role,n m02,db,2 m03,,3"
		s.deliver(0, table)
		s.recoverOn(birch)
		s.wantWarning(conditions.InventoryIncomplete)
		s.wantFailure(s.pacectl("apply", "--all"))
		s.wantToStayBehind(labeled, "n=2")

		s.deliver(exitDeferred, table, "--prune")
		s.wantValuesOnceUpToDate(labeled, "n=2")
		s.wantToStayBehind(plain, "n=3")
		s.deliverInPerson(0, table)
		s.wantValuesOnceUpToDate(plain, "n=3")
	})
}

func TestCutFileAfterARecoveryOnALearnerLosesNoValue(t *testing.T) {
	runWithInventory(t, 1, 2, func(s *inventorySite) {
		birch, cedar := s.hosts[1], s.hosts[2]
		s.deliver(0, "name,labels.role,n m01,db,1 m02,db,2")
		s.recoverOn(birch)

		const cut = "name,labels.role,n m01,db,1"
		s.deliver(exitRefused, cut)
		s.deliver(exitRefused, "name,labels.role m01,db m02,db")
		s.wantToStayBehind(cedar, "n=2")
		s.Contains(s.deliver(0, cut, "--prune"), cedar.Name)
		s.wantValuesOnceUpToDate(cedar, "")
	})
}

// The recovered fleet does not know which row a renamed machine has had.
func TestRecoveryOnALearnerLosesNoValueOfARenamedMachine(t *testing.T) {
	runWithInventory(t, 1, 2, func(s *inventorySite) {
		birch, renamed := s.hosts[1], s.hosts[2]
		s.deliver(0, "name,n m02,2")
		s.rename(renamed, "cedar")
		s.recoverOn(birch)

		s.Contains(s.deliver(exitRefused, "name,n m02,2", "--prune"), "cedar")
		s.Contains(s.wantFailure(s.confirmAfter(func() {}, "no", s.inventoryArguments("name,n m02,2")...)), "cedar")
		s.wantToStayBehind(renamed, "n=2")

		s.deliver(0, "name,id,n m02,"+renamed.ID()+",2", "--prune")
		s.wantValuesOnceUpToDate(renamed, "n=2")
	})
}

func TestRecoveryOfAFleetWithoutAnInventoryNeedsNone(t *testing.T) {
	runWithInventory(t, 1, 1, func(s *inventorySite) {
		alder, birch := s.hosts[0], s.hosts[1]
		s.restart(alder, sim.Provisioner)
		s.wait(time.Minute)
		s.restore(alder.Backup(), birch)
		s.resume()
		s.ctl("apply", birch.Name)
		s.wantState(planner.UpToDate, s.hosts...)
		s.Equal(len(s.problemsOf(conditions.InventoryIncomplete)), 0)
	})
}

func TestBackupFromBeforeTheInventoryLosesNoValue(t *testing.T) {
	inventoryWithAndWithoutBundle(t, 1, 1, func(s *inventorySite) {
		birch := s.hosts[1]
		backup := s.hosts[0].Backup()
		s.deliver(0, "name,n m01,1")

		s.restore(backup, birch)
		s.resume()
		s.wantWarning(conditions.InventoryIncomplete)
		s.until(patience, s.pacectl("apply", birch.Name).hasExited)
		s.wantValues(birch, "n=1")
		s.deliver(exitRefused, "name m01")
		s.deliver(0, "name,n m01,2", "--prune")
		s.wantValues(birch, "n=2")
	})
}

func TestRowsDoNotReplaceTheValuesOfAHelperThatARecoveryHasLost(t *testing.T) {
	const table = "name,labels.role,n m02,db,1"
	for name, loseHelper := range map[string]func(s *inventorySite, beforeHelper *sim.Backup){
		"on a learner": func(s *inventorySite, _ *sim.Backup) { s.recoverOn(s.hosts[1]) },
		"from an earlier backup": func(s *inventorySite, backup *sim.Backup) {
			s.restart(s.hosts[0])
			s.restore(backup, s.hosts[1:]...)
			s.resume()
		},
	} {
		sim.Sub(t, name, func(base *sim.Sim) {
			s := newInventorySite(newSite(base, 1, 2))
			cedar := s.hosts[2]
			s.deliver(0, table)
			backup := s.hosts[0].Backup()
			s.giveRowHelper(s.hosts[0], 0)
			s.ctl("apply", "--all")

			loseHelper(s, backup)
			s.until(patience, s.startInventory(table).hasExited)
			s.wantToStayBehind(cedar, "got=1")
			s.Equal(s.isOK(), false)

			s.giveRowHelper(s.hosts[0], 0) // control
			s.ctl("helper", s.hosts[0].Name)
			s.deliver(0, "name,labels.role,n m02,db,2", "--prune")
			s.wantValues(cedar, "got=2")
		})
	}
}

func TestValuesForALostLabelAreOutdated(t *testing.T) {
	runWithInventory(t, 1, 1, func(s *inventorySite) {
		alder, birch := s.hosts[0], s.hosts[1]
		c := s.newCopy(0)
		c.amend = func(input helper.Input, answer *helper.Answer) {
			answer.Configuration = map[string]string{"rack": input.Pace.Labels["rack"]}
		}
		s.giveCopy(alder, c)
		s.awaitLeader()
		s.wait(noticeTime)
		s.rollOut(v1)
		backup := alder.Backup()

		// The hold keeps the bundle from running, so only the stored values tell of the label.
		s.typeOn(birch, 0, "hold", "--for=1d")
		s.wantState(planner.Held, birch)
		s.label(s.key, exitDeferred, birch.Name, "rack=7")
		s.until(patience, func() bool { return birch.values() == "rack=7" })
		alder.Stop()
		s.typeOn(birch, 0, "release")

		s.restore(backup, birch)
		s.wait(time.Minute)
		s.Equal(s.status(birch).Configuration, planner.Outdated)
		s.resume()
		s.wantState(planner.UpToDate, birch)
		s.Equal(birch.values(), "rack=")
	})
}
