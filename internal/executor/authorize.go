package executor

// This file decides whether a signed bundle is for this machine.

import (
	"fmt"
	"strings"

	"pace-node/internal/format/signed"
)

// checkTrust returns all trusted keys, or an error if fingerprint is not one of them.
func (a *applier) checkTrust(fingerprint string) ([]signed.Key, error) {
	keys, err := a.home.Keys()
	switch {
	case err != nil:
		return nil, err
	case len(keys) == 0:
		return nil, ErrNoKeys
	case signed.IndexKey(keys, fingerprint) < 0:
		return nil, fmt.Errorf("%w: %s; to list this machine's keys, run on it: sudo pacectl trust",
			ErrUntrusted, fingerprint)
	}
	return keys, nil
}

// authorize decides whether this machine may run the bundle with header h, and returns the machine's labels.
// The labels decide that, so it first calls labelsAfter, which is acceptLabels or previewLabels.
// Accepted changes stay even if the bundle is refused.
func (a *applier) authorize(
	s state, h signed.Header, request Request, labelsAfter func(Request) (Labels, error),
) (_ Labels, floor string, _ error) {
	keys, err := a.checkTrust(h.Key)
	if err != nil {
		return Labels{}, "", err
	}
	if h.Fleet != request.Fleet {
		return Labels{}, "", ErrFleet
	}
	if err := a.checkIdentity(Identity{Fleet: request.Fleet, Machine: request.Machine}); err != nil {
		return Labels{}, "", err
	}

	labels, err := labelsAfter(request)
	if err != nil {
		return Labels{}, "", err
	}
	err = a.checkLimit(h.Key, labels.Assigned)
	if err == nil {
		err = checkSelector(h, request.Machine, labels.Assigned)
	}
	if err != nil {
		if labels.Refusal != "" {
			err = fmt.Errorf("%w; %s", err, labels.Refusal)
		}
		return Labels{}, "", err
	}
	return labels, floorOf(keys, h.Key), a.checkAge(s.Floors, h, keys, request.Machine, labels.Assigned)
}

// checkLimit returns an error unless a key is trusted, and may sign for a machine with these labels.
// Pass only the labels that this package has verified itself, and never labels that the node claims.
func (a *applier) checkLimit(fingerprint string, labels map[string]string) error {
	keys, err := a.checkTrust(fingerprint)
	if err != nil {
		return err
	}
	if only := signed.LimitOf(keys, fingerprint); !only.Includes(labels) {
		return fmt.Errorf("%w: its key signs only for %.80q, and this machine has accepted other labels",
			ErrNotSelected, only)
	}
	return nil
}

// checkSelector returns an error unless the bundle with header h is for this machine.
func checkSelector(h signed.Header, id string, labels map[string]string) error {
	if h.Selects(id, labels) {
		return nil
	}
	return fmt.Errorf("%w: %.80q does not match the labels that this machine has accepted; "+
		"to change them, run: pacectl label", ErrNotSelected, strings.Join(h.Only, " "))
}
