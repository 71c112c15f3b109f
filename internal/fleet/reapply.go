package fleet

import "slices"

// This file records the requests to run apply again: an operator's "pacectl apply", and an upgrade that the helper
// asks for.

// Reapply asks a machine to apply its bundle again.
type Reapply struct {
	ID        string `json:"id"`
	Change    Change `json:"change"`               // of the kind OfApply
	SkipReady bool   `json:"skip_ready,omitempty"` // the flag --now: do not run the bundle's ready script
}

func (c Reapply) apply(tx *transaction) *refusal { return tx.editMember(c.ID, c.edit) }

func (c Reapply) edit(tx *transaction, m *Member) *refusal {
	if c.Change.Kind != OfApply {
		return refuse(hintBug, "the change is no request to apply")
	}

	if m.Deployment.Lacks(OfUpgrade) {
		// An upgrade is pending, but the operator may just have taken it out of the helper. So ask the helper again.
		tx.expireAnswer(m)
	} else {
		// Forget the last upgrade. If it has had no effect, the helper can then ask for the same version again.
		m.Deployment.Upgrade = ""
	}
	tx.request(m, c.Change)
	tx.skipReady(m, c.Change, c.SkipReady)
	return c.Change.check()
}

// SetUpgrade replaces the version of pace-node that the helper wants on a machine.
type SetUpgrade struct {
	ID      string `json:"id"`
	Version string `json:"version,omitempty"` // if empty, the last upgrade is only withdrawn
}

func (c SetUpgrade) shortened() Payload {
	c.Version = fit(c.Version, MaxVersion)
	return c
}

func (c SetUpgrade) apply(tx *transaction) *refusal { return tx.editMember(c.ID, c.edit) }

func (c SetUpgrade) edit(tx *transaction, m *Member) *refusal {
	upgrade := Change{Kind: OfUpgrade, Value: c.Version}
	if refused := upgrade.check(); refused != nil {
		return refused
	}
	r := tx.editRollout()
	if r == nil {
		return nil
	}

	earlier := Change{Kind: OfUpgrade, Value: m.Deployment.Upgrade}
	m.Deployment.Upgrade = upgrade.Value
	m.withdraw(upgrade.replaces) // Drop any earlier upgrade from m's pending changes.
	if upgrade.Value != "" {
		tx.request(m, upgrade)
	}
	// Forget the failures of the earlier upgrade, unless another machine still lacks that upgrade.
	if earlier != upgrade {
		tx.dropFailuresIfUnwanted(r, earlier, m.ID)
	}
	return nil
}

// skipReady notes that c, which m has just been asked to apply, came with --now. It does nothing unless now is set.
func (tx *transaction) skipReady(m *Member, c Change, now bool) {
	if now && slices.Contains(m.Deployment.Pending, c) {
		m.Deployment.Urgent = c
	}
}

// expireAnswer marks the helper's last answer for m as outdated, so the leader asks the helper again before m's next
// attempt. The fleet must have a rollout.
func (tx *transaction) expireAnswer(m *Member) {
	m.Deployment.AnswerExpired = tx.Revision()
	tx.editRollout().AnswerExpired = tx.Revision()
}

// HelperRevision returns the revision of the latest event after which the helper must be asked about m again.
// Such an event is a change of m's labels or row, or a call of expireAnswer, as when a stopped change continues.
func (m *Member) HelperRevision() uint64 { return max(m.InputChanged(), m.Deployment.AnswerExpired) }
