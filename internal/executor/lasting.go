package executor

// This file connects package checkout, which keeps the lasting folder, to the applier.
//
// The folder has the bundle whose turn it is. The swap follows ready, which runs in the attempt's own copy.
// A revert swaps back before its commands, and forward again only for undo.

import (
	"errors"
	"fmt"
	"slices"

	"pace-node/internal/executor/checkout"
	"pace-node/internal/executor/journal"
	"pace-node/internal/executor/workdir"
	"pace-node/internal/files"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
)

// bundlesInUse returns the bundles whose scripts may still run.
func (s *state) bundlesInUse() []*unpacked {
	all := []*unpacked{s.LastGood, s.Trying, s.Rejected}
	return slices.DeleteFunc(all, func(b *unpacked) bool { return b == nil })
}

// checkout returns the empty Bundle if b is nil.
func (b *unpacked) checkout() checkout.Bundle {
	if b == nil {
		return checkout.Bundle{}
	}
	return checkout.Bundle{Attempt: b.Attempt, Content: b.Content}
}

// removeUnusedFolders removes the folders of attempts that s no longer needs.
func (a *applier) removeUnusedFolders(s *state) {
	var inUse []int64
	for _, b := range s.bundlesInUse() {
		inUse = append(inUse, b.Attempt)
	}
	sideEffects := s.Status.SideEffects
	sideEffects.SetAside = appendPaths(sideEffects.SetAside, a.folders.lasting.RemoveExcept(a.ctx, inUse))
	a.noteSideEffects(s, sideEffects)
	a.folders.lasting.Lists.Forget()
	a.inBackground(a.folders.lasting.RemoveBusy) // The machine's report does not wait for this.
}

// prepareFolder readies the lasting folder for a new attempt, and changes none of its files.
// It returns a *checkout.InTheWayError if the attempt must fail.
func (a *applier) prepareFolder(s *state) error {
	lasting, good, next := a.folders.lasting, s.LastGood.checkout(), s.Trying.checkout()
	if s.LastGood == nil {
		return lasting.Test(a.ctx, next)
	}

	// An earlier version's folder holds no data if it has no scripts.
	if !lasting.HasList(good.Attempt) && s.LastGood.Files && len(s.LastGood.ScriptDigests) == 0 {
		_ = lasting.WriteEmptyList(good.Attempt) // Otherwise the folder is adopted, or is gone.
	}
	if err := lasting.Adopt(good, next); err != nil {
		return err
	}
	if lasting.CanSwap(good) {
		_ = lasting.NoteChanged(a.ctx, good, next) // Without the note, a revert moves no file that only good has.
	}
	return lasting.Test(a.ctx, next)
}

// swapForward gives the lasting folder the files of the attempt.
func (a *applier) swapForward(s *state) error {
	if a.keepsFolder(s.Trying) {
		return nil
	}
	if err := a.runner.claimLargeFiles(s.Trying, false); err != nil {
		return err
	}
	return a.folders.lasting.Swap(a.ctx, s.Trying.checkout())
}

// keepsFolder reports whether a swap to b is skipped. A script that has survived a restart keeps its files.
func (a *applier) keepsFolder(b *unpacked) bool {
	lasting := a.folders.lasting
	return !lasting.CanSwap(b.checkout()) || (lasting.Has(b.checkout()) && a.runner.slot().Pending() != "")
}

// testAfterApply fails if the scripts have changed a pushed file. The next attempt would refuse that file, so the
// canary must fail now.
func (a *applier) testAfterApply(s *state) error {
	if !a.folders.lasting.HasList(s.Trying.Attempt) {
		return nil
	}
	err := a.folders.lasting.Test(a.ctx, s.Trying.checkout())
	if changed, ok := errors.AsType[*checkout.InTheWayError](err); ok {
		return fmt.Errorf("the pushed file %s was changed during apply; "+
			"push it under another name, and let apply change a copy", changed.Files())
	}
	if err != nil {
		return err
	}
	return a.folders.lasting.NoteApplied(s.Trying.checkout())
}

// setAsideChanged moves away what has changed at pushed paths during the failed attempt.
func (a *applier) setAsideChanged(s *state) {
	moved := a.folders.lasting.SetAsideChanged(a.ctx, s.LastGood.checkout(), s.Trying.checkout(), a.secretFinder(s))
	if len(moved) == 0 {
		return
	}
	describe := func(out *journal.Recorder) (files.Outcome, error) {
		var outcome files.Outcome
		for _, file := range moved {
			fmt.Fprintf(out, "%s had changed, and is now %s\n", file.From, file.To)
			if file.Lasts {
				outcome.SetAside = append(outcome.SetAside, file.To)
			} else {
				outcome.Discarded = append(outcome.Discarded, file.From)
			}
		}
		if len(outcome.Discarded) > 0 {
			fmt.Fprintf(out, "The machine keeps such files of its last %d reverts with any.\n", checkout.KeptFailures)
		}
		return outcome, nil
	}
	outcome, output, _ := a.recordFiles(s, messages.StepPreviousFiles, describe)
	s.Status.addSection("reverting the bundle's folder", output)
	a.noteSideEffects(s, afterReverting(s.Status.SideEffects, outcome))
}

// swapBack gives the lasting folder the files of the last good bundle, if the revert may return to that bundle.
func (a *applier) swapBack(s *state) error {
	if s.LastGood == nil || s.LastGood.Fleet != s.Trying.Fleet {
		return nil
	}
	if _, refusal := a.runner.mayRun(s.LastGood); refusal != nil {
		return nil
	}
	return a.swapInRevert(s.LastGood, true)
}

func (a *applier) swapInRevert(b *unpacked, isPrevious bool) error {
	if a.keepsFolder(b) {
		return nil
	}
	if err := a.runner.claimLargeFiles(b, isPrevious); err != nil {
		return err
	}
	return a.folders.lasting.SwapInRevert(a.ctx, b.checkout())
}

// claimLargeFiles gives b good copies of its large files; see largefiles.Copies.Claim.
// It skips the folder of an earlier version, in which a changed large file may be data.
func (r *scriptRunner) claimLargeFiles(b *unpacked, isRevert bool) error {
	if !b.HasLargeFiles || !r.folders.lasting.HasList(b.Attempt) {
		return nil
	}
	return r.largeFiles.Claim(r.ctx, b.Attempt, isRevert)
}

// folderOf returns where a script of b runs. That is the attempt's own copy if it is not the turn of b.
func (r *scriptRunner) folderOf(b *unpacked, name string) string {
	s, _ := r.store.current() // Scripts run only after the state was loaded.
	isFirstReady := name == signed.ReadyScript && s.Status.BeforeApply
	if isFirstReady || !r.folders.lasting.Has(b.checkout()) {
		return r.folders.path(b.Attempt, workdir.FilesDir)
	}
	return r.folders.lasting.Path()
}

// unshareLargeFiles makes sure that a script of b finds no large file in folder that another attempt has touched.
func (r *scriptRunner) unshareLargeFiles(b *unpacked, folder string) error {
	lasting := r.folders.lasting
	if err := r.claimLargeFiles(b, false); err != nil {
		return err
	}
	if !b.HasLargeFiles || !lasting.HasList(b.Attempt) || folder != lasting.Path() {
		return nil
	}
	return lasting.Unshare(r.ctx, b.checkout())
}
