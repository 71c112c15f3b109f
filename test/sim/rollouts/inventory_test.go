package rollouts

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/fleet"
	"pace-node/internal/machine/config"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// These tests are about how rows reach their machines.

func TestFirstInventoryRunsNoScriptOnMachinesWithoutARow(t *testing.T) {
	runWithInventory(t, 1, 2, func(s *inventorySite) {
		s.rollOut(s.app)
		s.deliver(0, "name,n m01,1")
		s.wantValues(s.hosts[1], "n=1")
		s.wantQuiet()
		s.wait(2 * time.Minute)
		s.wantState(planner.UpToDate, s.hosts...)
		s.wantRuns(s.app.name, len(s.hosts)+1)
	})
}

func TestRowNeedsNoInputForAHelper(t *testing.T) {
	runWithInventory(t, 1, 1, func(s *inventorySite) {
		s.deliver(0, "name,n m01,1")
		s.wantValues(s.hosts[1], "n=1")
		page := s.hosts[0].MetricsPage()
		wasSent := func(order string) bool {
			series := `pace_provision_rpc_seconds_count{rpc="` + order + `"} `
			return strings.Contains(page, series) && !strings.Contains(page, series+"0\n")
		}
		s.Equal([]bool{wasSent("inventory"), wasSent("csr"), wasSent("configure")}, []bool{false, false, true})
	})
}

// runWithBadValue runs f after the value of three learners has gone from 1 to a bad one. m01 is the canary.
func runWithBadValue(t *testing.T, f func(s *inventorySite, canary *host, others []*host)) {
	runWithInventory(t, 1, 3, func(s *inventorySite) {
		canary, others := s.hosts[1], s.hosts[2:]
		s.deliver(0, "name,n m01,1 m02,1 m03,1")
		s.rollOut(s.app)
		s.deliver(exitFailed, allBad)
		s.Equal(s.failedHosts(), []*host{canary})
		for _, h := range others {
			s.Equal(s.applied(h), []string{"n=1"})
		}
		f(s, canary, others)
	})
}

const allBad = "name,n m01,bad m02,bad m03,bad"

func TestBadValueStopsAtItsCanaryUntilTheFileIsReverted(t *testing.T) {
	runWithBadValue(t, func(s *inventorySite, canary *host, others []*host) {
		s.deliver(exitFailed, allBad)
		s.deliver(config.ExitDiffers, allBad, "--dry-run")
		s.wantToStayBehind(others[0], "n=bad")

		s.deliver(0, "name,n m01,1 m02,1 m03,1")
		for _, h := range s.hosts[1:] {
			s.wantValues(h, "n=1")
			s.Equal(slices.Contains(s.applied(h), "n=bad"), h == canary)
		}
		s.wantQuiet()
	})
}

func TestFixOfOnlyTheCanarysRowDoesNotSpreadTheBadValue(t *testing.T) {
	runWithBadValue(t, func(s *inventorySite, canary *host, others []*host) {
		s.deliver(exitFailed, "name,n m01,2 m02,bad m03,bad")
		s.wantValuesOnceUpToDate(canary, "n=2")
		s.wait(2 * time.Minute)
		s.Equal(len(s.failedHosts()) <= 1, true)
		s.Equal(s.isOK(), false)

		s.deliver(0, "name,n m01,2 m02,2 m03,2")
		s.wantValues(others[0], "n=2")
		s.wantValues(others[1], "n=2")
	})
}

// A hotfix must not carry a value to the machines that its canary has spared.
func TestPushDoesNotSpreadAStoppedValue(t *testing.T) {
	runWithBadValue(t, func(s *inventorySite, canary *host, others []*host) {
		s.wantExit(s.startPush(change{name: "hotfix", apply: s.app.apply}, "--yes"), exitFailed)
		s.wait(2 * time.Minute)
		broken := slices.DeleteFunc(slices.Clone(others), func(h *host) bool {
			return !slices.Contains(s.applied(h), "n=bad")
		})
		s.Equal(len(broken) <= 1, true)
	})
}

func TestRepeatedInventoryFailsWhileAFirstPushFailsWithItsRow(t *testing.T) {
	runWithInventory(t, 1, 1, func(s *inventorySite) {
		s.deliver(0, "name,n m01,bad")
		s.wantExit(s.startPush(s.app), exitFailed)
		s.deliver(exitFailed, "name,n m01,bad")
		s.deliver(config.ExitDiffers, "name,n m01,bad", "--dry-run")

		s.deliver(0, "name,n m01,1")
		s.wantValuesOnceUpToDate(s.hosts[1], "n=1")
		s.deliver(0, "name,n m01,1")
	})
}

