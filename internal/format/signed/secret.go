package signed

import (
	"crypto/rand"
	"errors"
	"fmt"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/format/terms"
)

// Whoever can set a password or an authorized key on a machine can take it over, just as with a script. So an operator
// signs each value. On each machine, the executor verifies the signature.

// SecretNamespace marks a signature as one for a Secret, so that it is invalid for any other kind of document.
const SecretNamespace Namespace = "pace-secret"

const (
	// MaxSecret limits a secret's value, in bytes.
	MaxSecret = 32 << 10
	// maxSignedSecret leaves room for base64 and the largest signature.
	maxSignedSecret = 48 << 10
)

// Secret is one value, as an operator signs it.
type Secret struct {
	Fleet  string `json:"fleet"`
	Name   string `json:"name"`
	Serial int64  `json:"serial"` // rises with each new value, so that a machine can refuse an older value
	Salt   string `json:"salt"`   // random, so that a hash of the signed file helps nobody to guess the value
	Value  []byte `json:"value"`
	// To selects the machines that may use the value, by ids, labels or "all".
	To []string `json:"to"`

	Signer string `json:"-"` // the key's fingerprint; set by ReadSecret
}

// SignSecret returns the signed file for a value.
func SignSecret(fleetID, name string, serial int64, value []byte, to []string, key ssh.Signer) (string, error) {
	secret := Secret{Fleet: fleetID, Name: name, Serial: serial, Salt: rand.Text(), Value: value, To: to}
	signed, err := SignDocument(SecretNamespace, secret, key)
	return string(signed), err
}

// ReadSecret verifies the signature of a secret's file. The caller must decide whether it trusts the signer.
func ReadSecret(signed string) (secret Secret, err error) {
	if len(signed) > maxSignedSecret {
		return Secret{}, errors.New("a secret is too large")
	}
	if secret.Signer, err = VerifyDocument(SecretNamespace, []byte(signed), &secret); err != nil {
		return Secret{}, fmt.Errorf("a secret is damaged or forged: %w", err)
	}
	return secret, terms.CheckSecretName(secret.Name)
}

// Authorize returns an error unless one of keys, which this machine trusts, has signed the secret for this fleet.
// A limited key may sign only for machines with certain labels, and may sign no secrets at all.
func (s Secret) Authorize(keys []Key, fleetID string) error {
	switch {
	case len(keys) == 0:
		return fmt.Errorf("the secret %s is refused, because this machine trusts no key; "+
			"run on it: sudo pacectl trust FILE.pub", s.Name)
	case IndexKey(keys, s.Signer) < 0:
		return fmt.Errorf("the secret %s is signed with %s, which this machine does not trust; "+
			"to sign it again, run: pacectl secret set %[1]s", s.Name, s.Signer)
	case len(LimitOf(keys, s.Signer)) > 0:
		return fmt.Errorf("the secret %s is signed with %s, which is a limited key; "+
			"to sign it again, run: pacectl secret set %[1]s", s.Name, s.Signer)
	case s.Fleet != fleetID:
		return fmt.Errorf("the secret %s is signed for another fleet", s.Name)
	}
	return nil
}

// RecipientsNamespace marks a signature as one for Recipients.
const RecipientsNamespace Namespace = "pace-recipients"

// Recipients says which machines get a secret, as an operator has typed it. It is signed apart from the Secret.
//
// Say a secret is for env=prod, and an operator sets a new value without naming any machines. The workstation asks the
// voter alder for the earlier recipients, and signs the new value for them. Without a signature to verify, a hacked
// alder could answer "all". The signed Secret cannot serve as the proof, because it holds the value, which not every
// operator may read.
type Recipients struct {
	Fleet  string   `json:"fleet"`
	Name   string   `json:"name"`
	Serial int64    `json:"serial"`
	To     []string `json:"to"`
}

// Sign returns the signed document.
func (r Recipients) Sign(key ssh.Signer) (string, error) {
	document, err := SignDocument(RecipientsNamespace, r, key)
	return string(document), err
}
