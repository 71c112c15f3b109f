//go:build unix

package executor_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

// In these tests, the thief of a limited key also has the service's account or a voter, and so hands the executor
// anything.

func stagingKey(t *testing.T) key {
	ci := bundletest.NewKey(t)
	ci.Public.Only = signed.Limit{"role=staging"}
	return ci
}

// withLimitedKey runs a test on a staging machine that has accepted a signer list with ci.
func withLimitedKey(t *testing.T, test func(t *testing.T, m labeled, ci key, chain signed.Chain)) {
	inStaging(t, func(t *testing.T, m labeled) {
		ci := stagingKey(t)
		chain := adds(t, nil, m.key, m.key, ci)
		m.follows(chain)
		test(t, m, ci, chain)
	})
}

// pushBy returns a bundle for all machines, whatever the key's limit.
func (m labeled) pushBy(by key, serial int64, name string) []byte {
	return by.Bundle(m.t, fleet, serial, files{"apply": m.script(name), "check": m.script("check-" + name)})
}

func (m labeled) runBy(by key, name string) messages.RunOrder {
	return orderOf(m.t, by, signed.CommandNamespace, m.command(name))
}

func TestLimitedKeyRunsNothingOutsideItsLimit(t *testing.T) {
	withLimitedKey(t, func(t *testing.T, m labeled, ci key, _ signed.Chain) {
		m.applies(m.pushBy(ci, 10, "ci")) // controls
		m.checks()
		m.obeys(m.runBy(ci, "run"), birch, messages.RunSucceeded)
		m.ran("ci check-ci check-ci run")

		// The run brings the label that takes the machine out of the limit.
		leaving := m.runBy(ci, "run")
		leaving.LabelChanges = []string{m.signs(20, "all", "role=prod")}
		m.obeys(leaving, birch, messages.RunRefused)
		m.reboot()
		m.refuses("a bundle", m.pushBy(ci, 11, "ci"), trust.ErrNotSelected)
		m.checks()
		m.ran("")

		// A revert does not bring its bundle back, and neither does a label that it signs.
		check(t, m.start(m.push(12, "", "bad", "false")))
		m.ends(online, messages.Failed, 0)
		m.request.LabelChanges = []string{ci.Labels(t, change(30, "all", "role=staging"))}
		m.refuses("its own label", m.pushBy(ci, 13, "ci"), trust.ErrNotSelected)
		m.ran("bad:prod")

		m.offersRole(30, "staging") // control
		m.applies(m.pushBy(ci, 13, "ci"))
	})
}

func TestLimitedKeySignsNoSecret(t *testing.T) {
	withLimitedKey(t, func(t *testing.T, m labeled, ci key, _ signed.Chain) {
		m.request.Secrets.Signed = []string{ci.Secret(t, fleet, "password", 1, "chosen", "all")}
		if m.start(m.file) == nil {
			t.Fatal("the secret was accepted")
		}
		m.request.Secrets.Signed = []string{m.key.Secret(t, fleet, "password", 1, "control", "all")}
		m.sees("staging control")
	})
}

func TestNoPathLiftsALimit(t *testing.T) {
	withLimitedKey(t, func(t *testing.T, m labeled, ci key, chain signed.Chain) {
		thief, full := bundletest.NewKey(t), ci
		full.Public.Only = nil
		successor := func(by key, keys ...signed.Key) []string {
			list := signed.SignerList{Fleet: fleet, Number: 2, Previous: chain.Latest().ID, Keys: keys}
			document, err := signed.SignDocument(signed.SignersNamespace, list, by.Signer)
			check(t, err)
			return append(chain.Signed(), string(document))
		}

		m.rejects("its own version", fleet, successor(ci, m.key.Public, ci.Public, thief.Public))
		m.rejects("a version without the limit", fleet, successor(m.key, m.key.Public, full.Public))
		alone := map[string]int64{m.key.Public.Fingerprint(): removedAt}
		if _, err := chain.Sign(fleet, nil, alone, m.key.Signer); err == nil {
			t.Error("it has become the last signer")
		}
		if trusted, _ := m.home.TrustOnce(t.Context(), fleet, full.Public); trusted {
			t.Error("an invite has lifted the limit")
		}

		// Without its record, a machine takes any list that a key without a limit has signed.
		check(t, os.Remove(filepath.Join(filepath.Dir(m.home.KeysFile), "signers")))
		m.rejects("a list of its own", fleet, adds(t, nil, full, full, thief).Signed())
		m.trusts(m.key, ci)
		m.follows(adds(t, nil, m.key, m.key, full, thief)) // control
		m.trusts(m.key, ci, thief)

		m.offersRole(20, "prod")
		m.refuses("a bundle", m.pushBy(ci, 10, "ci"), trust.ErrNotSelected)
	})
}

func TestLimitBindsAKeyThatTheMachineWasGivenDirectly(t *testing.T) {
	withLabels(t, func(t *testing.T, m labeled) {
		ci := stagingKey(t)
		check(t, m.home.Trust(t.Context(), signed.Key{PublicKey: ci.Public.PublicKey}))
		m.applies(m.pushBy(ci, 10, "ci")) // control

		m.follows(adds(t, nil, m.key, m.key, ci))
		m.refuses("a bundle", m.pushBy(ci, 11, "ci"), trust.ErrNotSelected)
	})
}

func TestKeyThatIsTrustedAgainKeepsItsLimit(t *testing.T) {
	withLabels(t, func(t *testing.T, m labeled) {
		ci := stagingKey(t)
		m.follows(adds(t, nil, m.key, m.key, ci))

		check(t, m.home.Distrust(t.Context(), ci.Public.Fingerprint()))
		check(t, m.home.Trust(t.Context(), signed.Key{PublicKey: ci.Public.PublicKey}))
		m.refuses("a bundle", m.pushBy(ci, 10, "ci"), trust.ErrNotSelected)
	})
}

func TestPushOfALimitedKeyOutdatesEarlierPushes(t *testing.T) {
	withLimitedKey(t, func(t *testing.T, m labeled, ci key, chain signed.Chain) {
		m.applies(m.pushBy(m.key, 500, "alice"))
		m.refuses("older than another key's", m.pushBy(ci, 499, "ci"), trust.ErrOlder)
		m.applies(m.pushBy(ci, 600, "ci"))
		m.refuses("the earlier push", m.pushBy(m.key, 500, "alice"), trust.ErrOlder)

		m.follows(removes(t, chain, m.key, ci))
		m.refuses("after the key's removal", m.pushBy(m.key, 500, "alice"), trust.ErrOlder)
		m.applies(m.pushBy(m.key, 601, "alice")) // control
	})
}

func TestFutureSerialOfALimitedKeyBindsOnlyItself(t *testing.T) {
	withLimitedKey(t, func(t *testing.T, m labeled, ci key, chain signed.Chain) {
		future := m.pushBy(ci, 1<<40, "ci")
		m.applies(future)
		now := time.Now().Unix()
		m.refuses("older than its own", m.pushBy(ci, now+20, "ci"), trust.ErrOlder)
		m.refuses("signed before it arrived", m.pushBy(m.key, now-3600, "alice"), trust.ErrOlder)

		m.applies(m.pushBy(m.key, now, "alice"))
		m.follows(removes(t, chain, m.key, ci))
		m.applies(m.pushBy(m.key, now+1, "alice"))
	})
}
