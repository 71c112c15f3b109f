package fleet

import (
	"bytes"
	"testing"
)

// A field may be added anywhere, because a branch may have reserved a lower number.
func TestAddedFieldIsReadAndKept(t *testing.T) {
	var first, added, last string
	today := []field{{1, &first}, {3, &last}}
	next := []field{{1, &first}, {2, &added}, {3, &last}}
	rewrite := func(data []byte, fields []field, edit func()) []byte {
		first, added, last = "", "", ""
		unknown, err := decodeFields(string(data), fields)
		equal(t, err, nil)
		edit()
		return appendFields(nil, fields, unknown)
	}

	data := rewrite(nil, today, func() { first, last = "a", "c" })
	data = rewrite(data, next, func() { added = "b" })
	data = rewrite(data, today, func() { last = "changed" })
	equal(t, rewrite(data, next, func() {}), data)
	equal(t, []string{first, added, last}, []string{"a", "b", "changed"})
}

func TestChangesKeepUnknownFields(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleLearner)
	m := member(s, 2)
	m.Unknown = UnknownFields{Shared: encodeText(2000, "for all"), Private: encodeText(2000, "for voters")}
	s.view.members.put(newRecord(m))
	must(t, s, cmd(AddPush{Push: release(Bundle{Serial: 1, Digest: "secret"})}))

	for _, c := range commandsFor(2, 2, 0) {
		leader, learner := restore(t, s.Snapshot()), restore(t, s.View().SnapshotFor(id(1)))
		applyEverywhere(t, leader, learner, c.Encode())
		if after, stays := leader.View().Member(id(2)); stays {
			equal(t, after.Unknown, m.Unknown)
			equal(t, member(learner, 2).Unknown, UnknownFields{Shared: m.Unknown.Shared})
		}
		equal(t, bytes.Contains(leader.View().SnapshotFor(id(2)), []byte("for voters")), false)
	}
}

func TestUnknownDetailsReachLearners(t *testing.T) {
	s := newFleet(t, RoleLearner, RoleLearner)
	before := s.View()
	learner := restore(t, before.SnapshotFor(id(1)))
	details := []byte(laterField(maxDetailsBytes))
	announce := cmd(Announce{ID: id(2), Details: details})
	must(t, s, announce)

	_, record := s.View().LearnerRecord(before, announce.Encode())
	_, err := learner.Skip(1, record)
	equal(t, err, nil)
	equal(t, member(learner, 2).Details.Encode(), details)
	equal(t, learner.View().Digest(), s.View().Digest())
}

// A hostile machine must not store a detail that a later version knows and cannot read.
func TestInvalidDetailsAreRefused(t *testing.T) {
	for _, details := range []string{
		laterField(maxDetailsBytes + 1), encodeText(1, "\x1b"), "\x08\x01", "\x0a\x05cut",
		encodeText(2, "b") + encodeText(1, "a"),
	} {
		refused(t, newFleet(t, RoleLearner), cmd(Announce{ID: id(1), Details: []byte(details)}))
	}
}

func TestDifferentDamageGivesDifferentErrors(t *testing.T) {
	seen := map[string]string{}
	for damage, shared := range map[string]string{
		"a truncated id":     "\x0a\x05a",
		"an empty id":        "\x0a\x00",
		"two ids":            "\x0a\x01a\x0a\x01b",
		"a number as the id": "\x08\x01",
		"a short key":        "\x12\x01k",
		"no role":            "\x0a\x01a",
	} {
		const noPrivateFields = "\x00"
		err := new(View).decodeMembers(append([]byte{byte(len(shared))}, shared+noPrivateFields...))
		if err == nil {
			t.Fatalf("a member with %s is accepted", damage)
		}
		if other, isSeen := seen[err.Error()]; isSeen {
			t.Errorf("%s and %s both give: %v", damage, other, err)
		}
		seen[err.Error()] = damage
	}
}
