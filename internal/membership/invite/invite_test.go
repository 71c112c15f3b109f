package invite

import (
	"encoding/base64"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/format/identity"
)

func sample() *Invite {
	key := identity.NewPrivateKey([32]byte{1}).Public()
	return &Invite{Fleet: strings.Repeat("02", 16), Secret: [16]byte{3}, Trust: []byte("key"),
		Voters: []Voter{{key, "10.0.0.1:6674"}, {key, "[fd00::1]:6674"}}}
}

func TestParseDetectsCopyMistakes(t *testing.T) {
	text := sample().Encode()
	for _, pasted := range []string{
		text, "\ufeff" + text, "PACE_JOIN=" + text + "\n", text[:70] + "\r\n  " + text[70:],
	} {
		if got, err := Parse(pasted); err != nil || !reflect.DeepEqual(got, sample()) {
			t.Errorf("Parse(%q) = %v, %v", pasted, got, err)
		}
	}
	for i := range text {
		for _, wrong := range []string{text[:i], text[:i] + text[i+1:], text[:i] + "x" + text[i+1:]} {
			if _, err := Parse(wrong); err == nil && wrong != text {
				t.Errorf("accepted %q", wrong)
			}
		}
	}
}

func TestAddedFieldAsksForAnUpgrade(t *testing.T) {
	raw, _ := base64.RawURLEncoding.DecodeString(sample().Encode()[len(prefix):])
	const known, added = "\x00\x00\x00\x00", "\x00\x01x" // no signers and no labels
	for tail, want := range map[string]error{known: nil, known + added: ErrNewer} {
		body := slices.Concat(raw[:len(raw)-checksumSize], []byte(tail))
		_, err := Parse(prefix + base64.RawURLEncoding.EncodeToString(append(body, checksum(body)...)))
		if !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", tail, err, want)
		}
	}
}

func TestInviteKeepsItsPool(t *testing.T) {
	pool := sample()
	pool.Labels, pool.Pool = map[string]string{"role": "render"}, true
	if got, err := Parse(pool.Encode()); err != nil || !reflect.DeepEqual(got, pool) {
		t.Errorf("Parse = %v, %v", got, err)
	}
}

func TestStoredInviteHasNoKeyToTrust(t *testing.T) {
	dir := t.TempDir()
	if err := sample().Save(dir); err != nil {
		t.Fatal(err)
	}
	if got, err := Load(dir); err != nil || got.Secret != sample().Secret || len(got.Trust) != 0 {
		t.Errorf("Load = %v, %v", got, err)
	}
}