func TestInventoryIgnoresTheFirstPushOfAMachineThatItNoLongerLists(t *testing.T) {
	runWithInventory(t, 1, 1, func(s *inventorySite) {
		s.deliver(0, "name,n m00,1 m01,1")
		s.deliver(0, "name,n m00,1", "--prune", "--yes")
		s.wantExit(s.startPush(change{name: "app", apply: failsOn(s.hosts[1])}), exitFailed)
		s.deliver(0, "name,n m00,1")
		s.deliver(0, "name,n m00,1", "--dry-run")
	})
}

// largeTable returns a file with a row for each learner, of which only some fit into one batch.
func (s *inventorySite) largeTable(n string) (table, values string) {
	padding := strings.Repeat(`\`, fleet.MaxRow/2-50) // Each level of JSON doubles it.
	table = "name,n,padding"
	for _, h := range s.hosts[1:] {
		table += " " + h.Name + "," + n + "," + padding
	}
	return table, "n=" + n + " padding=" + padding
}

func TestInterruptedInventoryWarnsUntilItIsRepeated(t *testing.T) {
	inventoryWithAndWithoutBundle(t, 1, 5, func(s *inventorySite) {
		for _, n := range []string{"1", "2"} { // the fleet's first inventory, and a later one
			table, values := s.largeTable(n)
			s.interrupt(1, table)
			s.wantWarning(conditions.InventoryIncomplete)
			s.wait(90 * time.Second)
			for _, h := range s.hosts[1:] {
				if m := s.leader().Entry(h.Machine); m.Row.DecodeValues()["n"] == n && h.values() != values {
					s.Equal(s.status(h).Configuration == planner.UpToDate, false)
				}
			}
			s.deliver(config.ExitDiffers, table, "--dry-run")

			s.deliver(0, table)
			for _, h := range s.hosts[1:] {
				s.wantValues(h, values)
			}
			s.wantQuiet()
		}
	})
}

func TestBadValueInSeveralBatchesHasOneCanary(t *testing.T) {
	runWithInventory(t, 1, 5, func(s *inventorySite) {
		s.rollOut(s.app)
		table, _ := s.largeTable(badValue)
		s.deliver(exitFailed, table)
		s.wait(2 * time.Minute)
		s.Equal(len(s.failedHosts()), 1)
	})
}

func TestSecondOfTwoPeopleIsRefused(t *testing.T) {
	runWithInventory(t, 1, 2, func(s *inventorySite) {
		birch, cedar := s.hosts[1], s.hosts[2]
		s.deliver(0, "name,n m01,1 m02,1")
		colleague := func() { s.deliver(0, "name,n m01,1 m02,2") }
		s.wantExit(s.confirmAfter(colleague, "yes", s.inventoryArguments("name,n m01,3 m02,1")...), exitRefused)
		s.wantValues(birch, "n=1")
		s.wantValues(cedar, "n=2")

		s.deliverInPerson(0, "name,n m01,3 m02,2") // control
		s.wantValues(birch, "n=3")
	})
}

func TestInventoryAsksTheQuestionsOfLabel(t *testing.T) {
	runWithPipeline(t, func(s *pipeline) {
		moved := s.prod[0]
		s.wantExit(s.pushJob(v2, "--only="+staging), 0)
		table := "name,labels.env " + moved.Name + ",staging"

		ofLabel := s.signs(config.ExitUsage, "label", moved.Name, staging)
		ofInventory := s.wantExit(s.pacectl(s.inventoryArguments(table)...), config.ExitUsage)
		s.Contains(ofInventory, s.wantLine(ofLabel, "moves", "#2"), s.wantLine(ofLabel, "root", moved.Name))
		s.Equal(s.status(moved).Labels["env"], "prod")

		// The limited login can neither read nor store rows.
		for _, args := range [][]string{{"inventory", "--json"}, s.inventoryArguments(table, "--yes")} {
			job := s.pacectl(args...)
			job.limited = true
			s.wantExit(job, exitRefused)
		}

		s.deliverInPerson(0, table)
		s.wantInstalled(v2.name, moved)
	})
}

func TestVerdictCoversMoreMachinesThanACommandCanName(t *testing.T) {
	runWithInventory(t, 1, 1, func(s *inventorySite) {
		const records = 300
		table := "name,n m01," + badValue
		s.rollOut(s.app)
		for i := range records {
			key := sim.Key(1000 + i).Public()
			member := fleet.NewMember{ID: key.MachineID(), Key: key, Name: fmt.Sprint("pc-", i), Format: fleet.Format}
			_, err := s.leader().Propose(s.Context(), fleet.Command{Payload: fleet.Approve{Member: member}, At: 1})
			s.Must(err)
			table += " " + member.Name + ",1"
		}

		c := s.startInventory(table, "--json")
		s.wantExit(c, exitFailed)
		var verdict api.Verdict
		s.Must(json.Unmarshal([]byte(c.stdout.String()), &verdict))
		s.Equal(verdict.Counts[planner.OutcomeFailed], 1)
		s.Equal(verdict.Counts[planner.OutcomeStopped], records)
	})
}

func TestHeldAndOfflineMachinesFollowUnderAnotherLeader(t *testing.T) {
	inventoryWithAndWithoutBundle(t, 3, 3, func(s *inventorySite) {
		held, off, other := s.hosts[3], s.hosts[4], s.hosts[5]
		s.deliver(0, "name,n m03,1 m04,1 m05,1")
		s.ctl("hold", held.Name)
		s.switchOff(off)

		const table = "name,n m03,2 m04,2 m05,2"
		s.Contains(s.deliver(0, table), held.Name, off.Name)
		s.wantValues(other, "n=2")
		s.makeLeader(s.hosts[1])
		s.restart(held)
		s.wantToStayBehind(held, "n=1")
		s.Equal(s.status(off).Configuration == planner.UpToDate, false)
		s.deliver(config.ExitDiffers, table, "--dry-run")

		s.ctl("release", held.Name)
		off.Start()
		s.wantValuesOnceUpToDate(held, "n=2")
		s.wantValuesOnceUpToDate(off, "n=2")
		s.deliver(0, table, "--dry-run")
	})
}

func TestRowFollowsAtOnceWhenAHoldsTimeIsUp(t *testing.T) {
	runWithInventory(t, 1, 1, func(s *inventorySite) {
		held := s.hosts[1]
		s.deliver(0, "name,n m01,1")
		s.ctl("hold", held.Name, "--for=1m")
		s.deliver(exitDeferred, "name,n m01,2")
		s.wantValues(held, "n=1")
		s.until(time.Minute+5*time.Second, func() bool { return held.values() == "n=2" })
	})
}

func TestRowReachesOnlyItsMachineAndTheVoters(t *testing.T) {
	runWithInventory(t, 1, 2, func(s *inventorySite) {
		const password = "correct-horse-battery"
		alder, owner, other := s.hosts[0], s.hosts[1], s.hosts[2]
		s.rollOut(s.app)
		output := s.deliver(0, "name,labels.role,password m01,db,"+password+" m02,db,other")
		late := s.add() // It gets a snapshot, and not the command.
		s.wantState(planner.UpToDate, s.hosts...)
		s.omits(output, password)
		s.Equal(s.Log.Lines(password), []string{})
		s.Equal(len(owner.holders(password)) > 0, true) // control

		for _, h := range []*host{other, late} {
			s.Equal(h.holders(password), []string{})
			s.Equal(reveals(h.View().Snapshot(), password), false)
		}
		s.Equal(reveals(alder.View().Snapshot(), password), true) // control

		// The traffic is encrypted, so ask for all that a learner may ask.
		answersReveal := func(send api.Caller) bool {
			return slices.ContainsFunc([]api.Request{
				api.GetRows.With(api.RowsQuery{}), api.GetFleet.With(api.None{}), api.GetOverview.With(api.None{}),
				api.ListMachines.With(api.MachineQuery{}), api.GetAudit.With(api.None{}),
				api.ListQueue.With(api.None{}),
			}, func(request api.Request) bool {
				answer, _ := send(s.Context(), request)
				return reveals(answer, password)
			})
		}
		s.Equal(answersReveal(api.Over(alder.Connect(other.PrivateKey(), other.Addr))), false)
		s.Equal(answersReveal(alder.API().AsAdmin), true) // control
	})
}

func TestOldMachineBlocksTheFirstInventory(t *testing.T) {
	runWithInventory(t, 1, 2, func(s *inventorySite) {
		old := s.hosts[2]
		s.stopAsOlderVersion(old)
		s.Contains(s.deliver(exitRefused, "name,labels.role,n m01,db,1"), old.Name, "upgrade")
		s.Equal(s.leader().View().HasInventory(), false)
		s.Equal(len(s.status(s.hosts[1]).Labels), 0)

		old.Start()
		s.until(time.Minute, func() bool { return s.leader().View().CanStoreRows() })
		s.deliver(0, "name,labels.role,n m01,db,1")
		s.wantValues(s.hosts[1], "n=1")
	})
}
