package executor

// This file connects package aside, which keeps the data in the folders of attempts, to the applier.

import (
	"slices"
	"time"

	"pace-node/internal/executor/scripts"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
)

// bundlesInUse returns the bundles whose scripts may still run.
func (s *state) bundlesInUse() []*unpacked {
	all := []*unpacked{s.LastGood, s.Trying, s.Rejected}
	return slices.DeleteFunc(all, func(b *unpacked) bool { return b == nil })
}

// attemptsInUse returns the attempts whose folders s needs.
func (s *state) attemptsInUse() (attempts []int64) {
	for _, b := range s.bundlesInUse() {
		attempts = append(attempts, b.Attempt)
	}
	return attempts
}

// removeUnusedFolders removes the folders that s no longer needs, and adds the data that was set aside to s.
// It ignores errors, because the next attempt calls it again.
func (a *applier) removeUnusedFolders(s *state) {
	keeper := a.folders.keeper
	for _, attempt := range keeper.Attempts() {
		if !slices.Contains(s.attemptsInUse(), attempt) {
			_ = keeper.Remove(attempt)
		}
	}
	for _, attempt := range s.attemptsInUse() {
		keeper.NoteUntouched(attempt)
	}

	sideEffects := s.Status.SideEffects
	sideEffects.SetAside = appendPaths(sideEffects.SetAside, keeper.TakeNews())
	a.noteSideEffects(s, sideEffects)
}

// noteUnrecordedFolders finds out what scripts have built in the folders that an earlier version has left.
func (a *applier) noteUnrecordedFolders(s state) {
	for _, attempt := range a.folders.keeper.Attempts() {
		a.folders.keeper.NoteUnrecorded(attempt, func() time.Time {
			switch {
			case attempt != s.Entry.Attempt: // The state has times only for the latest attempt.
				return a.journal.LogOf(attempt).LastWrite()
			case s.Status.Phase == messages.Applying:
				return time.Now()
			}
			return s.CountedUntil
		})
	}
}

// watchFolder tells the changes that a script of b makes in its folder from data. Call ended after the script.
func (r *scriptRunner) watchFolder(b *unpacked, name string, isRevert bool) (ended func()) {
	keeper := r.folders.keeper
	s, _ := r.store.current() // Scripts run only after the state was loaded.
	switch {
	case scripts.OnlyLooks(name) || name == signed.UndoScript:
		// Until check has passed, it may stop before the line that writes its log.
		learns := name == signed.CheckScript && s.Status.Phase == messages.Checking
		return keeper.Watch(b.Attempt, name, learns || (name == signed.ReadyScript && s.Status.BeforeApply))
	case isRevert || s.HasApplied: // A service may have written data since the first run.
		return keeper.WatchRevert(b.Attempt)
	}
	return func() { keeper.NoteBuilt(b.Attempt) }
}
