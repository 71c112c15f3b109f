package fleet

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

const by = "operator"

// Machine n has the id id(n) and the key key(n). Machine 0 creates the fleet.
func id(n int) string { return fmt.Sprint("n", n) }

func private(n int) identity.PrivateKey { return identity.NewPrivateKey([32]byte{byte(n)}) }

func key(n int) identity.PublicKey {
	if n > 1 { // These machines never sign, and real keys are slow to derive.
		return sha256.Sum256([]byte(id(n)))
	}
	return private(n).Public()
}

func endpoints(fc, raft string) wire.Endpoints { return wire.Endpoints{Fleet: fc, Raft: raft} }

func admit(n int) Command { return admitWithKey(n, key(n)) }

func admitWithKey(n int, k identity.PublicKey) Command {
	return Approve(id(n), k, fmt.Sprint("pc", n), "linux/amd64", "1.0", endpoints("a:1", "a:2"), 1, by, 1, false)
}

// newFleet returns a fleet with voter 0, in which machines 1, 2 and so on have the given roles.
func newFleet(t testing.TB, roles ...Role) *State {
	s := New()
	must(t, s, Create("fleet", 1, Member{ID: id(0), Key: key(0), Format: Format}))
	for i, role := range roles {
		c := admit(i + 1)
		c.Promote = role != RoleLearner
		must(t, s, c, SetRole(c.ID, role, by, 1))
	}
	return s
}

// must applies commands that have to succeed, and returns the last result.
func must(t testing.TB, s *State, commands ...Command) (r Result) {
	t.Helper()
	for _, c := range commands {
		var err error
		if r, err = s.Apply(c.Encode()); err != nil || r.Err != "" {
			t.Fatalf("%s: %v, %+v", c.Encode(), err, r)
		}
	}
	return r
}

// refused checks that each command is refused with a hint, and changes only the revision.
func refused(t *testing.T, s *State, commands ...Command) {
	t.Helper()
	for _, c := range commands {
		want := *s
		_, _ = want.Skip(1, nil)
		r, err := s.Apply(c.Encode())
		if err != nil || r.Err == "" || r.Hint == "" || r.Changed != 0 || !slices.Equal(s.Snapshot(), want.Snapshot()) {
			t.Fatalf("%s: want a clean refusal, got %v, %+v", c.Encode(), err, r)
		}
	}
}

// failer is a *testing.T or a *rapid.T.
type failer interface {
	Helper()
	Fatalf(string, ...any)
}

func equal[T any](t failer, got, want T) {
	t.Helper()
	if !cmp.Equal(want, got) {
		t.Fatalf("-want +got:\n%s", cmp.Diff(want, got))
	}
}

func member(s *State, n int) Member {
	m, _ := s.View().Member(id(n))
	return m
}

func TestFleetIsCreatedOnce(t *testing.T) {
	m := Member{ID: id(1), Key: key(1)}
	refused(t, New(), admit(1), Create("", 1, m), Create("fleet", 1, Member{ID: "no-key"}))
	refused(t, newFleet(t), Create("other", 1, m))
}

func TestApproval(t *testing.T) {
	s := newFleet(t, RoleLearner)
	equal(t, must(t, s, admit(1)).Changed, 0)
	refused(t, s, admitWithKey(2, key(1)), admitWithKey(2, identity.PublicKey{}), admitWithKey(0, key(2)))

	roster := s.View().Roster(id(1))
	equal(t, roster.Voters, []wire.RosterVoter{{ID: id(0), Key: key(0).String()}})
	equal(t, roster.Self.Key, key(1).String())
}

func TestRemovalRevokesButLeavingDoesNot(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleLearner)
	r := must(t, s, Leave(id(1), by, 1), admit(1), Remove(id(1), by, 1))
	equal(t, r.Changed.Has(ChangedMembers|ChangedRevocations), true)
	refused(t, s, admit(1), admitWithKey(7, key(1)), preApprove("x", key(1), false, by, 1))
}

func TestNoApprovalReplacesAKey(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleVoter)
	auto := admitWithKey(1, key(8))
	auto.Auto = true
	refused(t, s, auto, admitWithKey(1, key(8)), admitWithKey(2, key(8)))
	must(t, s, Remove(id(1), by, 1), admitWithKey(1, key(8)))
}

func TestVotersAreDemotedBeforeRemoval(t *testing.T) {
	s := newFleet(t, RoleVoter, RoleVoterPending)
	refused(t, s, Remove(id(1), by, 1), Leave(id(2), by, 1), SetRole(id(1), "king", by, 1))
	must(t, s, SetRole(id(1), RoleLeaving, by, 1))
	refused(t, s, SetRole(id(1), RoleVoter, by, 1), SetRole(id(0), RoleLearner, by, 1))
	must(t, s, Remove(id(1), by, 1))
}

