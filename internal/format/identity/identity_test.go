package identity

import (
	"crypto/ed25519"
	"fmt"
	"strings"
	"testing"

	"pace-node/internal/format/wire"
)

// The key of test 1 in RFC 8032.
var testKey = NewPrivateKey(fromHex("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60"))

const keyText = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"

func TestParseIDAndKey(t *testing.T) {
	if id, key, err := ParseIDAndKey("n@" + keyText); id != "n" || key != testKey.Public() {
		t.Error(id, key, err)
	}
	for _, text := range []string{keyText, "@" + keyText, "\x1b@" + keyText, "n@", "n@\x1b"} {
		if _, _, err := ParseIDAndKey(text); err == nil || !wire.ValidText(err.Error()) {
			t.Errorf("%q: %q", text, err)
		}
	}
}

func FuzzKeyHasOneSpelling(f *testing.F) {
	for _, end := range []string{"o", "", "p", "o=", "oA", "o\n", "\n"} {
		f.Add(keyText[:42] + end)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if key, err := ParsePublicKey(text); err == nil && key.String() != text {
			t.Errorf("parsed as %s", key)
		}
	})
}

func TestWeakKeysCannotForgeSignatures(t *testing.T) {
	primePlusOne := prime
	primePlusOne[0]++
	for _, key := range append([]PublicKey{prime, primePlusOne}, smallOrderY...) {
		for _, sign := range []byte{0, 0x80} {
			key[31] |= sign
			forgery, works := [64]byte{1}, false
			for i := range byte(100) {
				m := wire.FleetSummaryMessage([32]byte{i}, nil, key)
				works = works || ed25519.Verify(key[:], m.Bytes(), forgery[:])
				if Verify(key, m, forgery) {
					t.Fatalf("%s: accepted a forgery", key)
				}
			}
			if _, err := ParsePublicKey(key.String()); err == nil || !works {
				t.Errorf("%s: %v; the forgery works without the check: %v", key, err, works)
			}
		}
	}
}

func TestSignatureIsValidForOneKeyAndPurpose(t *testing.T) {
	key := testKey.Public()
	m := wire.FleetSummaryMessage(key, nil, key)
	signature := testKey.Sign(m)
	if !Verify(key, m, signature) {
		t.Error("refused a valid signature")
	}
	if Verify(NewPrivateKey([32]byte{}).Public(), m, signature) ||
		Verify(key, wire.DiscoveryProofMessage("", key, nil, key), signature) ||
		Verify(key, wire.Message{}, testKey.Sign(wire.Message{})) {
		t.Error("accepted an invalid signature")
	}
}

func TestPrivateKeyPrintsNoSecret(t *testing.T) {
	text := fmt.Sprintf("%v %#[1]v %[1]x %[1]d", struct{ Key PrivateKey }{testKey})
	if strings.Contains(text, "9d") || strings.Contains(text, "157") {
		t.Error(text)
	}
}
