//go:build unix

package executor_test

import (
	"os"
	"slices"
	"testing"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

// removedAt is the serial at which these tests remove keys.
const removedAt = 100

type key = bundletest.Key

func in(fleet string) trust.Identity {
	return trust.Identity{Fleet: fleet, Machine: birch.Machine}
}

func adds(t *testing.T, chain signed.Chain, by key, added ...key) signed.Chain {
	t.Helper()
	var keys []signed.Key
	for _, k := range added {
		keys = append(keys, k.Public)
	}
	chain, err := chain.Sign(fleet, keys, nil, by.Signer)
	check(t, err)
	return chain
}

func removes(t *testing.T, chain signed.Chain, by, removed key) signed.Chain {
	t.Helper()
	chain, err := chain.Sign(fleet, nil, map[string]int64{removed.Public.Fingerprint(): removedAt}, by.Signer)
	check(t, err)
	return chain
}

func (m *machine) follows(chain signed.Chain) {
	m.t.Helper()
	check(m.t, m.FollowSigners(m.t.Context(), in(fleet), chain.Signed()))
}

// rejects also goes around the service's own checks, as a hacked service would.
func (m *machine) rejects(what, fleet string, versions []string) {
	m.t.Helper()
	if m.FollowSigners(m.t.Context(), in(fleet), versions) == nil {
		m.t.Fatalf("%s was accepted", what)
	}
	root := executor.NewInProcess(m.home, m.options)
	defer root.Close()
	call := executor.Call{Method: executor.MethodSigners, Self: in(fleet), Signers: versions}
	_, _ = root.Do(m.t.Context(), call, nil) // The caller checks the keys.
}

func (m *machine) trusts(want ...key) {
	m.t.Helper()
	keys, err := m.home.Keys()
	check(m.t, err)
	same := func(a signed.Key, b key) bool { return a.Fingerprint() == b.Public.Fingerprint() }
	if !slices.EqualFunc(keys, want, same) {
		m.t.Fatalf("trusts %v, want %v", keys, want)
	}
}

func TestOnlyASignerChangesTheSigners(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		alice, bob, hacker, local := m.key, bundletest.NewKey(t), bundletest.NewKey(t), bundletest.NewKey(t)
		m.rejects("a list of the hacker's own", fleet, adds(t, nil, hacker, alice, hacker).Signed())
		m.trusts(alice)

		chain := adds(t, nil, alice, alice, bob)
		m.follows(chain)
		check(t, m.home.Trust(t.Context(), local.Public))

		successor := func(by key, namespace signed.Namespace, edit func(*signed.SignerList)) []string {
			list := signed.SignerList{
				Fleet: fleet, Number: 2, Previous: chain[0].ID,
				Keys: []signed.Key{alice.Public, bob.Public, hacker.Public},
			}
			edit(&list)
			document, err := signed.SignDocument(namespace, list, by.Signer)
			check(t, err)
			return append(chain.Signed(), string(document))
		}
		const ours = signed.SignersNamespace
		unchanged := func(*signed.SignerList) {}
		crowded := func(l *signed.SignerList) {
			for len(l.Keys) <= signed.MaxSigners {
				l.Keys = append(l.Keys, bundletest.NewKey(t).Public)
			}
		}
		elsewhere, err := signed.Chain{}.Sign("other", []signed.Key{alice.Public, hacker.Public}, nil, alice.Signer)
		check(t, err)

		for what, versions := range map[string][]string{
			"the hacker's signature": successor(hacker, ours, unchanged),
			"a key of one machine":   successor(local, ours, unchanged),
			"another namespace":      successor(bob, signed.BundleNamespace, unchanged),
			"another fleet":          successor(bob, ours, func(l *signed.SignerList) { l.Fleet = "other" }),
			"another predecessor":    successor(bob, ours, func(l *signed.SignerList) { l.Previous = "" }),
			"a key left out":         successor(bob, ours, func(l *signed.SignerList) { l.Keys = l.Keys[1:] }),
			"a renamed key":          successor(bob, ours, func(l *signed.SignerList) { l.Keys[1].Comment = "carol" }),
			"too many keys":          successor(bob, ours, crowded),
			"a fork":                 adds(t, nil, alice, alice, hacker).Signed(),
			"junk":                   {"", "{}\n"},
		} {
			m.rejects(what, fleet, versions)
		}
		m.rejects("a move to another fleet", "other", elsewhere.Signed())
		m.trusts(alice, bob, local)

		check(t, m.FollowSigners(t.Context(), in(fleet), successor(bob, ours, unchanged))) // control
		m.trusts(alice, bob, local, hacker)
	})
}