func TestDecide(t *testing.T) {
	const learner, pending, voter, leaving, preApproved, unknown = 1, 2, 3, 4, 5, 6
	s := newFleet(t, RoleLearner, RoleVoterPending, RoleVoter, RoleLeaving)
	must(t, s, preApprove(id(preApproved), key(preApproved), false, by, 1), admit(7), Remove(id(7), by, 1))
	requests := []MembershipRequest{RequestMakeLearner, RequestMakeVoter, RequestRemove, RequestLeave}
	for _, c := range []struct {
		s       *State
		machine int
		key     *identity.PublicKey
		want    string // for each request: the new role or the command, "-" for no change, or "refused"
	}{
		{s, learner, nil, "- voter-pending forget leave"},
		{s, learner, new(key(learner)), "- voter-pending"},
		{s, learner, new(key(9)), "refused refused"},
		{s, learner, new(key(7)), "refused refused"},
		{s, pending, nil, "learner move-endpoint leaving leaving"},
		{s, voter, nil, "learner move-endpoint leaving leaving"},
		{s, voter, new(key(9)), "refused refused"},
		{s, leaving, nil, "refused refused - -"},
		{s, preApproved, nil, "- refused withdraw-pre-approval refused"},
		{s, unknown, nil, "refused refused refused refused"},
		{s, unknown, new(key(9)), "pre-approve pre-approve"},
		{s, unknown, new(key(learner)), "refused refused"},
		{newFleet(t), 0, nil, "refused move-endpoint refused refused"},
		{newFleet(t), 0, new(key(9)), "refused refused"},
	} {
		for i, want := range strings.Fields(c.want) {
			d := c.s.View().Decide(requests[i], id(c.machine), c.key, "b:3", by, 1)
			got := string(d.Command.Kind)
			switch {
			case d.Refused():
				got = "refused"
			case !d.Commit:
				got = "-"
			case d.Command.Kind == KindSetRole:
				got = string(d.Command.Role)
			}
			if got != want {
				t.Errorf("machine %d, request %d: got %s (%s), want %s", c.machine, i, got, d.Text, want)
			}
		}
	}
	must(t, s, s.View().Decide(RequestMakeVoter, id(learner), nil, "b:3", by, 1).Command)
	equal(t, member(s, learner).Endpoints, endpoints("b:1", "b:3"))
}

func TestLeavingDoesNotEscapeRevocation(t *testing.T) {
	s := newFleet(t, RoleVoter)
	for i, request := range []MembershipRequest{RequestLeave, RequestRemove, RequestLeave} {
		if d := s.View().Decide(request, id(1), nil, "", by, 1); d.Commit {
			must(t, s, d.Command)
		}
		equal(t, member(s, 1).Voluntary, i == 0)
	}
}

func TestWhatEstablishesAFleet(t *testing.T) {
	for _, c := range []Command{
		admit(1), preApprove(id(1), key(1), false, by, 1), Set(SettingPerSource, "9", by, 1),
		invite(1, 1), AddPush(release(Bundle{Serial: 1}), by, 1),
	} {
		s := newFleet(t)
		must(t, s, Announce(id(0), wire.Announce{}), Audit("retry", "", "", by, 1))
		equal(t, s.View().Established(), false)
		must(t, s, c)
		equal(t, s.View().Established(), true)
	}
}

func TestPreApprovalIsForOneJoin(t *testing.T) {
	s := newFleet(t)
	must(t, s, preApprove(id(1), key(1), false, by, 1), preApprove(id(1), key(2), false, by, 1))
	equal(t, s.View().MayJoin(id(1), key(2), 1), true)
	equal(t, s.View().MayJoin(id(1), key(3), 1), false)
	must(t, s, admit(1))
	equal(t, s.View().PreApprovedKey(key(1)), false)
	equal(t, s.View().MayJoin(id(1), key(2), 1), false)
	refused(t, s, preApprove(id(1), key(3), false, by, 1))
}

// invite creates invite n, which allows two machines for ten seconds.
func invite(n int, at int64) Command {
	return CreateInvite(Invite{Hash: InviteHash([]byte(id(n))), Expires: at + 10, Uses: 2}, by, at)
}

func useInvite(n, machine int, at int64) Command {
	return UseInvite(invite(n, 0).Invite.Hash, id(machine), key(machine), by, at)
}

