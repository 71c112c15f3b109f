package fleet

import (
	"fmt"
	"testing"
)

func TestInvitesAreBoundedAndEndWithARecovery(t *testing.T) {
	s := founded(t)
	accepted := func(c Command) bool {
		res, err := s.Apply(c.Encode())
		return err == nil && res.Err == ""
	}
	create := func(n int, at int64) bool {
		return accepted(CreateInvite(Invite{Hash: InviteHash(fmt.Append(nil, n)), Expires: at + 10, Uses: 2}, by, at))
	}
	for n := range MaxInvites + 1 {
		if got := create(n, 1); got != (n < MaxInvites) {
			t.Fatalf("invite %d: accepted = %v", n, got)
		}
	}
	if restored, err := Restore(s.Snapshot()); err != nil || len(restored.View().Invites()) != MaxInvites {
		t.Fatalf("a snapshot loses invites: %v", err)
	}
	if !create(MaxInvites, 11) {
		t.Fatal("expired invites keep their place")
	}
	use := UseInvite(s.View().Invites()[0].Hash, "new", pub(1), by, 12)
	if !accepted(use) || !accepted(Recover("n-a", by, 12)) || accepted(use) {
		t.Error("want the invite to work before a recovery, but not after it")
	}
}
