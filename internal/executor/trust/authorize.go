package trust

// This file decides whether a signed bundle is for this machine.

import (
	"errors"
	"fmt"
	"strings"

	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
)

// Reasons to refuse something signed.
var (
	ErrNoKeys      = errors.New("this machine trusts no key; run on it: sudo pacectl trust FILE.pub")
	ErrUntrusted   = errors.New("the signing key is not trusted")
	ErrFleet       = errors.New("the bundle was signed for another fleet")
	ErrOlder       = errors.New("the bundle is outdated")
	ErrNotSelected = errors.New("it is signed for other machines")
)

// CheckKey returns the keys that count in a fleet, or an error if fingerprint is not one of them.
func (v *Verifier) CheckKey(fleet, fingerprint string) ([]signed.Key, error) {
	keys, fleets, err := v.keysAndFleets()
	switch {
	case err != nil:
		return nil, err
	case len(keys) == 0:
		return nil, ErrNoKeys
	case signed.IndexKey(keys, fingerprint) < 0:
		return nil, fmt.Errorf("%w: %s; to list this machine's keys, run on it: sudo pacectl trust",
			ErrUntrusted, fingerprint)
	case !fleets.counts(fingerprint, fleet):
		return nil, fmt.Errorf("%w in this fleet: %s; to trust it here too, run on that machine: "+
			"sudo pacectl trust FILE.pub", ErrUntrusted, fingerprint)
	}
	return fleets.filter(keys, fleet), nil
}

// AuthorizeBundle decides whether this machine may run the bundle with header h, and returns the machine's labels.
// The labels decide that, so it first calls labelsAfter, which is AcceptLabels or PreviewLabels.
// Accepted changes stay even if the bundle is refused. floor names the signer's list, for Floors.Begun.
func (v *Verifier) AuthorizeBundle(
	floors Floors, h signed.Header, claim Claim, labelsAfter func(Claim) (messages.Labels, error),
) (_ messages.Labels, floor string, _ error) {
	keys, err := v.CheckKey(claim.Fleet, h.Key)
	if err != nil {
		return messages.Labels{}, "", err
	}
	if h.Fleet != claim.Fleet {
		return messages.Labels{}, "", ErrFleet
	}
	if err := v.CheckIdentity(claim.Identity); err != nil {
		return messages.Labels{}, "", err
	}
	// A fleet with a push is established, so do not rely on the node to ask. A full disk must not block the push.
	_ = v.BindKeys(claim.Fleet)

	labels, err := labelsAfter(claim)
	if err != nil {
		return messages.Labels{}, "", err
	}
	err = v.CheckLimit(claim.Fleet, h.Key, labels.Assigned)
	if err == nil {
		err = CheckSelector(h, claim.Machine, labels.Assigned)
	}
	if err != nil {
		if labels.Refusal != "" {
			err = fmt.Errorf("%w; %s", err, labels.Refusal)
		}
		return messages.Labels{}, "", err
	}
	return labels, floorOf(keys, h.Key), v.checkAge(floors, h, keys, claim.Machine, labels.Assigned)
}

// CheckLimit returns an error unless a key counts in a fleet, and may sign for a machine with these labels.
// Pass only the labels that this package has verified itself, and never labels that the node claims.
func (v *Verifier) CheckLimit(fleet, fingerprint string, labels map[string]string) error {
	keys, err := v.CheckKey(fleet, fingerprint)
	if err != nil {
		return err
	}
	if only := signed.LimitOf(keys, fingerprint); !only.Includes(labels) {
		return fmt.Errorf("%w: its key signs only for %.80q, and this machine has accepted other labels",
			ErrNotSelected, only)
	}
	return nil
}

// CheckSelector returns an error unless the bundle with header h is for this machine.
func CheckSelector(h signed.Header, id string, labels map[string]string) error {
	if h.Selects(id, labels) {
		return nil
	}
	return fmt.Errorf("%w: %.80q does not match the labels that this machine has accepted; "+
		"read: pacectl help docs/troubleshooting.md#a-machines-labels-differ",
		ErrNotSelected, strings.Join(h.Only, " "))
}
