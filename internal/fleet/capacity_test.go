package fleet

import (
	"fmt"
	"slices"
	"testing"
)

// repeated returns a function that applies the commands with the numbers 2 to count+1.
func repeated(count int, command func(n int) Command) func(*testing.T, *State) {
	return func(t *testing.T, s *State) {
		for n := range count {
			must(t, s, command(n+2))
		}
	}
}

// distinctPush returns a push for machine 1 that no other push replaces.
func distinctPush(n int) Push {
	push := release(Bundle{Serial: int64(n)})
	push.Only = Selector{id(1), id(n)}
	return push
}

// Lists that are slow to fill with commands are written directly.
func TestNoFullListBlocksARemovalOrARestore(t *testing.T) {
	for _, c := range []struct {
		name    string
		refuses bool
		fill    func(*testing.T, *State)
	}{
		{"machines", true, repeated(MaxMembers-2, admit)},
		{"invites", true, repeated(MaxInvites, func(n int) Command { return invite(n, 1) })},
		{"secrets", true, repeated(MaxSecrets, func(n int) Command { return setSecret(id(n), 1, "all") })},
		{"signer lists", true, repeated(maxSignerLists, func(n int) Command {
			return cmd(AppendSignerList{Signed: "signed", Keep: n - 2})
		})},
		{"pre-approvals", true, func(_ *testing.T, s *State) {
			for n := range maxPreApproved {
				s.view.data.PreApproved = append(s.view.data.PreApproved, PreApproval{ID: id(n + 2), Key: key(n + 2)})
			}
		}},
		{"pushes by limited keys", true, func(_ *testing.T, s *State) {
			r := s.view.Rollout()
			for n := range maxLimitedPushes {
				r.Pushes = append(r.Pushes, Push{Number: n + 2, Limited: true})
			}
		}},

		{"revoked keys", false, func(_ *testing.T, s *State) { s.FillRevocations(0) }},
		{"pushes", false, repeated(MaxPushes, func(n int) Command { return cmd(AddPush{Push: distinctPush(n)}) })},
		{"log", false, repeated(maxAudit, func(n int) Command { return cmd(Audit{What: "run", Detail: id(n)}) })},
		{"failures", false, func(_ *testing.T, s *State) {
			for n := range maxFailures + 1 {
				s.view.Rollout().record(Failure{Change: PushChange(n + 2), ID: id(n)})
			}
		}},
		{"skips", false, func(_ *testing.T, s *State) {
			s.view.Rollout().Skips = slices.Repeat([]Skip{{Change: PushChange(1), Stage: "env=staging"}}, maxSkips)
		}},
		{"worked", false, func(_ *testing.T, s *State) {
			label := Part{Kind: OfLabel, Name: "role", Value: "db"}
			for n := range maxWorked + 1 {
				attempt := LatestAttempt{Group: fmt.Sprint(n), Carried: []Part{label}}
				s.view.Rollout().addWorked(&Deployment{LatestAttempt: attempt})
			}
		}},
		{"label changes", false, func(_ *testing.T, s *State) {
			for n := range maxLabelChanges {
				s.view.data.LabelChanges = append(s.view.data.LabelChanges, &LabelChange{Machines: []string{id(n + 2)}})
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			// The machine is removed during an attempt, which adds a failure too.
			s := newFleet(t, RoleLearner)
			must(t, s, cmd(AddPush{Push: release(Bundle{Serial: 1})}))
			attempt := Attempt{ID: id(1), Push: 1, Carried: []Part{{PushChange(1), StopsAll}}}
			must(t, s, cmd(Grant{Attempts: []Attempt{attempt}, PlanRevision: s.View().Revision()}))

			c.fill(t, s)
			equal(t, s.View().FullestList(1).IsFull(), c.refuses)
			must(t, s, remove(1))

			// A backup holds a snapshot. A restore applies these commands to it, and starts from the result.
			restored := restore(t, s.Snapshot())
			successor := key(2 * MaxMembers)
			must(t, restored, cmd(TakeOver{OldID: id(0), NewKey: successor, SavedAt: 1}),
				cmd(Recover{ID: successor.MachineID(), RecoveryID: "recovery"}))
			started := restore(t, restored.Snapshot())
			equal(t, isRevoked(started, 0) && isRevoked(started, 1), true)
		})
	}
}

func TestSpentInvitesMakeRoomOldestFirst(t *testing.T) {
	const ofImage, pending, halfUsed, firstSpent, extra = 0, 1, 2, 3, 10
	create := func(n, uses int) Command {
		return cmd(CreateInvite{Invite: Invite{Hash: inviteHash(n), Expires: MaxInviteSeconds, Uses: uses}})
	}
	s := newFleet(t)
	must(t, s, create(ofImage, 2), useInvite(ofImage, 1, 1), admit(1), useInvite(ofImage, 2, 1), admit(2))
	must(t, s, create(pending, 1), useInvite(pending, 3, 1))
	must(t, s, create(halfUsed, 2), useInvite(halfUsed, 4, 1), admit(4))

	for n := firstSpent; n < MaxInvites+extra; n++ {
		must(t, s, create(n, 1), useInvite(n, 100+n, 1), admit(100+n))
		equal(t, s.View().FullestList(1).IsNearlyFull(), false)
	}

	invites := s.View().Invites()
	equal(t, len(invites), MaxInvites)
	for i, n := range []int{ofImage, pending, halfUsed, firstSpent + extra} {
		equal(t, invites[i].Hash, inviteHash(n))
	}
	equal(t, s.View().MayJoin(id(3), key(3), 1), true)
	refused(t, s, useInvite(firstSpent, 5, 1))
}

func isRevoked(s *State, n int) bool {
	_, revoked := s.View().Revoked(key(n))
	return revoked
}

func TestOldestOrdinaryRevocationMakesRoom(t *testing.T) {
	const voter, demoted, lostVoter, named, namedInBatch, oldest, newer, last = 1, 2, 3, 4, 5, 6, 7, 8
	s := newFleet(t, RoleLeaving, RoleVoter, RoleVoter, RoleLearner, RoleLearner, RoleLearner, RoleLearner, RoleLearner)
	must(t, s, remove(voter), cmd(SetRole{ID: id(demoted), Role: RoleLearner}))
	must(t, s, cmd(Recover{ID: id(0), RecoveryID: "recovery"}))
	must(t, s, setSecret("token", 1, id(named), id(namedInBatch)))
	learner := restore(t, s.View().SnapshotFor(id(last)))

	removals := []Command{
		cmd(s.View().Decide(RequestRemove, id(named), nil, "").Payload),
		cmd(s.View().Removal(id(demoted), id(lostVoter), id(namedInBatch))),
		remove(oldest), remove(newer),
	}
	for _, replica := range []*State{s, learner} {
		must(t, replica, removals...)
		replica.FillRevocations(0)
		must(t, replica, remove(last))
		for n := voter; n <= last; n++ {
			equal(t, isRevoked(replica, n), n != oldest)
		}
	}
}

func TestLastingRevocationsMakeRoomIfNoOtherIsLeft(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleLearner)
	s.FillRevocations(0)
	for i := range s.view.data.Revoked {
		s.view.data.Revoked[i].Lasting = true
	}

	must(t, s, cmd(s.View().Removal(id(1), id(2))))
	equal(t, isRevoked(s, 1) && isRevoked(s, 2), true)
	equal(t, len(s.view.data.Revoked), maxRevoked)
}
