package identity

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"pace-node/internal/format/wire"
)

var (
	// ErrSmallOrder means that signatures for the key can be made without a secret.
	ErrSmallOrder = errors.New("weak key: it has small order, so anybody could sign with it")

	errNotCanonical = errors.New("invalid key: its encoding is not canonical")
	errKeyText      = errors.New("a key has 43 characters of base64url; run sudo pacectl key on that machine")
)

// PublicKey is an Ed25519 public key.
type PublicKey [32]byte

// String returns the key in unpadded base64url.
func (k PublicKey) String() string { return base64.RawURLEncoding.EncodeToString(k[:]) }

// ParsePublicKey is the inverse of String. It accepts only one spelling of each key, and applies Check.
func ParsePublicKey(text string) (PublicKey, error) {
	// Check the length of the text too. The decoder skips line breaks, so a longer text can give the same key.
	const textLength = 43
	raw, err := base64.RawURLEncoding.Strict().DecodeString(text)
	rightLength := len(text) == textLength && len(raw) == ed25519.PublicKeySize
	if err != nil || !rightLength {
		return PublicKey{}, fmt.Errorf("invalid key %.64q: %w", text, errKeyText)
	}

	key := PublicKey(raw)
	if err := key.Check(); err != nil {
		return PublicKey{}, fmt.Errorf("%q: %w", text, err)
	}
	return key, nil
}

// MarshalText implements encoding.TextMarshaler.
func (k PublicKey) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *PublicKey) UnmarshalText(text []byte) (err error) {
	*k, err = ParsePublicKey(string(text))
	return err
}

// IsZero reports whether k is the zero value, which is not a valid key.
func (k PublicKey) IsZero() bool { return k == PublicKey{} }

var (
	// prime is 2²⁵⁵−19, little-endian. Ed25519 computes coordinates modulo this number.
	prime = fromHex("edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f")
	// smallOrderY holds the y coordinates of the eight points of small order: those that give the curve's neutral
	// point when multiplied by 8. Three pairs of them differ only in the sign of x, so five values cover all eight.
	smallOrderY = []PublicKey{
		{0}, {1},
		fromHex("ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"),
		fromHex("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05"),
		fromHex("c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a"),
	}
)

func fromHex(s string) PublicKey {
	b, _ := hex.DecodeString(s) // s is a constant.
	return PublicKey(b)
}

// Check refuses two kinds of key that crypto/ed25519 accepts. For a point of small order, anybody can forge a
// signature. A non-canonical key has a y coordinate of prime or more, and so is a second spelling of another key.
func (k PublicKey) Check() error {
	y := k
	y[31] &= 0x7f // A key is a y coordinate and a sign bit.

	// All bytes of prime but the lowest are at their maximum. So y reaches prime only if those bytes are equal, and its
	// lowest byte is at least as large.
	atLeastPrime := y[0] >= prime[0] && bytes.Equal(y[1:], prime[1:])

	switch {
	case slices.Contains(smallOrderY, y):
		return ErrSmallOrder
	case atLeastPrime:
		return errNotCanonical
	}
	return nil
}

// PrivateKey is a machine's identity key.
type PrivateKey struct{ key [ed25519.PrivateKeySize]byte }

// NewPrivateKey derives a key from a random seed.
func NewPrivateKey(seed [32]byte) PrivateKey {
	return PrivateKey{key: [ed25519.PrivateKeySize]byte(ed25519.NewKeyFromSeed(seed[:]))}
}

// Public returns the public key, which crypto/ed25519 stores after the seed.
func (k PrivateKey) Public() PublicKey { return PublicKey(k.key[ed25519.SeedSize:]) }

// Seed returns the secret to store.
func (k PrivateKey) Seed() [32]byte {
	return [32]byte(k.key[:ed25519.SeedSize])
}

// Ed25519 returns the key for crypto/tls and crypto/x509. The result is a copy, because k is passed by value.
func (k PrivateKey) Ed25519() ed25519.PrivateKey { return k.key[:] }

// Format prints only the public key, so that the secret cannot end up in a log.
func (k PrivateKey) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "private key of %s", k.Public()) }

// Sign signs m.
func (k PrivateKey) Sign(m wire.Message) [64]byte { return [64]byte(ed25519.Sign(k.key[:], m.Bytes())) }

// Verify reports whether signature is k's signature of m. It refuses keys that fail Check.
// It also refuses an empty Message, because every real one starts with a text that names the signature's purpose.
func Verify(k PublicKey, m wire.Message, signature [64]byte) bool {
	if len(m.Bytes()) == 0 || k.Check() != nil {
		return false
	}
	return ed25519.Verify(k[:], m.Bytes(), signature[:])
}