func TestInviteWarning(t *testing.T) {
	const day = 24 * 60 * 60
	for name, c := range map[string]struct {
		lasts, age int64 // in days
		uses, used int
		voter      int
		warns      bool
	}{
		"enough is left":    {lasts: 90, age: 82, uses: 20, used: 17},
		"a week is left":    {lasts: 90, age: 83, uses: 20, used: 1, warns: true},
		"a tenth is left":   {lasts: 90, uses: 20, used: 18, warns: true},
		"expired":           {lasts: 90, age: 400, uses: 20, used: 1, warns: true},
		"used up":           {lasts: 90, uses: 2, used: 2, warns: true},
		"its voter is gone": {lasts: 90, uses: 20, used: 1, voter: 99, warns: true},
		"never used":        {lasts: 90, age: 89, uses: 20},
		"short-lived":       {lasts: 7, age: 6, uses: 20, used: 20},
		"for one machine":   {lasts: 90, uses: 1, used: 1},
	} {
		t.Run(name, func(t *testing.T) {
			const created = 1000 * day
			s := newFleet(t)
			create := invite(0, created)
			create.Invite.Expires = created + c.lasts*day
			create.Invite.Uses = c.uses
			create.Invite.Voters = []identity.PublicKey{key(c.voter)}
			must(t, s, create)
			for machine := range c.used {
				must(t, s, useInvite(0, machine+1, created))
			}

			v := s.View()
			equal(t, v.InviteWarning(v.Invites()[0], created+c.age*day) != "", c.warns)
		})
	}
}

func TestInvites(t *testing.T) {
	s := newFleet(t)
	must(t, s, invite(0, 1), invite(1, 1), useInvite(0, 1, 1), useInvite(0, 1, 1), useInvite(0, 2, 1))
	refused(t, s, useInvite(0, 3, 1), useInvite(1, 3, 11), useInvite(9, 3, 1))
	equal(t, s.View().MayJoin(id(1), key(1), 10), true)
	equal(t, s.View().MayJoin(id(1), key(1), 11), false)

	must(t, s, useInvite(1, 3, 1), RevokeInvite(invite(1, 1).Invite.ID(), by, 1))
	equal(t, s.View().PreApprovedKey(key(3)), false)
	refused(t, s, useInvite(1, 4, 1))

	for n := 2; n <= MaxInvites; n++ {
		must(t, s, invite(n, 1))
	}
	refused(t, s, invite(-1, 1))
	must(t, s, invite(-1, 11))
}

// A learner may get the command that approves a machine, but never hears that the machine has arrived.
func TestRecoveryFromALearnerAwaitsNobody(t *testing.T) {
	learner := newFleet(t, RoleLearner, RoleLearner)
	equal(t, member(learner, 2).Awaited, true)
	must(t, learner, Recover(id(1), "r", by, 1))
	equal(t, member(learner, 1).Awaited, false)
	equal(t, member(learner, 2).Awaited, false)
}

func TestRecover(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleVoter, RoleLeaving)
	must(t, s, invite(1, 1), useInvite(1, 5, 1), dissolve("fleet", "other", key(9), 0, 0), Recover(id(1), "r", by, 1))
	equal(t, s.View().Epoch(), 1)
	equal(t, s.View().Voters(), []Member{member(s, 1)})
	equal(t, s.View().CountRole(RoleLearner), 3)
	equal(t, s.View().Merging(), nil)
	refused(t, s, useInvite(1, 5, 1), Recover("unknown", "r", by, 1))
}

func dissolve(from, into string, leaderKey identity.PublicKey, claimedSigner, signer int) Command {
	order := SignMerge(from, into, "leader", leaderKey, "h:1", id(claimedSigner), private(signer))
	return MergeInto(order.Append(nil), by, 1)
}

func TestDissolveNeedsAVotersSignature(t *testing.T) {
	s := newFleet(t, RoleLearner)
	refused(t, s, MergeInto(nil, by, 1),
		dissolve("third", "other", key(9), 0, 0),
		dissolve("fleet", "fleet", key(9), 0, 0),
		dissolve("fleet", "other", identity.PublicKey{}, 0, 0),
		dissolve("fleet", "other", key(9), 1, 1),
		dissolve("fleet", "other", key(9), 0, 1))
	must(t, s, dissolve("fleet", "other", key(9), 0, 0))
	refused(t, s, admit(2), preApprove(id(2), key(2), false, by, 1), invite(1, 1))
	equal(t, restore(t, s.View().SnapshotFor(id(1))).View().Merging().Survivor, "other")
}

