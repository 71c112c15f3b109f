package fleet

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"pace-node/internal/format/wire"
)

// commandsFor returns commands about machine n. Texts that learner 1 must never see contain "secret".
func commandsFor(n, variant int, attempt uint64) []Command {
	bundle, k := Bundle{Serial: int64(1 + variant%2), Digest: "secret"}, key(variant)
	provision := Provision{LastError: "secret", Attempts: variant}
	if n == 1 {
		provision.LastError = "its own"
	}
	limited := release(Bundle{Serial: int64(2 + variant), Digest: "secret"})
	limited.Only = Selector{id(n)}
	carried := []Part{{PushChange(1), StopsAll}, {Change{Kind: OfLabel, Name: "00", Value: "secret"}, StopsNobody}}
	return []Command{
		admit(n), admitWithKey(n, k), Remove(id(n), by, 1), Leave(id(n), by, 1),
		{Kind: KindRemove, Machines: []string{id(n), id(variant)}, Lasting: []string{id(n)}},
		SetRole(id(n), Roles[variant%len(Roles)], by, 1), Recover(id(n), "r", by, 1),
		TakeSecret("secret0", []string{id(n), id(variant)}),
		Supersede("secret1"), SetLostRemovals(id(n), []string{"secret", text(200 * variant)}),
		Announce(id(n), wire.Announce{Name: text(50 * variant), Format: variant}),
		Announce(id(n), wire.Announce{Details: []byte(encodeText(2000, text(50*variant)))}),
		{Kind: KindMoveEndpoint, ID: id(n), Endpoints: endpoints(fmt.Sprint("h:", variant), "")},
		Set(SettingPerSource, fmt.Sprint(variant), by, 1), ProvisionUpdate(id(n), provision),
		preApprove(id(n), k, true, "secret", 1), {Kind: KindUnapprove, ID: id(n)}, Audit("secret", "", "", by, 1),
		invite(0, 1), useInvite(0, n, 1), RevokeInvite(invite(0, 1).Invite.ID(), by, 1),
		AddPush(release(bundle), by, 1), AddPush(limited, by, 1),
		Grant([]Attempt{{ID: id(n), Push: 1, Carried: carried}, {ID: id(variant), Push: 1}}, attempt),
		Reported([]Report{{ID: id(n), Attempt: attempt, State: AttemptState(variant)}}, 1),
		Announce(id(n), wire.Announce{Distribution: text(50 * variant)}),
		Reported([]Report{
			{ID: id(n), Attempt: attempt, State: AttemptFailed, Error: text(variant % 2), Unable: "secret"},
		}, 1),
		Resume(PushChange(1), by, 1), SetHold(id(n), Hold{On: variant == 0}, by, 1),
		ReportHold(id(n), Hold{On: variant == 0}, 1),
		urgently(Reapply(id(n), Change{Kind: OfUpgrade, Value: "secret"})),
		Label(LabelEdit{Machines: []string{id(n), id(variant)}, Assign: labels(3*variant, 1), Remove: []string{"00"}},
			&LabelChange{Signed: "secret", Writes: []string{"00"}}, []string{id(n)}, by, 1),
		setSecret(fmt.Sprint("secret", variant%2), int64(variant), id(n), "01=x"), RemoveSecret("secret0", by, 1),
		dissolve("fleet", "other", k, n, 0),
	}
}

// applyEverywhere applies a command to the leader, a restarted voter and learner 1, and checks that they agree.
func applyEverywhere(t failer, leader, learner *State, command []byte) {
	check := func(ok bool, problem string) {
		if !ok {
			t.Fatalf("%s after %s", problem, command)
		}
	}
	before, snapshot := leader.View(), leader.Snapshot()
	restarted := restore(t, snapshot)
	result, err := leader.Apply(command)
	if err != nil {
		return
	}
	again, _ := restarted.Apply(command)
	v := leader.View()
	check(result == again && bytes.Equal(restarted.Snapshot(), v.Snapshot()), "voters differ")
	check(bytes.Equal(before.Snapshot(), snapshot), "an old view changed")
	check(restore(t, v.Snapshot()).View().Digest() == v.Digest(), "a snapshot changed the digest")
	check(!result.Changed.Has(ChangedMembers) || v.Digest() != before.Digest(), "the digest did not change")
	check(len(v.Voters()) > 0, "no voter is left")
	for m := range v.Members() {
		_, revoked := v.Revoked(m.Key)
		byKey, _ := v.ByKey(m.Key)
		check(!revoked && encodeMember(byKey) == encodeMember(m), "a member's key is revoked or stale")
	}

	sent, subject := ForLearners(command)
	if subject == id(1) {
		sent = command
	}
	learner.Apply(sent)
	check(learner.View().Revision() == v.Revision() && learner.View().Digest() == v.Digest(), "the learner differs")
	check(fmt.Sprint(member(learner, 1).Provision) == fmt.Sprint(member(leader, 1).Provision), "its record differs")
}

