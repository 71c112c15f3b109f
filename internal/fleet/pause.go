package fleet

import "slices"

// This file records why the rollout is paused. The pause itself is SettingRolloutPaused, which learners hold too.

// Pause says why the rollout is paused. It is zero from an operator's resume until the next pause.
type Pause struct {
	// Reason is what has started the pause. A later loss replaces it, because a loss needs the most care.
	// It is empty if the state does not know it, as after the audit log of format 2 has dropped the entries.
	Reason PauseReason `json:"reason,omitempty"`
	// By and At are the acting key and the Unix time of the latest Set command. A recovery sets neither.
	By string `json:"by,omitempty"`
	At int64  `json:"at,omitempty"`
}

// PauseReason is a reason for a pause.
type PauseReason string

// The reasons for a pause.
const (
	PausedByOperator PauseReason = "operator"
	PausedByRecovery PauseReason = "recovery"
	// PausedByLoss means that the only voter has lost changes. The leader records it just before it pauses.
	PausedByLoss PauseReason = "loss"
)

// Pause returns why the rollout is paused. Only voters hold that.
func (v *View) Pause() Pause {
	if v.FormatInUse() < fieldsFormat {
		return v.migratedPause()
	}
	return v.data.Pause
}

// Witnesses returns the sorted ids of the members that have shown a loss of changes, and so have caused a pause.
// Only voters hold them.
func (v *View) Witnesses() []string {
	if v.FormatInUse() < fieldsFormat {
		return v.migratedWitnesses()
	}
	return v.membersAmong(v.data.Witnesses)
}

// membersAmong returns those of ids that belong to members, sorted and without repeats.
func (v *View) membersAmong(ids []string) []string {
	members := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return v.members.get(id) == nil })
	slices.Sort(members)
	return slices.Compact(members)
}

// pause pauses the rollout, unless it is paused already.
func (tx *transaction) pause(reason PauseReason) {
	if tx.FormatInUse() >= fieldsFormat {
		if !tx.Bool(SettingRolloutPaused) && tx.data.Pause.Reason == "" {
			tx.data.Pause.Reason = reason
		}
		if reason == PausedByOperator {
			tx.data.Pause.By = tx.cmd.By
			tx.data.Pause.At = tx.cmd.At
		}
	}
	tx.putSetting(SettingRolloutPaused, "true")
}

// resume ends the pause, whatever its reason.
func (tx *transaction) resume() {
	tx.putSetting(SettingRolloutPaused, "")
	tx.data.Pause = Pause{}
	tx.data.Recovery.Paused = false
}

// noteLoss records that the witnesses have had changes that the only voter has lost.
func (tx *transaction) noteLoss(witnesses []string) {
	if tx.FormatInUse() >= fieldsFormat {
		tx.data.Pause.Reason = PausedByLoss
		tx.data.Inventory.InDoubt = tx.HasInventory()
		tx.data.Witnesses = tx.membersAmong(slices.Concat(tx.data.Witnesses, witnesses))
	}
}
