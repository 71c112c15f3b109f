//go:build unix

package executor_test

import (
	"encoding/base64"
	"regexp"
	"strings"
	"testing"
	"time"

	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/test/bundletest"
)

func signSecret(t *testing.T, key bundletest.Key, fleetID, name string, serial int64, value string) string {
	return key.Secret(t, fleetID, name, serial, value, "all")
}

// tracingSecrets returns a bundle that traces each secret as NAME:VALUE.
func (m *machine) tracingSecrets() []byte {
	return m.bundle(1, "apply", `cd "$PACE_PROVISIONED/secrets"`,
		`for name in $(ls); do echo "$name:$(cat "$name")" >>'`+m.trace+`'; done`)
}

// The service's account, like a hacked voter, chooses all that the executor is given.
func TestRootVerifiesEachSecret(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		file := m.tracingSecrets()
		old := signSecret(t, m.key, fleet, "password", 1, "old")
		current := signSecret(t, m.key, fleet, "password", 2, "new")
		m.request.Secrets.Signed = []string{current}
		m.applies(file) // control
		m.ran("apply password:new")

		// After a restore, the fleet may offer an older value.
		m.request.Secrets.Signed = []string{old}
		m.applies(file)
		m.ran("apply password:new")

		// Neither an attempt without the secret nor a reboot makes the executor forget its serial.
		m.request.Secrets = messages.SecretUpdate{Delete: []string{"password"}}
		m.applies(file)
		m.ran("apply")
		m.reboot()

		encode := func(value string) string { return `"` + base64.StdEncoding.EncodeToString([]byte(value)) + `"` }
		otherKind, err := signed.SignDocument(signed.BundleNamespace,
			signed.Secret{Fleet: fleet, Name: "password", Serial: 3}, m.key.Signer)
		check(t, err)
		for what, secrets := range map[string][]string{
			"unsigned":      {current[:strings.Index(current, "\n")+1]},
			"changed value": {strings.Replace(current, encode("new"), encode("evil"), 1)},
			"changed name":  {strings.Replace(current, "password", "root-key", 1)},
			"raised serial": {strings.Replace(old, `"serial":1`, `"serial":3`, 1)},
			"old value":     {old},
			"untrusted key": {signSecret(t, bundletest.NewKey(t), fleet, "password", 3, "evil")},
			"other fleet":   {signSecret(t, m.key, "other", "password", 3, "evil")},
			"other kind":    {string(otherKind)},
			"path":          {signSecret(t, m.key, fleet, "../../bundle/check", 3, "evil")},
		} {
			m.request.Secrets.Signed = secrets
			if m.start(file) == nil {
				t.Fatalf("%s: root accepted it", what)
			}
		}

		m.request.Secrets.Signed = []string{current}
		for _, name := range []string{"secrets/root-key", "secrets"} {
			m.request.Provisioned = bundletest.Folder(t, files{name: "evil"})
			if m.start(file) == nil {
				t.Fatalf("root accepted the unsigned file %s", name)
			}
		}
		m.ran("")

		m.request.Provisioned = bundletest.Folder(t, files{"files/secrets/root-key": "harmless"})
		m.applies(file) // control
		m.ran("apply password:new")
	})
}

func TestRemovedKeyNeitherSignsNorBlocksASecret(t *testing.T) {
	m := newMachine(t, "")
	file := m.tracingSecrets()
	stolen := bundletest.NewKey(t)
	check(t, m.home.Trust(t.Context(), stolen.Public))
	theirs := []string{signSecret(t, stolen, fleet, "password", 1<<60, "theirs")}
	ours := []string{signSecret(t, m.key, fleet, "password", 2, "ours")}

	m.request.Secrets.Signed = theirs
	m.applies(file)
	m.request.Secrets.Signed = ours
	if m.start(file) == nil {
		t.Fatal("another key brings back an older value, or apply succeeds without that value")
	}
	m.ran("apply password:theirs")

	check(t, m.home.Distrust(t.Context(), stolen.Public.Fingerprint()))
	m.applies(file)
	m.request.Secrets.Signed = theirs
	if m.start(file) == nil {
		t.Fatal("a removed key still signs secrets")
	}
	m.ran("apply password:ours")
}

func TestRemovedSignerSetsNoSecretAndBringsNoOldOneBack(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		alice, bob := m.key, bundletest.NewKey(t)
		file := m.tracingSecrets()
		give := func(by key, serial int64, value string) {
			m.request.Secrets.Signed = []string{signSecret(t, by, fleet, "password", serial, value)}
		}
		both := adds(t, nil, alice, alice, bob)
		m.request.Machine = birch.Machine
		m.follows(both)
		give(bob, 1<<40, "bobs")
		m.applies(file) // control

		m.follows(removes(t, both, alice, bob))
		if m.start(file) == nil {
			t.Fatal("a removed signer's secret was accepted")
		}

		// Bob's serial counts up to his removal, and no further.
		give(alice, removedAt-1, "leaked")
		if m.start(file) == nil {
			t.Fatal("the removal brought back the value that bob had replaced")
		}
		give(alice, removedAt+1, "new")
		m.applies(file)
		m.ran("apply password:bobs apply password:new")
	})
}

