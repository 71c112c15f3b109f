package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
	"pace-node/internal/provision/helper"
	"pace-node/test/sim"
)

// These tests are about fleets that have both an inventory and a helper.

// giveRowHelper gives a voter a helper that answers only with the row's n, under the name "got".
func (s *inventorySite) giveRowHelper(voter *host, life time.Duration) {
	c := s.newCopy(life)
	c.amend = func(input helper.Input, answer *helper.Answer) {
		answer.Configuration = map[string]string{"got": input.Pace.Row["n"]}
	}
	s.giveCopy(voter, c)
	s.awaitLeader()
	s.wait(noticeTime)
}

func TestHelperGetsTheRowOnAnyVoter(t *testing.T) {
	runWithInventory(t, 3, 2, func(s *inventorySite) {
		recorded, spare, birch, cedar := s.hosts[1], s.hosts[2], s.hosts[3], s.hosts[4]
		s.giveRowHelper(recorded, 0)
		s.giveRowHelper(spare, 0)
		s.makeLeader(s.hosts[0])
		s.deliver(0, "name,n m03,1 m04,1")
		s.wantValues(cedar, "got=1")

		before := s.allHelperRuns()
		s.wantNoHelperRun(func() { s.deliver(3, "name,n m03,2 m04,1", "--dry-run") })
		s.deliver(0, "name,n m03,2 m04,1")
		s.wantValues(birch, "got=2")
		s.wait(90 * time.Second)
		s.Equal(s.allHelperRuns(), before+1)
		s.Equal(s.helperRuns(spare), 0)

		s.lose(recorded)
		s.deliver(0, "name,n m03,3 m04,1")
		s.wantValues(birch, "got=3")
		s.Equal(s.helperRuns(spare), 1)
	})
}

func TestRowGoesOnTopOfTheDefaultAnswer(t *testing.T) {
	inventoryWithAndWithoutBundle(t, 1, 2, func(s *inventorySite) {
		birch, cedar := s.hosts[1], s.hosts[2]
		s.restart(s.hosts[0], sim.DefaultAnswer(`{"configuration":{"n":"0","port":"80"}}`))
		s.until(patience, func() bool { return cedar.values() != noAnswer })
		s.deliver(0, "name,n,pin m01,1,1111 m02,,")
		s.wantValues(birch, "n=1 pin=1111 port=80")
		s.wantValues(cedar, "n=0 port=80") // One machine's row must not stay in the shared answer.

		s.deliver(0, "name,n m02,2", "--prune")
		s.wantValues(birch, "n=0 port=80")
		s.wantValues(cedar, "n=2 port=80")
	})
}

func TestRowsNeverStandInForAHelper(t *testing.T) {
	for name, breakHelper := range map[string]func(s *inventorySite, voter *host){
		"it fails": func(s *inventorySite, voter *host) {
			s.alter(func(c *helperCopy) { c.fails = true }, voter)
		},
		"its voter is off": (*inventorySite).lose,
		"it is demoted":    (*inventorySite).demote,
	} {
		sim.Sub(t, name, func(base *sim.Sim) {
			s := newInventorySite(newSite(base, 3, 1))
			voter, birch := s.hosts[2], s.hosts[3]
			s.giveRowHelper(voter, 0)
			s.deliver(0, "name,n m03,1")
			s.rollOut(s.app)

			breakHelper(s, voter)
			s.wantFailure(s.startInventory("name,n m03,2"))
			s.wantToStayBehind(birch, "got=1")
			s.wantFailure(s.startInventory("name,n m03,2"))
		})
	}
}

func TestHelperThatComesAfterTheRowsWaitsForApply(t *testing.T) {
	inventoryWithAndWithoutBundle(t, 1, 1, func(s *inventorySite) {
		birch := s.hosts[1]
		s.deliver(0, "name,n m01,1")
		s.giveRowHelper(s.hosts[0], 0)
		s.wantToStayBehind(birch, "n=1")

		s.wantExit(s.follow(s.wantWarning("values-outdated")), 0)
		s.wantValuesOnceUpToDate(birch, "got=1")
		s.deliver(0, "name,n m01,2")
		s.wantValues(birch, "got=2")
	})
}

func TestMachineThatAwaitsARowStillGetsRenewals(t *testing.T) {
	runWithInventory(t, 1, 2, func(s *inventorySite) {
		cedar := s.hosts[2]
		s.giveRowHelper(s.hosts[0], time.Hour)
		s.deliver(0, "name,n m01,1")
		s.deliver(exitDeferred, "name,n m01,1 m02,2") // Only a person can confirm cedar.
		certificate := s.stored(cedar)

		s.until(time.Hour, func() bool { return !s.stored(cedar).Equal(certificate) })
		s.wantValues(cedar, "got=")
	})
}

func TestRowsDeleteNoCertificateOfARemovedHelper(t *testing.T) {
	runWithInventory(t, 1, 1, func(s *inventorySite) {
		s.Allow("provisioning-paused")
		alder, birch := s.hosts[0], s.hosts[1]
		s.giveRowHelper(alder, time.Hour)
		s.deliver(0, "name,n m01,1")
		certificate := s.stored(birch)

		s.restart(alder)
		s.wait(noticeTime)
		s.wantFailure(s.startInventory("name,n m01,2"))
		s.wantToStayBehind(birch, "got=1")
		s.Equal(s.stored(birch).Equal(certificate), true)
		s.Equal(s.verdict().Level == api.OK, false)

		s.giveRowHelper(alder, time.Hour) // control
		s.until(patience, func() bool { return birch.values() == "got=2" })
		s.wantState(planner.UpToDate, birch)
	})
}