func TestAnnouncedEndpoints(t *testing.T) {
	for _, c := range []struct {
		role                 Role
		old, announced, want wire.Endpoints
	}{
		{RoleLearner, endpoints("a:1", "a:2"), endpoints("b:1", "x:2"), endpoints("b:1", "x:2")},
		{RoleLearner, endpoints("a:1", "a:2"), endpoints("", ""), endpoints("a:1", "")},
		{RoleVoter, endpoints("a:1", "a:2"), endpoints("[::2]:1", "[::2]:2"), endpoints("[::2]:1", "[::2]:2")},
		{RoleVoter, endpoints("a:1", "a:2"), endpoints("b:1", "x:2"), endpoints("a:1", "a:2")},
		{RoleVoter, endpoints("a:1", "a:2"), endpoints("", ""), endpoints("a:1", "a:2")},
		{RoleVoter, endpoints("a:1", "x:2"), endpoints("b:1", "b:2"), endpoints("a:1", "x:2")},
	} {
		s := newFleet(t, c.role)
		announce := Announce(id(1), wire.Announce{Endpoints: c.announced})
		must(t, s, Command{Kind: KindMoveEndpoint, ID: id(1), Endpoints: c.old}, announce)
		equal(t, member(s, 1).Endpoints, c.want)
		equal(t, must(t, s, announce).Changed, 0)
	}
}

func TestInvalidDescriptionsAreRefused(t *testing.T) {
	s, long := newFleet(t), strings.Repeat("ü", 200)
	for _, a := range []wire.Announce{
		{Name: long}, {Name: "a\x1b[2J"}, {Platform: long}, {Version: long}, {Format: -1},
		{Endpoints: endpoints("nowhere", "")}, {Endpoints: endpoints("", text(MaxEndpoint)+":1")},
	} {
		refused(t, s, Announce(id(0), a))
	}
	for _, invalid := range []map[string]string{labels(maxLabels+1, 1), labels(2, 300), {"a b": "1"}, {"a": "\n"}} {
		refused(t, s, label(invalid, id(0)))
	}
	for _, p := range []Provision{
		{LastError: long + long}, {Outcomes: []ProvisionResult{{Error: "\x1b"}}},
		{Outcomes: make([]ProvisionResult, MaxOutcomes+1)},
	} {
		refused(t, s, Command{Kind: KindProvision, ID: id(0), Provision: &p})
		must(t, s, ProvisionUpdate(id(0), p))
	}
}

func TestNameOfIsSafeToPaste(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleLearner)
	equal(t, s.View().NameOf(id(1)), "pc1")
	for _, name := range []string{"", "pc2", id(2), "--all", "all", "failed", "$(reboot)"} {
		must(t, s, Announce(id(1), wire.Announce{Name: name}))
		equal(t, s.View().NameOf(id(1)), id(1))
	}
}

func TestSettings(t *testing.T) {
	s := newFleet(t)
	refused(t, s, Set("colour", "", by, 1), Set(SettingProvisionPaused, "1", by, 1),
		Set(SettingPerSource, "0", by, 1), Set(SettingPerSource, "65", by, 1))
	for value, want := range map[string]int{"007": 7, "64": 64, "04": 4, "": 4} {
		must(t, s, Set(SettingPerSource, "9", by, 1), Set(SettingPerSource, value, by, 1))
		equal(t, s.View().Number(SettingPerSource), want)
		equal(t, s.View().SettingSet(SettingPerSource), want != 4)
	}
}

func TestAuditKeepsTheNewest(t *testing.T) {
	s := newFleet(t)
	for i := range 2 * maxAudit {
		must(t, s, Audit("retry", "", "", by, int64(i)))
	}
	log := restore(t, s.Snapshot()).View().Audit()
	equal(t, len(log), maxAudit)
	for i, entry := range log {
		equal(t, entry.At, int64(maxAudit+i))
	}
}

func TestUnreadableCommandsChangeNothing(t *testing.T) {
	s := newFleet(t)
	before := s.View()
	for want, commands := range map[error][]string{
		ErrFormatNewer: {`{"v":9,"kind":"empty"}`, `{"kind":{},"key":"new layout","v":9}`},
		ErrMalformed: {
			``, `[]`, `{"kind":"empty"}`, `{"v":1,"kind":"new"}`, `{"v":1,"kind":"empty","new":1}`,
			`{"v":1,"kind":"empty"}x`, `{"v":1,"kind":"empty","why":"` + text(MaxCommand) + `"}`,
		},
	} {
		for _, c := range commands {
			if _, err := s.Apply([]byte(c)); !errors.Is(err, want) || s.View() != before {
				t.Errorf("%.50s: got %v, want %v", c, err, want)
			}
		}
	}
}

func TestOlderMemberHoldsTheFormatBack(t *testing.T) {
	s := newFleet(t, RoleLearner)
	equal(t, s.View().OutdatedMember(), "")
	must(t, s, Announce(id(0), wire.Announce{Format: 9}))
	equal(t, s.View().OutdatedMember(), id(1))
}

// preApprove approves a machine before it asks to join. If promote is set, it then becomes a voter.
func preApprove(id string, key identity.PublicKey, promote bool, by string, at int64) Command {
	return Command{Kind: KindPreApprove, ID: id, Key: key, Promote: promote, By: by, At: at}
}
