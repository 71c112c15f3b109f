package executor

// This file deletes the secrets that a machine no longer gets. That needs no signature, because it runs nothing.

import (
	"fmt"

	"pace-node/internal/format/messages"
)

// withdraw deletes the values that update withdraws, from the folders of all bundles whose scripts may still run.
func (a *applier) withdraw(s state, update messages.SecretUpdate) error {
	for _, b := range s.bundlesInUse() {
		if err := a.folders.secretsOf(b).Withdraw(a.home, update); err != nil {
			return fmt.Errorf("cannot delete a removed secret: %w", err)
		}
	}
	return nil
}

// withdrawWithoutAttempt is for a machine that no push selects any more. The placed files stay.
func (a *applier) withdrawWithoutAttempt(request Request) error {
	s, err := a.store.current()
	if err != nil {
		return err
	}
	if s.Status.Phase.Running() {
		return ErrBusy
	}

	// The new labels end the old bundle's check, which could fail without its secret.
	labelsErr := a.verifier.CheckIdentity(request.claim().Identity)
	if labelsErr == nil {
		_, labelsErr = a.verifier.AcceptLabels(request.claim())
	}
	if labelsErr != nil {
		a.Log.Warn("Cannot accept the new labels", "error", labelsErr)
	}

	return a.withdraw(s, request.Secrets)
}
