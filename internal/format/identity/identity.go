// Package identity has the ids of machines and fleets, and a machine's Ed25519 key.
// A key signs only a wire.Message, which starts with a label that says what the signature is for.
package identity

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"pace-node/internal/format/wire"
)

// MachineID returns the id with which a machine with this key joins, unless a pool's invite gives it another.
// So to find a member, look its key up. The id is a hash, because helpers hand out secrets by id, and a machine must
// not choose its own.
func (k PublicKey) MachineID() string {
	sum := sha256.Sum256(k[:])
	return hex.EncodeToString(sum[:16])
}

// ParseIDAndKey parses <id>@<key>.
func ParseIDAndKey(text string) (id string, key PublicKey, err error) {
	id, keyText, ok := strings.Cut(text, "@")
	if !ok {
		return "", key, fmt.Errorf("%q is not <id>@<key>; run sudo pace-node --print-identity on that machine", text)
	}
	if !wire.ValidID(id) {
		return "", key, fmt.Errorf("invalid id %q: use 1 to 64 of A-Z a-z 0-9 . _ -", id)
	}
	if key, err = ParsePublicKey(keyText); err != nil {
		return "", key, err
	}
	return id, key, nil
}

// FormatIDAndKey is the inverse of ParseIDAndKey.
func FormatIDAndKey(id string, key PublicKey) string { return id + "@" + key.String() }
