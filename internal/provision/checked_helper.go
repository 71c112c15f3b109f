package provision

import (
	"errors"
	"sync/atomic"

	"pace-node/internal/provision/helper"
)

// CheckedHelper is this node's helper or default answer, with the result of its latest check.
// The Service repeats that check, and rollouts read the result too. It is safe for concurrent use.
type CheckedHelper struct {
	helper.Helper
	lastCheck atomic.Pointer[error]
}

// NewCheckedHelper checks a helper for the first time.
func NewCheckedHelper(h helper.Helper) *CheckedHelper {
	checked := &CheckedHelper{Helper: h}
	checked.refresh()
	return checked
}

func (h *CheckedHelper) refresh()       { h.lastCheck.Store(new(h.Check())) }
func (h *CheckedHelper) problem() error { return *h.lastCheck.Load() }

// Usable reports whether the latest check has passed.
func (h *CheckedHelper) Usable() bool { return h.problem() == nil }

// Configured reports whether this node was given a helper or a default answer, even a broken one.
func (h *CheckedHelper) Configured() bool { return !errors.Is(h.problem(), helper.ErrNone) }