func TestRemovedSignerRunsNothing(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		alice, bob := m.key, bundletest.NewKey(t)
		bobs := func(serial int64) []byte {
			return bob.Bundle(t, fleet, serial, files{"apply": m.script("bob"), "check": m.script("check")})
		}
		both := adds(t, nil, alice, alice, bob)
		m.request.Machine = birch.Machine
		m.follows(both)
		m.applies(bobs(1 << 40)) // control
		m.obeys(orderOf(t, bob, signed.CommandNamespace, m.command("run")), birch, messages.RunSucceeded)
		m.ran("bob check run")

		m.follows(removes(t, both, alice, bob))
		m.rejects("the version before", fleet, both.Signed())
		m.rejects("bob's fork", fleet, removes(t, both, bob, alice).Signed())
		if trusted, _ := m.home.TrustOnce(t.Context(), fleet, bob.Public); trusted {
			t.Fatal("an invite brought the key back")
		}
		check(t, m.home.ExpectSigners(fleet, both.Latest().ID))
		m.rejects("the version of an old invite", fleet, both.Signed())
		if m.home.Trust(t.Context(), bob.Public) == nil {
			t.Fatal("an install script brought the key back")
		}
		m.trusts(alice)

		m.refuses("bob's next bundle", bobs(1<<41), trust.ErrUntrusted)
		_, err := m.Check(t.Context())
		check(t, err)
		m.obeys(orderOf(t, bob, signed.CommandNamespace, m.command("run")), birch, messages.RunRefused)
		m.ran("")

		// Bob's serial counts up to his removal, and no further.
		m.refuses("a bundle from before bob's", m.bundle(removedAt-1, "old"), trust.ErrOlder)
		m.applies(m.bundle(removedAt+1, "new"))
		m.ran("new")
	})
}

func TestRevertRunsNothingOfARemovedSigner(t *testing.T) {
	m := newMachine(t, "")
	alice, bob := m.key, bundletest.NewKey(t)
	both := adds(t, nil, alice, alice, bob)
	m.follows(both)
	m.applies(bob.Bundle(t, fleet, 1, files{"apply": m.script("bob")}))
	check(t, m.start(m.bundle(2, "bad", "false")))
	m.ends(online, messages.Failed, 1)
	m.ran("bob bad undo-bad bob") // control

	// The removal arrives between bob's apply and its undo.
	check(t, m.start(bob.Bundle(t, fleet, 3, files{"apply": m.script("bob"), "undo": m.script("undo-bob")})))
	m.options.ConfirmTimeout = time.Millisecond
	for status := (executor.Status{}); status.Phase != messages.Confirming; time.Sleep(10 * time.Millisecond) {
		status, _ = m.Status(t.Context())
	}
	m.follows(removes(t, both, alice, bob))
	m.reboot()
	m.ends(offline, messages.Failed, 0)
	m.ran("bob")
}

func TestLocalRemovalWins(t *testing.T) {
	m := newMachine(t, "")
	alice, bob, carol := m.key, bundletest.NewKey(t), bundletest.NewKey(t)
	chain := adds(t, nil, alice, alice, bob)
	m.follows(chain)
	check(t, m.home.Distrust(t.Context(), bob.Public.Fingerprint()))

	chain = adds(t, chain, bob, carol)
	m.rejects("a version from the removed key", fleet, chain.Signed())
	m.trusts(alice)

	// Alice vouches for carol, but cannot bring bob back.
	m.follows(adds(t, chain, alice))
	m.trusts(alice, carol)
}

func TestNewMachineJoinsTheChain(t *testing.T) {
	alice, bob, carol := bundletest.NewKey(t), bundletest.NewKey(t), bundletest.NewKey(t)
	first := adds(t, nil, alice, alice, bob)
	second := removes(t, first, alice, bob)
	chain := removes(t, adds(t, second, alice, carol), carol, alice)

	given := func(keys ...key) *machine {
		m := newMachine(t, "")
		check(t, os.Remove(m.home.KeysFile))
		for _, k := range keys {
			check(t, m.home.Trust(t.Context(), k.Public))
		}
		return m
	}
	for _, m := range []*machine{given(alice), given(carol), given(bob, carol)} {
		m.follows(chain)
		m.trusts(carol)
	}

	// An invite rules out the versions before its own, in which bob was a signer.
	invited := given(alice)
	check(t, invited.home.ExpectSigners(fleet, second.Latest().ID))
	invited.rejects("an earlier version", fleet, first.Signed())
	invited.trusts(alice)
	invited.follows(chain)
	invited.trusts(carol)

	// An invite to another fleet ends the old list's authority.
	check(t, invited.home.ExpectSigners("other", ""))
	check(t, invited.home.Trust(t.Context(), carol.Public))
	other, err := signed.Chain{}.Sign("other", []signed.Key{carol.Public}, nil, carol.Signer)
	check(t, err)
	check(t, invited.FollowSigners(t.Context(), in("other"), other.Signed()))

	keyless := given()
	check(t, keyless.home.ExpectSigners(fleet, second.Latest().ID))
	keyless.rejects("a list on a machine that trusts nobody", fleet, chain.Signed())
	keyless.trusts()
}

func TestServiceCannotFetchAnotherFleetsSigners(t *testing.T) {
	m := newMachine(t, socketPath(t))
	m.alsoTrustsIn("staging")
	intern := bundletest.NewKey(t)
	staging, err := signed.Chain{}.Sign("staging", []signed.Key{m.key.Public, intern.Public}, nil, m.key.Signer)
	check(t, err)

	m.request.Machine = birch.Machine
	m.applies(m.bundle(1, "first"))
	m.rejects("the list of a fleet that shares a key", "staging", staging.Signed())
	m.trusts(m.key)

	check(t, m.home.ExpectFleet("staging")) // control
	check(t, m.FollowSigners(t.Context(), in("staging"), staging.Signed()))
	m.trusts(m.key, intern)
}
