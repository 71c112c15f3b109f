package executor

// This file deletes the secrets that a machine no longer gets. That needs no signature, because it runs nothing.

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"pace-node/internal/executor/secrets"
	"pace-node/internal/executor/workdir"
	"pace-node/internal/files"
	"pace-node/internal/format/messages"
	"pace-node/internal/util/redact"
)

// withdraw deletes the values that update withdraws, from the folders of all bundles whose scripts may still run.
func (a *applier) withdraw(s state, update messages.SecretUpdate) error {
	for _, b := range s.bundlesInUse() {
		if err := a.folders.secretsOf(b).Withdraw(a.home, update); err != nil {
			return fmt.Errorf("cannot delete a removed secret: %w", err)
		}
	}

	// Any other scratch folder may have notes for undo, and goes in the attempt that follows.
	a.withdrawScriptsCopies(isIn(update.Delete), s.LastGood)
	return nil
}

func isIn(names []string) func(string) bool {
	return func(name string) bool { return slices.Contains(names, name) }
}

// withdrawScriptsCopies deletes the copies that scripts may have made of the secrets for which isGone is true.
// It empties the scratch folder of each of bundles that had such a secret.
// An error stops no attempt, because a mount or an open file may cause it. The next attempt tries again.
func (a *applier) withdrawScriptsCopies(isGone func(name string) bool, bundles ...*unpacked) {
	err := a.folders.lasting.DeleteFailedWith(isGone)
	for _, b := range bundles {
		if b == nil || !slices.ContainsFunc(slices.Collect(maps.Keys(b.Secrets)), isGone) {
			continue
		}
		scratch := a.folders.path(b.Attempt, workdir.ScratchDir)
		err = errors.Join(err, workdir.RemoveAll(scratch), os.MkdirAll(scratch, 0o700))
	}
	if err != nil {
		a.Log.Warn("Cannot delete a script's copy of a removed secret", "error", err)
	}
}

// secretFinder returns a Finder for the secrets that the scripts of s have got.
func (a *applier) secretFinder(s *state) *redact.Finder {
	all := redact.NewFingerprints()
	for _, b := range s.bundlesInUse() {
		for name := range b.Secrets {
			if value, has := secrets.Read(a.folders.path(b.Attempt, ""), name); has {
				all.Add(name, value)
			}
		}
	}
	return redact.NewFinder(all)
}

// withdrawLateCopies follows the placing of files, which may have saved an edit with a withdrawn secret.
// out already names that copy, so it must also say that the copy is gone.
func (a *applier) withdrawLateCopies(s *state, outcome files.Outcome, out io.Writer) error {
	defer outcome.ReportDeletedCopies(out)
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
	a.withdrawScriptsCopies(func(string) bool { return true }, s.bundlesInUse()...)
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

	a.withdrawScriptsCopies(isIn(request.Secrets.Delete), s.Trying, s.Rejected) // No attempt follows.
	return a.withdraw(s, request.Secrets)
}
