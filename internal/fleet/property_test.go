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
	answer := Answer{Number: uint64(variant), Voter: id(0), Name: provision.LastError, Changed: variant < 4}
	limited := release(Bundle{Serial: int64(2 + variant), Digest: "secret"})
	limited.Only = Selector{id(n)}
	carried := []Part{{PushChange(1), StopsAll}, {Change{Kind: OfLabel, Name: "00", Value: "secret"}, StopsNobody}}
	both := []string{id(n), id(variant)}
	signedLabels := &LabelChange{Signed: "secret", Writes: []string{"00"}}

	pool := labels(1, 1)
	pooled := NewMember{ID: PoolID("fleet", pool, "pc"), Key: key(100), Name: "pc", Labels: pool, Format: Format}

	commands := []Command{
		admit(n), admitWithKey(n, k), invite(0, 1), useInvite(0, n, 1), dissolve("fleet", "other", k, n, 0),
		setSecret(fmt.Sprint("secret", variant%2), int64(variant), id(n), "01=x"),
		NewCommand(PreApprove{ID: id(n), Key: k, Promote: true}, "secret", 1),
	}
	for _, payload := range []Payload{
		Approve{Member: NewMember{ID: id(n), Key: key(n), Labels: labels(1, 1)}, LabelChange: signedLabels},
		Remove{Machines: []string{id(n)}},
		Remove{Machines: both, NamedBySecrets: []string{id(n)}},
		Leave{ID: id(n)},
		Approve{Member: pooled, Pool: pool},
		Rekey{
			ID: pooled.ID, OldKey: key(100 + n), Key: key(101 + variant), Format: Format, Pool: pool, Source: "secret",
		},
		AddRival{ID: pooled.ID, Key: key(100 + variant)},
		SetRole{ID: id(n), Role: Roles[variant%len(Roles)]},
		Announce{ID: id(n), Name: text(50 * variant), Format: variant},
		Announce{ID: id(n), Details: []byte(encodeText(2000, text(50*variant)))},
		AnnounceOf(id(n), wire.Announce{Distribution: text(50 * variant)}),
		MoveEndpoint{ID: id(n), Endpoints: endpoints(fmt.Sprint("h:", variant), "")},
		Label{
			Machines: both, Assign: labels(3*variant, 1), Remove: []string{"00"},
			LabelChange: signedLabels,
			ResendTo:    []string{id(n)},
		},
		WithdrawPreApproval{ID: id(n)},
		RevokeInvite{InviteID: inviteHash(0)[:8]},

		Set{Name: SettingPerSource, Value: fmt.Sprint(variant)},
		AppendSignerList{Signed: id(n), Keep: variant - 1, Replace: n == 0},
		SetProvision{ID: id(n), Provision: provision},
		SetHelper{
			Helper:  Helper{Voter: id(n), Version: text(variant)},
			Outline: "secret", Chosen: variant == 1, Accept: variant == 2,
		},
		SetProvision{ID: id(n), Provision: Provision{ConfigDigest: "a", Answer: answer}},
		MissApply{ID: id(n)},
		SetRows{
			Part: LastRows, First: variant < 4, AddNames: []string{"secret"}, DropNames: []string{"pc1"},
			Rows: map[string]Row{id(n): NewRow("secret", labels(1, 1), map[string]string{"secret": "secret"})},
		},
		SetRows{
			Part: MoreRows, AddNames: []string{"pc1"}, Rows: map[string]Row{id(n): {Name: text(100 * variant)}},
			Labels: []Label{{Machines: both, Assign: labels(3*variant, 1), LabelChange: signedLabels}},
		},
		Audit{What: "secret"},
		AuditMany{What: "secret", Machines: both},

		Recover{ID: id(n), RecoveryID: "r"},
		TakeOver{OldID: id(n), NewKey: key(10 + variant)},
		TakeSecret{Name: "secret0", Machines: both},
		SupersedeSecret{Name: "secret1"},
		SetLostRemovals{ID: id(n), Fingerprints: []string{"secret", text(200 * variant)}},

		AddPush{Push: release(bundle)},
		AddPush{Push: limited},
		Grant{Attempts: []Attempt{{ID: id(n), Push: 1, Carried: carried}, {ID: id(variant), Push: 1}}},
		RecordReports{Reports: []Report{{ID: id(n), Attempt: attempt, State: AttemptState(variant)}}},
		RecordReports{Reports: []Report{
			{ID: id(n), Attempt: attempt, State: AttemptFailed, Error: text(variant % 2), Unable: "secret"},
		}},
		Resume{Change: PushChange(1)},
		AddSkip{Skip: Skip{Change: PushChange(1), Stage: "env=secret"}},
		SetHold{ID: id(n), Hold: Hold{On: variant == 0}},
		SetLocalHold{ID: id(n), Hold: Hold{On: variant == 0}},
		Reapply{ID: id(n), Change: Change{Kind: OfApply, Name: "secret"}, SkipReady: true},
		SetUpgrade{ID: id(n), Version: "secret"},
		AddFormer{Former: Former{ID: id(n), Name: "secret", Successor: id(variant)}},
		RemoveSecret{Name: "secret0"},
	} {
		commands = append(commands, cmd(payload))
	}
	return commands
}

