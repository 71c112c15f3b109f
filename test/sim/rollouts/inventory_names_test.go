package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/api/conditions"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// These tests are about which machine gets a row. Any machine can take any name.

const withVault = "name,labels.role,pin m01,,1111 vault,db,9999"

// runWithWaitingRow runs f on a fleet whose inventory has a row for vault, which has not joined. Its role has a secret.
func runWithWaitingRow(t *testing.T, f func(*inventorySite)) {
	runWithInventory(t, 1, 1, func(s *inventorySite) {
		s.rollOut(s.app)
		s.deliver(exitDeferred, withVault)
		s.wantValues(s.hosts[1], "pin=1111")
		s.until(patience, s.startSecret(first, "--to=role=db").hasExited)
		f(s)
	})
}

func (s *inventorySite) wantNothingOfVault(h *host) {
	s.Helper()
	s.Equal(s.status(h).Labels["role"] == "db", false)
	s.Equal(h.holders(`"9999"`), []string{})
	s.Equal(h.holders(first), []string{})
}

func (s *inventorySite) wantAllOfVault(h *host) {
	s.Helper()
	s.wantValues(h, "pin=9999")
	s.wantRole(h, "db")
	s.Equal(len(h.holders(first)) > 0, true)
}

func TestNewMachineGetsARowByNameOnlyFromAPerson_Quick(t *testing.T) {
	runWithWaitingRow(t, func(s *inventorySite) {
		kiosk := s.add(sim.Named("vault"))
		s.deliver(exitDeferred, withVault, "--prune")
		s.wantToStayBehind(kiosk, noAnswer)
		s.wantNothingOfVault(kiosk)

		s.Contains(s.deliverInPerson(0, withVault), kiosk.ID(), kiosk.Addr.String(), "password") // control
		s.wantAllOfVault(kiosk)
		s.Equal(s.applied(kiosk), []string{"pin=9999"})
		s.wantQuiet()
	})
}

func TestRenamedMachineGetsARowOnlyByItsID(t *testing.T) {
	runWithWaitingRow(t, func(s *inventorySite) {
		kiosk := s.add()
		s.wantValuesOnceUpToDate(kiosk, "")
		s.rename(kiosk, "vault")
		s.deliver(exitDeferred, withVault)
		s.wantExit(s.pacectl(s.inventoryArguments(withVault)...), exitDeferred) // It has nothing to ask a person.
		s.wantToStayBehind(kiosk, "")
		s.wantNothingOfVault(kiosk)

		s.deliver(0, "name,id,labels.role,pin m01,,,1111 vault,"+kiosk.ID()+",db,9999") // control
		s.wantAllOfVault(kiosk)
	})
}

func TestMachineWithARowGetsNoOtherByRenaming(t *testing.T) {
	runWithWaitingRow(t, func(s *inventorySite) {
		kiosk := s.hosts[1]
		s.rename(kiosk, "vault")
		s.deliver(exitDeferred, "name,labels.role,pin m01,,2222 vault,db,9999")
		s.wantValues(kiosk, "pin=2222")

		s.deliver(exitDeferred, "name,labels.role,pin vault,db,9999", "--prune")
		s.wantNothingOfVault(kiosk)
	})
}

func TestInvitesLabelsVouchForAName(t *testing.T) {
	runWithWaitingRow(t, func(s *inventorySite) {
		kiosk := s.addInvited("vault", "kiosk")
		s.deliver(exitDeferred, withVault)
		s.wantNothingOfVault(kiosk)

		// Of two machines with one name, neither gets the row.
		vault := s.addInvited("vault", "db")
		s.deliver(exitDeferred, withVault)
		s.Equal(vault.values(), noAnswer)

		s.Must(s.leader().Remove(kiosk.Machine))
		s.deliver(0, withVault)
		s.wantAllOfVault(vault)
	})
}

func TestListedMachineWaitsForItsRowAndBlocksNoOther(t *testing.T) {
	runWithWaitingRow(t, func(s *inventorySite) {
		vault := s.add(sim.Named("vault"))
		s.wantToStayBehind(vault, noAnswer)
		s.Contains(s.wantWarning(conditions.RowAwaited).Detail, "vault")

		s.wantExit(s.startPush(v2), exitDeferred)
		s.wantInstalled(v2.name, s.hosts[:2]...)
		s.Equal(vault.installed(), "")

		s.deliver(exitRefused, "name,labels.role,pin m01,,1111")
		s.deliver(0, "name,labels.role,pin m01,,1111", "--prune")
		s.Equal(vault.installed(), v2.name)
		s.wantValues(vault, "")
		s.Equal(len(s.problemsOf(conditions.RowAwaited)), 0)
	})
}

