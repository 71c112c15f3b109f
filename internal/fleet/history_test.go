package fleet

import (
	"fmt"
	"slices"
	"testing"
)

// pushFor pushes new files for a selector.
func pushFor(t *testing.T, s *State, only ...string) {
	t.Helper()
	next := release(Bundle{Serial: int64(s.View().Revision())})
	next.Only = only
	must(t, s, cmd(AddPush{Push: next}))
}

// try gives machine n an attempt with the newest push that selects it, and ends that attempt.
func try(t *testing.T, s *State, n int, result AttemptState) {
	t.Helper()
	m := member(s, n)
	r := s.View().Rollout()
	attempt := Attempt{ID: m.ID, Push: r.NewestFor(&m).Number}
	for _, c := range append([]Change{PushChange(attempt.Push)}, s.View().Pending(&m)...) {
		attempt.Carried = append(attempt.Carried, Part{c, StopsAll})
	}

	granted := must(t, s, cmd(Grant{Attempts: []Attempt{attempt}, PlanRevision: s.View().Revision()}))
	must(t, s, cmd(RecordReports{Reports: []Report{{ID: m.ID, Attempt: granted.Revision, State: result}}}))
}

func keptPushes(t *testing.T, s *State) (numbers []int) {
	for _, push := range restore(t, s.Snapshot()).View().Rollout().Pushes {
		numbers = append(numbers, push.Number)
	}
	return numbers
}

func TestBusyStagingDoesNotDisplaceProductionsPushes(t *testing.T) {
	const production, staging = 1, 2
	s := newFleet(t, RoleLearner, RoleLearner)
	for _, result := range []AttemptState{AttemptApplied, AttemptApplied, AttemptApplied, AttemptFailed} {
		pushFor(t, s, id(production))
		try(t, s, production, result)
	}
	for range 20 {
		pushFor(t, s, id(staging))
		try(t, s, staging, AttemptApplied)
	}

	// Production's target is #4. It runs #3, and had #2 before.
	equal(t, keptPushes(t, s), []int{24, 23, 22, 21, 20, 19, 18, 4, 3, 2})
	equal(t, len(s.View().Rollout().Failures), 1)
}

func TestFailuresGoWithTheirPush(t *testing.T) {
	s := newFleet(t, RoleLearner)
	for range 3 * MaxHistory {
		pushFor(t, s)
		try(t, s, 1, AttemptFailed)
	}
	equal(t, len(keptPushes(t, s)), MaxHistory)
	equal(t, len(s.View().Rollout().Failures), MaxHistory)
	equal(t, len(member(s, 1).Deployment.Begun), 1)
}

func TestHotfixIsAcceptedAtTheLimitOfPushes(t *testing.T) {
	s := largeFleet(t, MaxPushes+10)
	pushFor(t, s)
	for n := 1; n < MaxPushes; n++ {
		pushFor(t, s, id(n))
	}
	equal(t, len(keptPushes(t, s)), MaxPushes)

	// The replaced #2 makes room, and every target stays.
	pushFor(t, s, id(1))
	kept := keptPushes(t, s)
	equal(t, kept[MaxPushes-2:], []int{3, 1})

	// Then all are targets. The push for all machines stays, because many more depend on it.
	pushFor(t, s, id(MaxPushes))
	kept = keptPushes(t, s)
	equal(t, kept[MaxPushes-2:], []int{4, 1})
}

// limitedPush returns a push of a limited key, for a selector that no other push has. It selects machine 1.
func limitedPush(s *State, signer int) Command {
	revision := s.View().Revision()
	push := release(Bundle{Serial: int64(revision)})
	push.Only, push.Limited, push.Signer = Selector{id(1), fmt.Sprint("gone", revision)}, true, fmt.Sprint("ci", signer)
	return cmd(AddPush{Push: push})
}