// Without an example, "make freeze" could not record a kind, and the tests of this file would miss it.
func TestEveryKindHasAnExample(t *testing.T) {
	examples := append(commandsFor(1, 1, 0), cmd(Create{}), cmd(empty{}))
	for _, k := range kinds {
		if !slices.ContainsFunc(examples, func(c Command) bool { return c.Kind() == k.name }) {
			t.Errorf("commandsFor has no command of the kind %q", k.name)
		}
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
			if grant, ok := c.Payload.(Grant); ok {
				grant.PlanRevision = leader.View().Revision()
				c.Payload = grant
			}
			applyEverywhere(t, leader, learner, c.Encode())

			sent, _ := ForLearners(c.Encode())
			visible := append(leader.View().SnapshotFor(id(1)), sent...)
			visible = bytes.ReplaceAll(visible, []byte(`"named_by_secrets"`), nil) // only the name of a field
			if bytes.Contains(visible, []byte("secret")) || bytes.Contains(visible, []byte(inviteHash(0))) {
				t.Fatalf("the learner sees %q", visible)
			}
		}
	})
}

func FuzzApply(f *testing.F) {
	for _, c := range commandsFor(1, 2, 0) {
		f.Add(c.Encode())
	}
	for _, k := range kinds { // A hostile leader may leave out every field.
		f.Add(cmd(k.payload).Encode())
	}
	// The voters refuse this name, so the learner must not get a shortened one.
	longName := Approve{Member: NewMember{ID: id(2), Key: key(2), Name: text(MaxName + 1)}}
	f.Add(Command{V: 1, Payload: longName}.encodeUnchanged())

	// If these two were accepted, no snapshot could be read any more.
	f.Add(fmt.Appendf(nil, `{"kind":"create-invite","v":1,"payload":{"invite":{"hash":%q,%s}}}`,
		inviteHash(1), `"expires":9,"uses":1,"voters":[null]`))
	lost := &LostAttempt{Push: -1, Carried: []Change{PushChange(1)}}
	f.Add(cmd(RecordReports{Reports: []Report{{ID: id(1), State: AttemptFailed, Lost: lost}}}).Encode())

	start := newFleet(f, RoleLearner)
	must(f, start, cmd(Recover{ID: id(0), RecoveryID: "r"}), cmd(Set{Name: SettingRolloutPaused}))
	must(f, start, invite(0, 1), cmd(AddPush{Push: release(Bundle{Serial: 1, Digest: "secret"})}))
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
			must(t, s, cmd(Leave{ID: id(n)}))
			removed++
		}
	}
	equal(t, len(slices.Collect(full.Members())), MaxMembers)

	for _, v := range []*View{s.View(), restore(t, s.Snapshot()).View()} {
		equal(t, v.Len(), MaxMembers-removed)
		for n := 1; n < MaxMembers; n++ {
			_, byKey := v.ByKey(key(n))
			byName := len(slices.Collect(v.Named(fmt.Sprint("pc", n)))) == 1
			if want := !isRemoved(n); byKey != want || byName != want || v.IsMember(id(n), key(n)) != want {
				t.Fatalf("the indexes are wrong about machine %d", n)
			}
		}
	}
}

func BenchmarkApply(b *testing.B) {
	for _, size := range []int{1000, 10000} {
		s := largeFleet(b, size)
		for _, c := range []Command{admit(size), cmd(SetProvision{ID: id(1), Provision: Provision{Attempts: 1}})} {
			b.Run(fmt.Sprint(c.Kind(), "/", size), func(b *testing.B) {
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
	return Push{Bundle: b, MaxFailures: 3, Archive: fmt.Sprint(b.Serial), Unix: true}
}
