package fleet

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"
)

var (
	pause   = NewCommand(Set{Name: SettingRolloutPaused, Value: "true"}, "alice", 7)
	resume  = cmd(Set{Name: SettingRolloutPaused})
	lossOfA = cmd(AuditMany{What: ActionChangesLost, Group: "1", Machines: []string{id(1)}})
)

// fleetWithPush returns a fleet in format 2, with two learners and one push.
func fleetWithPush(t *testing.T) *State {
	s := newFleet(t, RoleLearner, RoleLearner)
	must(t, s, cmd(AddPush{Push: release(Bundle{Serial: 1})}), cmd(SetHelper{}))
	return s
}

func moveToFormat3(t *testing.T, s *State) {
	_, err := s.Apply(EmptyCommand(3))
	equal(t, err, nil)
}

func overflowAuditLog(t *testing.T, s *State) {
	for range maxAudit {
		must(t, s, cmd(Audit{What: "run"}))
	}
}

// Say a fleet moves at any moment. It then knows the same as one that stays in format 2, or has always had format 3.
func TestMigrationChangesNoFact(t *testing.T) {
	start := fleetWithPush(t)
	must(t, start, resume)
	commands := []Command{
		pause, NewCommand(pause.Payload, "bob", 9), resume, cmd(Recover{ID: id(0)}), remove(2),
		lossOfA, cmd(AuditMany{What: ActionChangesLost, Group: "2", Machines: []string{id(2), id(1), id(3)}}),
		cmd(AddSkip{start.View().SkipUnhealthy(PushChange(1), 100)}),
		cmd(AddSkip{start.View().SkipUnhealthy(PushChange(1), 200)}),
		cmd(AddSkip{Skip{Change: PushChange(1), Stage: "env=test"}}),
	}
	facts := func(s *State) []any {
		v := s.View()
		return []any{v.Pause(), append([]string{}, v.Witnesses()...), append([]Skip{}, v.Skips()...)}
	}

	rapid.Check(t, func(rt *rapid.T) {
		stays, early, moves := new(*start), new(*start), new(*start)
		learner := restore(rt, start.View().SnapshotFor(id(1)))
		moveToFormat3(t, early)
		moment := rapid.IntRange(0, 11).Draw(rt, "moment")
		for step := range 12 {
			if step == moment {
				applyEverywhere(rt, moves, learner, EmptyCommand(3))
			}
			command := rapid.SampledFrom(commands).Draw(rt, "command").Encode()
			applyEverywhere(rt, moves, learner, command)
			_, _ = stays.Apply(command)
			_, _ = early.Apply(command)
			equal(rt, facts(moves), facts(stays))
			equal(rt, facts(early), facts(stays))
		}
		equal(rt, stays.View().FormatInUse(), 2)
		equal(rt, learner.View().FormatInUse(), 3)
	})
}

func TestFormat2StoresNoFieldOfFormat3(t *testing.T) {
	s := fleetWithPush(t)
	must(t, s, lossOfA, pause, cmd(AddSkip{s.View().SkipUnhealthy(PushChange(1), 100)}))
	check := func(hasFields bool) {
		t.Helper()
		for _, field := range []string{`"pause":`, `"witnesses":`, `"unhealthy_since":`} {
			equal(t, bytes.Contains(s.Snapshot(), []byte(field)), hasFields)
			equal(t, bytes.Contains(s.View().SnapshotFor(id(1)), []byte(field)), false)
		}
		v := restore(t, s.Snapshot()).View()
		equal(t, v.Pause(), Pause{Reason: PausedByLoss, By: "alice", At: 7})
		equal(t, v.Witnesses(), []string{id(1)})
		equal(t, v.Skips(), []Skip{{Change: PushChange(1), UnhealthySince: 100}})
	}
	check(false)

	// A command raises the format even if a rule refuses it, so that command must migrate too.
	result, err := s.Apply(cmd(AddSkip{Skip{Change: PushChange(1), UnhealthySince: -1}}).Encode())
	equal(t, err == nil && result.Err != "", true)
	check(true)
	overflowAuditLog(t, s)
	check(true)
}

// A voter's own record may still know of a loss, so the state must not claim another reason.
func TestMigrationDoesNotGuessAForgottenReason(t *testing.T) {
	s := fleetWithPush(t)
	must(t, s, lossOfA, pause)
	overflowAuditLog(t, s)
	must(t, s, pause)
	moveToFormat3(t, s)
	must(t, s, pause, cmd(Recover{ID: id(0)}))
	equal(t, s.View().Pause().Reason, "")

	must(t, s, resume, pause)
	equal(t, s.View().Pause().Reason, PausedByOperator)
}

func TestSkipForUnhealthyMachinesSkipsNoStage(t *testing.T) {
	s := fleetWithPush(t)
	moveToFormat3(t, s)
	must(t, s, cmd(AddSkip{s.View().SkipUnhealthy(PushChange(1), 100)}))
	equal(t, s.View().Skips(), []Skip{{Change: PushChange(1), UnhealthySince: 100}})
	equal(t, s.View().Rollout().Skipped(PushChange(1), Stage{}), false)
	refused(t, s, cmd(AddSkip{Skip{Change: PushChange(1), Stage: "env=test", UnhealthySince: 100}}))
}
