//go:build formatnext

package fleet

import (
	"errors"
	"testing"
)

func TestNextFormatWaitsForEveryMember(t *testing.T) {
	s, next := newFleet(t, RoleLearner), cmd(Set{Name: "format.next", Value: "true"})
	snapshotFormat := func() byte { return s.Snapshot()[len(snapshotMagic)+3] }
	_, err := next.EncodeFor(s.View().WriteFormat())
	equal(t, errors.Is(err, ErrFormatHeldBack), true)
	equal(t, s.View().OutdatedMember(), id(1))

	must(t, s, cmd(Announce{ID: id(1), Format: Format}))
	_, err = next.EncodeFor(s.View().WriteFormat())
	equal(t, err, nil)
	equal(t, snapshotFormat(), 1)

	must(t, s, next)
	equal(t, snapshotFormat(), Format)
	refused(t, restore(t, s.Snapshot()), admit(2))
}

// The new field needs no new format, so it can be used while other machines run the earlier version.
func TestNextFormatReadsItsNewField(t *testing.T) {
	s := newFleet(t, RoleLearner)
	must(t, s, cmd(Announce{ID: id(0), Format: Format, Details: OwnDetails().Encode()}))
	equal(t, s.View().FormatInUse(), 1)
	equal(t, member(restore(t, s.Snapshot()), 0).Details, Details{TestDetails: ownTestDetails})
}

func TestNextFormatChangesARuleOnlyOnceEveryMemberCanFollow(t *testing.T) {
	changedRules["audit"] = Format
	defer delete(changedRules, "audit")
	s := newFleet(t, RoleLearner)
	formatAfter := func(payload Payload) int {
		encoded, err := cmd(payload).EncodeFor(s.View().WriteFormat())
		equal(t, err, nil)
		_, err = s.Apply(encoded)
		equal(t, err, nil)
		return s.View().FormatInUse()
	}

	equal(t, formatAfter(Audit{What: "run"}), leastFormat)
	must(t, s, cmd(Announce{ID: id(1), Format: Format}))
	equal(t, formatAfter(SetHold{ID: id(1)}), leastFormat) // The upgrade can still be rolled back.
	equal(t, formatAfter(Audit{What: "run"}), Format)
}
