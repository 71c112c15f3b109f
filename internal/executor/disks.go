package executor

// This file flushes the disks. A data disk that was bad before an attempt or a command, and has none of pace-node's
// files, only causes a warning. Otherwise one dead disk would block every push, and the command that repairs it.

import (
	"fmt"
	"path/filepath"
	"slices"

	"pace-node/internal/executor/largefiles"
	"pace-node/internal/files/disk"
	"pace-node/internal/system/power"
)

// diskTester is a Power that can tell its disks apart. Any other Power has one disk.
type diskTester interface {
	TestDisks(folder string) (bad power.BadDisks, isOnDisk bool)
	FlushDespite(bad power.BadDisks, needed []string) (ignored []string, err error)
	FlushNeeded(needed []string) error
}

var _ diskTester = power.System{}

// testDisks returns the disks that are bad now, and whether the test has written the executor's folder to its disk.
func (a *applier) testDisks() (bad power.BadDisks, isOnDisk bool) {
	if tester, ok := a.Power.(diskTester); ok {
		return tester.TestDisks(a.home.Dir)
	}
	return power.BadDisks{}, false
}

// syncAttempt tests the disks for the new attempt in s, and makes its folder survive a power cut.
func (a *applier) syncAttempt(s *state, large []largefiles.File) error {
	var isOnDisk bool
	s.BadDisks, isOnDisk = a.testDisks()
	a.noteFailedDisks(s, s.BadDisks.Failed)
	if isOnDisk {
		return nil
	}
	return a.folders.syncAttempt(s.Trying.Attempt, large)
}

// flush writes all cached data to the disks. It is not canceled when the applier closes. Otherwise a script that has
// just restarted the node would run again.
func (a *applier) flush() error {
	s, _ := a.store.current() // The empty state ignores no disk.
	if tester, ok := a.Power.(diskTester); ok && !s.Status.Phase.Running() {
		// Between attempts, only the executor's own disks must work. They come first, because Linux reports a lost
		// write only once.
		if err := tester.FlushNeeded(a.ownFolders()); err != nil {
			return notWritten(err)
		}
		s.BadDisks, _ = a.testDisks()
	}
	_, err := a.flushDespite(s.BadDisks)
	return err
}

// prepareFlush is for a command. Call it before the command, and its result afterwards.
func (a *applier) prepareFlush() (flush func() (ignored []string, err error)) {
	bad, _ := a.testDisks()
	return func() ([]string, error) { return a.flushDespite(bad) }
}

// flushDespite returns the bad disks that it has ignored.
func (a *applier) flushDespite(bad power.BadDisks) (ignored []string, err error) {
	if tester, ok := a.Power.(diskTester); ok && len(bad.Failed)+len(bad.Slow) > 0 {
		ignored, err = tester.FlushDespite(bad, a.ownFolders())
	} else {
		err = a.Power.Flush()
	}
	if err != nil {
		return nil, notWritten(err)
	}
	return ignored, nil
}

func notWritten(err error) error {
	return fmt.Errorf("the changes could not be written to disk: %w", err)
}

// ownFolders returns the folders of the executor, of its program, and of the files that its bundles list.
func (a *applier) ownFolders() []string {
	folders := []string{a.home.Dir, filepath.Dir(a.program)}
	s, _ := a.store.current() // The empty state has no bundles.
	for _, b := range s.bundlesInUse() {
		target, _ := a.folders.targetOf(b) // Placing the files reports this error.
		for _, want := range target.Wants {
			folders = append(folders, filepath.Dir(disk.Tree{Root: a.FilesRoot}.Locate(want.Path)))
		}
	}
	slices.Sort(folders)
	return slices.Compact(folders)
}

// noteFailedDisks makes the attempt warn of disks that it ignores.
func (a *applier) noteFailedDisks(s *state, disks []string) {
	if len(disks) > 0 {
		a.Log.Warn("A disk had failed before the attempt", "disks", disks)
		s.Status.SideEffects.FailedDisks = appendPaths("", disks)
	}
}