func TestNoScriptGetsAWithdrawnSecret(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		bob := bundletest.NewKey(t)
		check(t, m.home.Trust(t.Context(), bob.Public))
		trace := `cat "$PACE_PROVISIONED"/secrets/* >>'` + m.trace + `'`
		good := m.key.Bundle(t, fleet, 1, files{"apply": m.script("good", trace), "check": m.script("check", trace)})
		bad := m.bundle(2, "bad", "false")
		kept := signSecret(t, m.key, fleet, "a", 1, "kept ")
		bobs := signSecret(t, bob, fleet, "b", 1, "bobs ")
		m.request.Secrets.Signed = []string{kept, bobs, signSecret(t, m.key, fleet, "c", 1, "removed ")}
		m.applies(good)
		m.ran("good kept bobs removed check kept bobs removed") // control

		// The executor learns of the removal from an attempt that it refuses.
		m.request.Secrets = messages.SecretUpdate{Signed: []string{kept, bobs, "forged"}, Delete: []string{"c"}}
		if m.start(good) == nil {
			t.Fatal("root accepted a forged secret")
		}
		_, err := m.Check(t.Context())
		check(t, err)
		m.ran("check kept bobs")

		check(t, m.home.Distrust(t.Context(), bob.Public.Fingerprint()))
		m.request.Secrets.Signed = []string{kept, signSecret(t, m.key, fleet, "b", 2, "replaced ")}
		check(t, m.start(bad))
		m.ends(online, messages.Failed, 1)
		m.ran("bad undo-bad good kept")
	})
}

func TestOutputMasksSecrets(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		m.request.Machine = birch.Machine
		m.request.Secrets.Signed = []string{
			signSecret(t, m.key, fleet, "password", 1, "correct-horse\n"),
			signSecret(t, m.key, fleet, "config", 1, "user=battery\ntoken=staple\n"),
		}
		m.applies(m.bundle(1, "good", `cp "$PACE_PROVISIONED/secrets/password" '`+m.trace+`.copy'`))

		// The new value replaces the old one, which the previous attempt still holds.
		m.request.Secrets.Signed[0] = signSecret(t, m.key, fleet, "password", 2, "another-horse")
		check(t, m.start(m.bundle(2, "careless", `cd "$PACE_PROVISIONED/secrets"`, "echo visible", "tail -1 config",
			"cat config '"+m.trace+".copy'", "set -x", `ls "/$(cat password)"`)))
		status := m.ends(online, messages.Failed, 1)
		chunk, err := m.Output(t.Context(), messages.OutputQuery{Fleet: fleet})
		check(t, err)
		command := m.command("run", "echo visible", "cat '"+m.trace+".copy'")
		result := m.obeys(m.order(command), birch, messages.RunSucceeded)

		for _, text := range []string{status.Output + status.ErrorLine, string(chunk.Text), string(result.Output)} {
			leaks := regexp.MustCompile("horse|battery|staple").MatchString(text)
			if leaks || !strings.Contains(text, "visible\n[secret]") {
				t.Errorf("got %q", text)
			}
		}
	})
}

// After a restore, only the machine knows of a value that was signed while the clocks were ahead.
func TestRefusedSecretNamesADateInTheFuture(t *testing.T) {
	m := newMachine(t, "")
	bundle := m.bundle(1, "apply")
	ahead := time.Now().AddDate(0, 4, 0)
	m.request.Secrets.Signed = []string{signSecret(t, m.key, fleet, "password", ahead.Unix(), "ahead")}
	m.applies(bundle)

	m.request.Secrets.Signed = []string{signSecret(t, m.key, fleet, "password", time.Now().Unix(), "now")}
	if err := m.start(bundle); err == nil || !strings.Contains(err.Error(), terms.FormatTime(ahead)) {
		t.Errorf("the machine answers %v", err)
	}
}

// After a restore, the fleet may offer a value that lies between the last good one and one that has failed.
func TestOutdatedValueIsNotReplacedByAnOlderOne(t *testing.T) {
	m := newMachine(t, "")
	picky := m.bundle(1, "apply", `grep -q good "$PACE_PROVISIONED/secrets/password"`)
	give := func(serial int64, value string) {
		m.request.Secrets.Signed = []string{signSecret(t, m.key, fleet, "password", serial, value)}
	}
	give(1, "good")
	m.applies(picky)
	give(3, "bad")
	check(t, m.start(picky))
	if status := m.ends(online, messages.Failed, 1); !strings.Contains(status.Failure(), "previous secrets") {
		t.Errorf("the failure hides that the previous value is back: %s", status.Failure())
	}

	give(2, "good too")
	if m.start(picky) == nil {
		t.Fatal("apply runs with an older value than the fleet's")
	}
	give(1, "good")
	m.applies(picky) // control
}

func TestAttemptThatDeliversASecretNeverKeepsAnotherValue(t *testing.T) {
	m := newMachine(t, "")
	file := m.tracingSecrets()
	m.request.Secrets.Signed = []string{signSecret(t, m.key, fleet, "password", 2, "ahead")}
	m.applies(file)

	m.request.Secrets.Signed = []string{signSecret(t, m.key, fleet, "password", 1, "wanted")}
	for _, change := range []terms.Change{{Kind: terms.OfSecret, Name: "password"}, {Kind: terms.OfLabel}} {
		m.request.Carried = []terms.Change{change}
		if m.start(file) == nil {
			t.Fatalf("with %+v, the attempt starts without the fleet's value", change)
		}
	}

	m.request.Secrets.Signed = []string{signSecret(t, m.key, fleet, "password", 1, "ahead")}
	m.applies(file) // control
	m.ran("apply password:ahead apply password:ahead")
}
