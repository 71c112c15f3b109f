package signed

import (
	"errors"
	"fmt"

	"golang.org/x/crypto/ssh"
)

// ConfirmationNamespace marks a signature as that of a Confirmation, so no other signed document can pass for one.
const ConfirmationNamespace Namespace = "pace-recover"

const (
	// MaxConfirmation limits the bytes of a signed Confirmation. It leaves room for a large RSA key.
	MaxConfirmation = 8 << 10
	// MaxConfirmationSerial limits Confirmation.Serial. A later Confirmation needs a higher serial, which must
	// not overflow an int64.
	MaxConfirmationSerial = 1 << 62
)

// Confirmation is what "pacectl recover --confirm" signs. After a fleet has lost most voters and was recovered on one
// machine, the Confirmation tells the other machines to follow that new voter.
//
// Any machine can run a recovery, even a hacked one. So the operator types the new voter's key, and pacectl does not
// take it from a machine. Package membership/succession has the rules for when a machine accepts a Confirmation.
type Confirmation struct {
	Fleet string `json:"fleet"` // the fleet's id
	Key   string `json:"key"`   // the machine key of the new voter
	// Serial orders confirmations: a machine obeys the one with the highest serial. It is the signing time in Unix
	// seconds, or higher if that is needed to exceed an earlier Confirmation's serial.
	Serial int64 `json:"serial"`

	Signer string `json:"-"` // the signing key's fingerprint; set by ReadConfirmation
}

// Sign returns the signed document.
func (c Confirmation) Sign(key ssh.Signer) (string, error) {
	document, err := SignDocument(ConfirmationNamespace, c, key)
	return string(document), err
}

// ReadConfirmation verifies the signature of a document. The caller must decide whether it trusts the signer.
func ReadConfirmation(document string) (c Confirmation, err error) {
	if len(document) > MaxConfirmation {
		return Confirmation{}, errors.New("the confirmation is too large")
	}
	if c.Signer, err = VerifyDocument(ConfirmationNamespace, []byte(document), &c); err != nil {
		return Confirmation{}, fmt.Errorf("the confirmation is damaged or forged: %w", err)
	}

	if c.Serial <= 0 || c.Serial > MaxConfirmationSerial {
		return Confirmation{}, errors.New("the confirmation has an invalid serial")
	}
	return c, nil
}