func TestMachineThatGivesUpAListedNameGetsAnAnswer(t *testing.T) {
	runWithWaitingRow(t, func(s *inventorySite) {
		kiosk := s.add(sim.Named("vault"))
		s.wantState(planner.Deferred, kiosk)
		s.rename(kiosk, "kiosk")
		s.wantValuesOnceUpToDate(kiosk, "")
	})
}

func TestEmptyCellRemovesOnlyTheRowsOwnLabel(t *testing.T) {
	runWithInventory(t, 1, 1, func(s *inventorySite) {
		listed, invited := s.hosts[1], s.addInvited("m02", "web")
		s.rollOut(s.app)
		s.deliver(0, "name,labels.role,n m01,db,1 m02,,2")
		s.wantRole(listed, "db")
		s.wantRole(invited, "web")

		const emptied = "name,labels.role,n m01,,1 m02,,3"
		s.deliver(exitRefused, emptied)
		s.deliver(0, emptied, "--prune")
		s.Equal(s.status(listed).Labels, map[string]string{})
		s.deliver(0, "name,n m01,1", "--prune")
		s.wantValues(invited, "")
		s.wantRole(invited, "web")
	})
}

func TestSignedLabelsOfARenamedMachineNeedItsID(t *testing.T) {
	runWithInventory(t, 1, 2, func(s *inventorySite) {
		birch, cedar := s.hosts[1], s.hosts[2]
		s.rollOut(s.app)
		s.deliver(0, "name,labels.role,n m01,db,1 m02,db,2")
		s.wantRole(birch, "db")
		s.wantRole(cedar, "db")

		s.rename(birch, "birch")
		s.deliver(0, "name,labels.role,n m01,db,3 m02,db,2")
		s.wantValues(birch, "n=3")
		s.deliver(exitRefused, "name,labels.role,n m01,web,4 m02,web,5")
		s.wantValues(cedar, "n=2")

		s.deliver(0, "name,id,labels.role,n m01,"+birch.ID()+",web,4 m02,,web,5")
		s.wantRole(birch, "web")
		s.wantRole(cedar, "web")
		s.Equal(s.applied(birch), []string{noAnswer, "n=1", "n=3", "n=4"}) // One attempt brings label and value.

		s.deliver(0, "name,labels.role,n m02,web,5", "--prune")
		s.wantState(planner.UpToDate, birch)
		s.Equal(s.status(birch).Labels, map[string]string{})
	})
}

func TestReplaceMovesTheRow(t *testing.T) {
	const table = "name,labels.role,pin m01,db,9999"
	replace := func(s *inventorySite, fresh *host) {
		s.deliver(exitDeferred, table)
		s.wantToStayBehind(fresh, noAnswer)

		s.replace(0, s.hosts[1].ID(), fresh.ID())
		s.wantValues(fresh, "pin=9999")
		s.Equal(s.status(fresh).Labels["role"], "db")
		s.deliver(0, table, "--dry-run")
		s.wantQuiet()
	}
	loseMachine := func(s *inventorySite) {
		s.Allow("own-key-revoked")
		s.deliver(0, table)
		s.switchOff(s.hosts[1])
	}

	t.Run("with a key", func(t *testing.T) {
		inventoryWithAndWithoutBundle(t, 1, 1, func(s *inventorySite) {
			loseMachine(s)
			replace(s, s.add(sim.Named("m01")))
		})
	})
	t.Run("without a key", func(t *testing.T) {
		runWithInventory(t, 1, 1, func(s *inventorySite) {
			s.dropKey()
			loseMachine(s)
			replace(s, s.enroll(s.boot(sim.Named("m01"))))
		})
	})
}

func TestMachineThatIsReinstalledAfterItsRemovalWaitsForItsRow(t *testing.T) {
	inventoryWithAndWithoutBundle(t, 1, 1, func(s *inventorySite) {
		const table = "name,labels.role,pin m01,db,9999"
		s.deliver(0, table)
		s.switchOff(s.hosts[1])
		s.ctl("remove", "m01", "--yes")
		s.wait(time.Minute)

		fresh := s.add(sim.Named("m01"))
		s.deliver(exitDeferred, table)
		s.wantToStayBehind(fresh, noAnswer)
		s.deliverInPerson(0, table)
		s.wantValues(fresh, "pin=9999")
	})
}
