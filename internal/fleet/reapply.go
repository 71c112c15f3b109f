package fleet

import "slices"

// This file records the requests to run apply again: an operator's "pacectl apply", and an upgrade that the helper
// asks for.

// Reapply asks a machine to apply again. c is of the kind OfApply or OfUpgrade.
// To skip the bundle's ready script, set the command's Now.
func Reapply(id string, c Change) Command {
	c.Value = fit(c.Value, MaxVersion)
	return Command{Kind: KindReapply, ID: id, Change: c}
}

// WithdrawUpgrade records that the helper no longer asks a machine for another version.
func WithdrawUpgrade(id string, at int64) Command {
	return Command{Kind: KindReapply, ID: id, Change: Change{Kind: OfUpgrade}, At: at}
}

func applyReapply(ch *change, c *Command, m *Member) *refusal {
	switch c.Change.Kind {
	case OfUpgrade:
		ch.setUpgrade(m, c.Change)
	case OfApply:
		if m.Deployment.Lacks(OfUpgrade) {
			// An upgrade is pending, but the operator may just have taken it out of the helper.
			// So ask the helper again.
			ch.expireAnswer(m)
		} else {
			// Forget the last upgrade. If it has had no effect, the helper can then ask for the same version again.
			m.Deployment.Upgrade = ""
		}
		ch.request(m, c.Change)
		ch.skipReady(m, c.Change, c.Now)
	default:
		return refuse(hintBug, "the change is no request to apply")
	}
	return c.Change.check()
}

// setUpgrade replaces the version that the helper wants on m. An upgrade without a version only withdraws the last one.
func (ch *change) setUpgrade(m *Member, upgrade Change) {
	r := ch.editRollout()
	if r == nil {
		return
	}

	earlier := Change{Kind: OfUpgrade, Value: m.Deployment.Upgrade}
	m.Deployment.Upgrade = upgrade.Value
	m.withdraw(upgrade.replaces) // Drop any earlier upgrade from m's pending changes.
	if upgrade.Value != "" {
		ch.request(m, upgrade)
	}
	// Forget the failures of the earlier upgrade, unless another machine still lacks that upgrade.
	if earlier != upgrade {
		ch.dropFailuresIfUnwanted(r, earlier, m.ID)
	}
}

// skipReady notes that c, which m has just been asked to apply, came with --now. It does nothing unless now is set.
func (ch *change) skipReady(m *Member, c Change, now bool) {
	if now && slices.Contains(m.Deployment.Pending, c) {
		m.Deployment.Urgent = c
	}
}

// expireAnswer marks the helper's last answer for m as outdated, so the leader runs the helper again before m's next
// attempt. The fleet must have a rollout.
func (ch *change) expireAnswer(m *Member) {
	m.Deployment.AnswerExpired = ch.Revision()
	ch.editRollout().AnswerExpired = ch.Revision()
}

// HelperRevision returns the revision of the latest event after which the helper must be asked about m again.
// Such an event is a change of m's labels, or a call of expireAnswer, as when a stopped change that m lacks continues.
func (m *Member) HelperRevision() uint64 { return max(m.Relabeled, m.Deployment.AnswerExpired) }
