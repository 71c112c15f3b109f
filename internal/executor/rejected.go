package executor

// A rollback rejects the pushes that came after its files. A machine may have run the apply of such a push, and still
// wait for its reboot. This file cancels that reboot, and takes the apply back as a revert would.
//
// The leader names the rejected pushes, without a signature. That gives it no new power, because it can fail any
// attempt anyway, which runs undo too. The rollback's own header would not do: a fix may follow the rollback at once,
// and the machine then gets only the fix.

import (
	"errors"
	"slices"
	"time"

	"pace-node/internal/format/signed"
)

var errRolledBack = errors.New("the push was rolled back")

// noPush, in state.RebootFor, stands for a reboot that no rollback cancels.
const noPush = 0

// isAbandoned reports whether the leader has said that the attempt's own push was rolled back.
func (a *applier) isAbandoned(s *state) bool { return a.abandoned.Load() == s.Status.Attempt }

// inheritReboot passes a reboot that has not happened on to a new attempt, unless only rejected pushes need it.
func (a *applier) inheritReboot(s *state, old state, rejected []int) {
	if old.Boot != s.Boot {
		return
	}

	askers := old.RebootFor
	if old.RebootDue && len(askers) == 0 { // An earlier version has saved the state.
		askers = []int{noPush}
		if old.awaitsReboot() && a.folders.rebootRequested(&old) {
			askers = []int{old.Trying.Push}
		}
	}
	isRejected := func(push int) bool { return push != noPush && slices.Contains(rejected, push) }
	s.RebootFor = slices.DeleteFunc(slices.Clone(askers), isRejected)
	s.RebootDue = len(s.RebootFor) > 0
	s.RepeatDue = s.RebootDue && old.RepeatDue

	toUndo := old.Rejected
	if old.awaitsReboot() && isRejected(old.Trying.Push) {
		toUndo = old.Trying
	}
	if toUndo != nil && toUndo.Fleet == s.Trying.Fleet {
		s.Rejected = toUndo
	}
}

// undoRejected runs the undo of s.Rejected. Otherwise the next boot would still start a kernel that it has installed.
// A failure only goes into the output, because a bad push must not block its own rollback.
func (a *applier) undoRejected(s *state) error {
	if s.Rejected == nil {
		return nil
	}

	output, err := a.runAndFlush(s.Rejected, signed.UndoScript, s.Status.Attempt, time.Now())
	if a.ctx.Err() != nil {
		return a.ctx.Err()
	}
	if err != nil {
		s.Status.addSection("undo of "+PushName(s.Rejected.Push), output+"["+err.Error()+"]\n")
	}
	s.Rejected = nil
	a.store.saveOrRetry(*s)
	return nil
}
