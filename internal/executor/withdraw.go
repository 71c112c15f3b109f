package executor

// This file deletes the secrets that a machine no longer gets. That needs no signature, because it runs nothing.

import (
	"fmt"

	"pace-node/internal/executor/secrets"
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

// withdrawLateCopies follows the placing of files, which may have saved an edit with a withdrawn secret.
func (a *applier) withdrawLateCopies(s *state) error {
	if err := a.folders.secretsOf(s.LastGood).DeleteLateCopies(a.home, s.Trying.Secrets); err != nil {
		return fmt.Errorf("cannot delete the saved edits with a removed secret: %w", err)
	}
	_ = a.folders.placed.PruneRemains(a.ctx) // The next attempt tries again.
	return nil
}

// withdrawAll deletes all secrets, because the machine has left its fleet. It may join that fleet again.
func (a *applier) withdrawAll() error {
	s, _ := a.store.current() // A damaged state must not keep a secret on the machine.
	for _, b := range s.bundlesInUse() {
		for name := range b.Secrets {
			a.folders.secretsOf(b).NoteRemains(name)
		}
	}
	return secrets.DeleteAll(a.home)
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
