package fleet

import "testing"

// Images keep their invites across upgrades, so this value must never change. It follows docs/reference/protocol.md.
func TestPoolIDIsFixed(t *testing.T) {
	pool := map[string]string{"site": "oslo", "role": "render"}
	equal(t, PoolID("fleet", pool, "Render1"), "7c3c83d50ff7b173b154cf077f12c19a")
}

func TestNameCannotSpellAnotherPool(t *testing.T) {
	small, large := map[string]string{"b": "2"}, map[string]string{"a": "1", "b": "2"}
	equal(t, PoolID("fleet", small, "pc\na=1") == PoolID("fleet", large, "pc"), false)
}

func TestPoolsInviteNeedsALabel(t *testing.T) {
	s := newFleet(t)
	pool := Invite{Hash: inviteHash(0), Expires: 10, Uses: maxPoolUses, Pool: true}
	pool.Labels = labels(1, 1)
	must(t, s, cmd(CreateInvite{Invite: pool}))
	pool.Hash, pool.Labels = inviteHash(1), nil
	refused(t, s, cmd(CreateInvite{Invite: pool}))
}

func TestOnlyTheLatestReplacedKeysStayRevoked(t *testing.T) {
	s := newFleet(t, RoleLearner)
	pool := labels(1, 1)
	machine := NewMember{Key: key(10), Name: "pc", Labels: pool, Format: Format}
	machine.ID = PoolID(s.View().FleetID(), pool, machine.Name)
	must(t, s, remove(1), cmd(Approve{Member: machine, Pool: pool}))

	const last = 10 + 2*keptKeys
	for n := 10; n < last; n++ {
		before := s.View()
		must(t, s, cmd(Rekey{ID: machine.ID, OldKey: key(n), Key: key(n + 1), Format: Format, Pool: pool}))
		equal(t, s.View().RevokedSince(before), []string{machine.ID})
		equal(t, before.ReplacedIn(key(n)), "")
	}
	for n := 10; n < last; n++ {
		_, revoked := s.View().Revoked(key(n))
		equal(t, revoked, n >= last-keptKeys)
	}
	_, revoked := s.View().Revoked(key(1)) // A removed machine's key never makes room for them.
	equal(t, revoked, true)

	refused(t, s, cmd(Rekey{ID: machine.ID, OldKey: key(last), Key: key(last - 1), Format: Format, Pool: pool}))
	refused(t, s, cmd(Rekey{ID: machine.ID, OldKey: key(last - 1), Key: key(99), Format: Format, Pool: pool}))
}

func TestSurveyOfTheOldDiskIsNoAnswerOfTheNewOne(t *testing.T) {
	old, fresh := &Member{ID: id(1), Key: key(1)}, &Member{ID: id(1), Key: key(2)}
	answers := Memory[string]{}
	answers.Set(old, "trusts the key")

	_, found := answers.Get(old)
	equal(t, found, true)
	_, found = answers.Get(fresh)
	equal(t, found, false)
}
