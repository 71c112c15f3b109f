package fleet

import (
	"cmp"

	"pace-node/internal/format/identity"
)

// This file records holds. A machine can have two: the fleet's hold, which an operator sets, and a local hold, which
// the machine's own administrator sets. The file also records since when a machine has been behind or unhealthy.

// The limits of a hold's reason, and of a login, in bytes.
const (
	MaxHoldReason = 120
	maxLogin      = 48
)

// Hold keeps attempts away from a machine. An attempt that has started still finishes, or reverts.
type Hold struct {
	On     bool   `json:"on,omitempty"` // the other fields are zero otherwise
	Reason string `json:"reason,omitempty"`
	Login  string `json:"login,omitempty"` // of its author; not verified
	Until  int64  `json:"until,omitempty"` // Unix seconds; 0 if only a release ends it
	Since  int64  `json:"-"`               // Unix seconds; commands do not carry it, see begunAt
}

// At returns the hold, or no hold if it has ended by now (Unix seconds).
func (h Hold) At(now int64) Hold {
	if h.Until != 0 && h.Until <= now {
		return Hold{}
	}
	return h
}

// Shortened returns the hold within the limits of the fleet's state: it cuts Reason and Login, and bounds Until.
// It also clears Since.
func (h Hold) Shortened() Hold {
	const latest = 1 << 36 // A machine may claim any time, and arithmetic with it must not overflow.
	if !h.On {
		return Hold{}
	}
	until := min(max(h.Until, 0), latest)
	return Hold{On: true, Reason: fit(h.Reason, MaxHoldReason), Login: fit(h.Login, maxLogin), Until: until}
}

// String says who holds the machine, and why.
func (h Hold) String() string {
	text := cmp.Or(h.Login, "an operator") + " holds it"
	if h.Reason != "" {
		text += ": " + h.Reason
	}
	return text
}

// SetHold replaces the fleet's hold on a machine. A hold that is not On releases the machine.
type SetHold struct {
	ID   string `json:"id"`
	Hold Hold   `json:"hold,omitzero"`
}

func (c SetHold) shortened() Payload {
	c.Hold = c.Hold.Shortened()
	return c
}

func (c SetHold) apply(tx *transaction) *refusal { return tx.editMember(c.ID, c.edit) }

func (c SetHold) edit(tx *transaction, m *Member) *refusal {
	m.Deployment.Hold = c.Hold.begunAt(tx.cmd.At)
	tx.result.Changed |= ChangedProgress

	what := ActionHold
	if !c.Hold.On {
		what = ActionRelease
	}
	tx.auditMachines(what, "", m.Deployment.Hold.Reason, AuditMachine{ID: c.ID})
	return nil
}

// SetLocalHold records the hold that a machine's own administrator has set, or its end.
type SetLocalHold struct {
	ID   string `json:"id"`
	Hold Hold   `json:"hold,omitzero"`

	Disk identity.PublicKey `json:"disk,omitzero"` // see Member.Disk
}

func (c SetLocalHold) shortened() Payload {
	c.Hold = c.Hold.Shortened()
	return c
}

func (c SetLocalHold) apply(tx *transaction) *refusal { return tx.editMember(c.ID, c.edit) }

// edit records a local hold. The audit log keeps only each machine's latest local hold.
// Otherwise one machine could push all other entries out of that log.
func (c SetLocalHold) edit(tx *transaction, m *Member) *refusal {
	if m.HasReplaced(c.Disk) {
		return nil
	}
	m.Deployment.LocalHold = c.Hold.begunAt(tx.cmd.At)
	if !c.Hold.On {
		return nil
	}

	for entry := range tx.auditLog.backward() {
		if entry.What == ActionLocalHold && entry.Subject == c.ID {
			tx.auditLog.delete(atRevision(entry.Revision))
			break
		}
	}
	tx.audit(ActionLocalHold, c.ID, m.Deployment.LocalHold.Reason)
	return nil
}

// begunAt returns the hold as the state stores it. at is the time of the command that sets the hold, and becomes Since.
func (h Hold) begunAt(at int64) Hold {
	h = h.Shortened()
	if h.On {
		h.Since = at
	}
	return h
}

// ShownHold returns the hold that people see. If a machine has both kinds, that is the one from the fleet.
func (d *Deployment) ShownHold() (hold Hold, local bool) {
	if d.Hold.On {
		return d.Hold, false
	}
	return d.LocalHold, d.LocalHold.On
}

// noteTimes updates m's BehindSince and UnhealthySince, and reports whether it has changed them.
func (tx *transaction) noteTimes(m *Member) (changed bool) {
	// note keeps the time at which a condition began, or sets it to now. If the condition is over, the time becomes 0.
	note := func(since *int64, lasts bool) {
		old := *since
		*since = 0
		if lasts {
			*since = cmp.Or(old, tx.cmd.At)
		}
		changed = changed || *since != old
	}

	deployment := &m.Deployment
	target := tx.Rollout().NewestFor(m)
	isBehind := false
	if target != nil && target.RunsOn(m) { // A push that has no script for m's system does not make m behind.
		lacksPush := deployment.Push != target.Number
		lacksChange := len(deployment.Pending) > 0 // such as a new secret or label
		// Clean is false if apply has never succeeded, or has run again since without success.
		isBehind = lacksPush || lacksChange || !deployment.Clean()
	}
	note(&deployment.BehindSince, isBehind)
	note(&deployment.UnhealthySince, deployment.Unhealthy != "")
	return changed
}