// The state does not know which keys were removed, so any number of keys may have left their pushes.
func TestLimitedKeysCannotOverfillTheHistory(t *testing.T) {
	s := newFleet(t, RoleLearner)
	for n := range 13 * MaxHistory {
		must(t, s, limitedPush(s, n/MaxHistory))
	}
	equal(t, len(keptPushes(t, s)), 13*MaxHistory)

	// Commands would take seconds to fill the rest.
	for r := s.view.data.Rollout; len(r.Pushes) < maxLimitedPushes-1; {
		push := limitedPush(s, len(r.Pushes)).Payload.(AddPush).Push
		push.Number, push.Only = len(r.Pushes)+1, Selector{id(1), fmt.Sprint("filler", len(r.Pushes))}
		r.Pushes = slices.Insert(r.Pushes, 0, push)
	}
	must(t, s, limitedPush(s, -1))
	refused(t, s, limitedPush(s, -1))
	must(t, s, limitedPush(s, 0)) // It replaces one of its own.

	pushFor(t, s, id(1), "other")
	equal(t, len(keptPushes(t, s)), maxLimitedPushes+1)

	// The refusal advises this.
	pushFor(t, s)
	must(t, s, limitedPush(s, -1))
}

func TestMachineThatHasBegunManyPushesIsRestored(t *testing.T) {
	s := newFleet(t, RoleLearner)
	for n := range maxChanges + 1 {
		must(t, s, limitedPush(s, n/MaxHistory))
		try(t, s, 1, AttemptApplied)
	}

	begun := member(restore(t, s.Snapshot()), 1).Deployment.Begun
	equal(t, begun[len(begun)-1], PushChange(maxChanges+1))
}

func TestChangesOfOneMachineStayWithinTheirLimit(t *testing.T) {
	s := newFleet(t, RoleLearner)
	pushFor(t, s)
	try(t, s, 1, AttemptApplied)

	for n := range MaxSecrets {
		name := fmt.Sprint("s", n)
		must(t, s, setSecret(name, 1, "all"), setSecret(name, 2, "all"), cmd(RemoveSecret{Name: name}))
	}
	for n := range 2 * maxPendingLabels {
		key := fmt.Sprintf("%s%02d", text(maxLabelKey-2), n)
		must(t, s, label(map[string]string{key: "a"}, id(1)),
			cmd(Label{Machines: []string{id(1)}, Remove: []string{key}}),
			cmd(Reapply{ID: id(1), Change: Change{Kind: OfApply, Number: uint64(n)}}),
			cmd(SetUpgrade{ID: id(1), Version: key}))
	}
	must(t, s, label(labels(maxLabels, maxLabelBytes/maxLabels-2), id(1)))
	try(t, s, 1, AttemptFailed)

	deployment := member(restore(t, s.Snapshot()), 1).Deployment
	equal(t, len(deployment.Pending), MaxSecrets+maxPendingLabels+2)
	equal(t, len(deployment.FailedWith) <= len(largestChanges()), true)
}

// A grant whose commit timed out may still take effect after the leader has planned another.
func TestOnlyOneOfTwoPlansIsGranted(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleLearner)
	pushFor(t, s)
	planned := s.View().Revision()
	must(t, s, cmd(Grant{Attempts: []Attempt{{ID: id(1), Push: 1}}, PlanRevision: planned}))
	refused(t, s, cmd(Grant{Attempts: []Attempt{{ID: id(2), Push: 1}}, PlanRevision: planned}))
}

// A hacked machine can claim a new group for each push of a stolen key. Each group gets its own failure.
func TestFailuresUnderALimitedKeyEndNoOtherStop(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleLearner)
	pushFor(t, s)
	try(t, s, 1, AttemptFailed)
	edit := LabelEdit{Machines: []string{id(2)}, Assign: labels(maxLabels, 1)}
	must(t, s, cmd(Label{LabelEdit: edit}))

	for i := range maxFailures/maxLabels + 1 {
		must(t, s, cmd(Announce{ID: id(2), Distribution: fmt.Sprint(i), Format: Format}))
		stolen := release(Bundle{Serial: int64(s.View().Revision())})
		stolen.Only, stolen.Limited, stolen.Signer = Selector{id(2)}, true, "ci"
		must(t, s, cmd(AddPush{Push: stolen}))
		try(t, s, 2, AttemptNeedsReboot)
	}

	failures := s.View().Rollout().Failures
	equal(t, len(failures), maxFailures) // control
	equal(t, failures[0].ID, id(1))
}

// A machine refuses a push that is older than one which it has begun. The leader must still know that one.
func TestBegunPushIsKept(t *testing.T) {
	s := newFleet(t, RoleLearner)
	pushFor(t, s, id(1))
	try(t, s, 1, AttemptFailed)
	pushFor(t, s)
	try(t, s, 1, AttemptNotStarted)
	for range MaxHistory {
		pushFor(t, s)
	}
	equal(t, slices.Contains(keptPushes(t, s), 1), true)
}
