package fleet

import (
	"testing"

	"pgregory.net/rapid"
)

func TestReconcile(t *testing.T) {
	behind := &PromotionReport{Open: true, RaftRevision: 8, LearnerRevision: 9}
	current := &PromotionReport{Open: true, RaftRevision: 9, LearnerRevision: 9}
	for name, c := range map[string]struct {
		leader   int
		role     Role // of machine 1
		status   RaftStatus
		progress Progress
		want     ReconcileStep
	}{
		"no answer":   {0, RoleVoterPending, RaftAbsent, ProgressOf(nil, 0), StepNone},
		"port closed": {0, RoleVoterPending, RaftAbsent, ProgressOf(&PromotionReport{}, 0), StepNone},
		"port open":   {0, RoleVoterPending, RaftAbsent, ProgressOf(behind, 0), StepAddNonvoter},
		"empty log": {0, RoleVoterPending, RaftNonvoter,
			ProgressOf(&PromotionReport{Open: true}, 0), StepNone},
		"behind":                 {0, RoleVoterPending, RaftNonvoter, ProgressOf(behind, 0), StepNone},
		"caught up":              {0, RoleVoterPending, RaftNonvoter, ProgressOf(current, 0), StepMakeVoter},
		"timeout":                {0, RoleVoterPending, RaftAbsent, ProgressOf(nil, PromotionTimeout), StepWithdraw},
		"voter is never dropped": {0, RoleVoter, RaftAbsent, ProgressStalled, StepNone},
		"leaving voter":          {0, RoleLeaving, RaftVoter, ProgressNone, StepRemoveFromRaft},
		"demoted leader":         {1, RoleLearner, RaftVoter, ProgressNone, StepHandOver},
		"leaving leader":         {1, RoleLeaving, RaftAbsent, ProgressNone, StepNone},
		"pending leader":         {1, RoleVoterPending, RaftVoter, ProgressNone, StepRecordVoter},
	} {
		step, _ := Reconcile(ReconcileInput{
			View: newFleet(t, c.role).View(), Self: id(c.leader),
			Raft:     map[string]RaftStatus{id(0): RaftVoter, id(1): c.status},
			Progress: map[string]Progress{id(1): c.progress},
		})
		if step != c.want {
			t.Errorf("%s: got step %d, want %d", name, step, c.want)
		}
	}
}

func TestReconcileConverges(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		const machines = 7
		s := newFleet(t, rapid.SliceOfN(rapid.SampledFrom(Roles), 0, machines-1).Draw(rt, "roles")...)
		config := map[string]RaftStatus{id(0): RaftVoter}
		for n := 1; n < machines; n++ {
			config[id(n)] = rapid.SampledFrom([]RaftStatus{RaftAbsent, RaftNonvoter, RaftVoter}).Draw(rt, "status")
		}

		for range 4 * machines {
			in := ReconcileInput{View: s.View(), Self: id(0), Raft: config, Progress: map[string]Progress{}}
			ids, _ := Promoting(s.View(), id(0), config)
			for _, id := range ids { // Each takes one step to catch up.
				in.Progress[id] = ProgressListening
			}
			step, id := Reconcile(in)
			if step == StepNone {
				in.Progress[catchingUp(config)] = ProgressCaughtUp
				step, id = Reconcile(in)
			}
			switch step {
			case StepAddNonvoter:
				equal(rt, catchingUp(config), "")
				config[id] = RaftNonvoter
			case StepMakeVoter:
				config[id] = RaftVoter
			case StepRemoveFromRaft:
				delete(config, id)
			case StepRecordVoter:
				must(t, s, cmd(SetRole{ID: id, Role: RoleVoter}))
			case StepFinish:
				must(t, s, cmd(Remove{Machines: []string{id}}))
			}
		}

		equal(rt, s.View().CountRole(RoleVoterPending)+s.View().CountRole(RoleLeaving), 0)
		for n := range machines {
			equal(rt, config[id(n)] != RaftAbsent, member(s, n).Role == RoleVoter)
		}
	})
}
