//go:build unix

package executor_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/test/bundletest"
)

// moveTo does what leave and the invite of another fleet do.
func (m *machine) moveTo(fleet string, owner key) {
	m.t.Helper()
	check(m.t, m.home.ExpectFleet(fleet))
	check(m.t, m.home.ExcludeEarlierKeys())
	_, err := m.home.TrustOnce(m.t.Context(), fleet, owner.Public)
	check(m.t, err)
	m.request.Fleet = fleet
}

func TestOldFleetsKeySignsNothingInTheNext(t *testing.T) {
	withLabels(t, func(t *testing.T, m labeled) {
		const next = "bobs"
		ann, bob, idle := m.key, bundletest.NewKey(t), bundletest.NewKey(t)
		check(t, m.home.Trust(t.Context(), idle.Public))
		m.sees("none")
		m.moveTo(next, bob)

		pushBy := func(by key) []byte { return by.Bundle(t, next, 2, files{"apply": m.tracingRole()}) }
		command := m.command("run")
		command.Fleet = next
		relabel := ann.Labels(t, bundletest.LabelChange(next, birch.Machine, 5, "db1", "role=db"))
		secret := signSecret(t, ann, next, "password", 5, "swordfish")
		list, err := signed.Chain{}.Sign(next, []signed.Key{ann.Public}, nil, ann.Signer)
		check(t, err)

		check(t, m.BindKeys(t.Context(), next)) // That is all that a hacked node can ask for.
		m.rejects("a signer list", next, list.Signed())
		m.refuses("a bundle", pushBy(ann), trust.ErrUntrusted)
		m.refuses("a key that has never signed", pushBy(idle), trust.ErrUntrusted)
		m.obeys(m.order(command), in(next), messages.RunRefused)
		m.file = pushBy(bob)
		m.sees("none", relabel)
		m.request.Secrets.Signed = []string{secret}
		if m.start(m.file) == nil {
			t.Fatal("a secret was accepted")
		}

		// As a control, bob's signer list names the key.
		list, err = signed.Chain{}.Sign(next, []signed.Key{bob.Public, ann.Public}, nil, bob.Signer)
		check(t, err)
		check(t, m.FollowSigners(t.Context(), in(next), list.Signed()))
		m.sees("db swordfish", relabel)
		m.obeys(m.order(command), in(next), messages.RunSucceeded)
	})
}

func TestMovedMachineFollowsItsNewFleetsSigners(t *testing.T) {
	m := newMachine(t, "")
	m.follows(adds(t, nil, m.key, m.key))

	bob, carol := bundletest.NewKey(t), bundletest.NewKey(t)
	check(t, m.home.Trust(t.Context(), bob.Public))
	list, err := signed.Chain{}.Sign("bobs", []signed.Key{bob.Public, carol.Public}, nil, bob.Signer)
	check(t, err)
	check(t, m.FollowSigners(t.Context(), in("bobs"), list.Signed()))

	m.request.Fleet = "bobs"
	m.refuses("the old list's key", m.key.Bundle(t, "bobs", 1, files{"apply": m.script("old")}), trust.ErrUntrusted)
	m.applies(carol.Bundle(t, "bobs", 1, files{"apply": m.script("new")}))
}

func TestServiceCannotSaveAKeyForAnotherFleet(t *testing.T) {
	m := newMachine(t, socketPath(t))
	check(t, m.home.ExpectFleet(fleet))
	if err := m.BindKeys(t.Context(), "bobs"); !errors.Is(err, trust.ErrIdentity) {
		t.Fatalf("got %v", err)
	}
	check(t, m.BindKeys(t.Context(), fleet)) // control

	m.moveTo("bobs", bundletest.NewKey(t))
	m.refuses("the old key", m.key.Bundle(t, "bobs", 1, files{"apply": m.script("old")}), trust.ErrUntrusted)
}

func TestKeyOfAnEarlierInviteNeedsNoRecordOfItsFleet(t *testing.T) {
	m := newMachine(t, "")
	m.alsoTrustsIn(fleet)
	check(t, os.Remove(filepath.Join(filepath.Dir(m.home.KeysFile), terms.KeyFleetsFile)))

	m.moveTo("bobs", bundletest.NewKey(t))
	m.refuses("the old key", m.key.Bundle(t, "bobs", 1, files{"apply": m.script("old")}), trust.ErrUntrusted)
}