func TestReplicasAgree(t *testing.T) {
	start := newFleet(t, RoleLearner, RoleLearner, RoleVoter)
	rapid.Check(t, func(t *rapid.T) {
		leader, learner := new(*start), restore(t, start.View().SnapshotFor(id(1)))
		for range 50 {
			n, variant := rapid.IntRange(0, 5).Draw(t, "machine"), rapid.IntRange(0, 7).Draw(t, "variant")
			c := rapid.SampledFrom(commandsFor(n, variant, member(leader, n).Deployment.Attempt)).Draw(t, "command")
			if c.Kind == KindGrant {
				c.After = leader.View().Revision()
			}
			applyEverywhere(t, leader, learner, c.Encode())

			sent, _ := ForLearners(c.Encode())
			visible := append(leader.View().SnapshotFor(id(1)), sent...)
			if bytes.Contains(visible, []byte("secret")) || bytes.Contains(visible, []byte(invite(0, 1).Invite.Hash)) {
				t.Fatalf("the learner sees %q", visible)
			}
		}
	})
}

func FuzzApply(f *testing.F) {
	for _, c := range commandsFor(1, 2, 0) {
		f.Add(c.Encode())
	}
	start := newFleet(f, RoleLearner)
	must(f, start, invite(0, 1), AddPush(release(Bundle{Serial: 1, Digest: "secret"}), by, 1))
	f.Fuzz(func(t *testing.T, command []byte) {
		applyEverywhere(t, new(*start), restore(t, start.View().SnapshotFor(id(1))), command)
	})
}

func largeFleet(t testing.TB, size int) *State {
	s := newFleet(t)
	for n := 1; n < size; n++ {
		must(t, s, admit(n))
	}
	return s
}

func TestFullFleet(t *testing.T) {
	s := largeFleet(t, MaxMembers)
	refused(t, s, admit(MaxMembers))
	full := s.View()

	removed := 0
	isRemoved := func(n int) bool { return n%1000 == 7 || n/500 == 5 }
	for n := range MaxMembers {
		if isRemoved(n) {
			must(t, s, Leave(id(n), by, 1))
			removed++
		}
	}
	equal(t, len(slices.Collect(full.Members())), MaxMembers)

	for _, v := range []*View{s.View(), restore(t, s.Snapshot()).View()} {
		equal(t, v.Len(), MaxMembers-removed)
		for n := 1; n < MaxMembers; n++ {
			_, byKey := v.ByKey(key(n))
			byName := len(slices.Collect(v.Named(admit(n).Name))) == 1
			if want := !isRemoved(n); byKey != want || byName != want || v.IsMember(id(n), key(n)) != want {
				t.Fatalf("the indexes are wrong about machine %d", n)
			}
		}
	}
}

func BenchmarkApply(b *testing.B) {
	for _, size := range []int{1000, 10000} {
		s := largeFleet(b, size)
		for _, c := range []Command{admit(size), ProvisionUpdate(id(1), Provision{Attempts: 1})} {
			b.Run(fmt.Sprint(c.Kind, "/", size), func(b *testing.B) {
				encoded := c.Encode()
				for b.Loop() {
					new(*s).Apply(encoded)
				}
			})
		}
	}
}

func BenchmarkRestore(b *testing.B) {
	snapshot := largeFleet(b, 1000).View().SnapshotFor(id(1))
	for b.Loop() {
		restore(b, snapshot)
	}
}

func release(b Bundle) Push {
	return Push{Bundle: b, Policy: Policy{MaxFailures: 3}, Archive: fmt.Sprint(b.Serial), Unix: true}
}

func urgently(c Command) Command {
	c.Now = true
	return c
}
