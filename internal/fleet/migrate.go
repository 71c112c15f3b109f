package fleet

import (
	"cmp"
	"strings"
	"time"

	"pace-node/internal/util/slicesx"
)

// Formats 1 and 2 keep some facts in a text, or only in the audit log. Format 3 has a field for each.
// Only this file reads the old forms. The first command of format 3 stores its results, so they are part of that
// format's rules. Until then, a View migrates each fact when it is asked for it, and the state keeps its bytes.
//
// These fields never move a fleet to format 3, because a pause or a resume must not rule out a rollback of an upgrade.

// fieldsFormat is the first format that has Skip.UnhealthySince, the Pause and its witnesses.
const fieldsFormat = 3

// raiseFormat makes format the format in use, unless a newer one is. v must not be published yet.
func (v *View) raiseFormat(format int) {
	if v.FormatInUse() < fieldsFormat && format >= fieldsFormat {
		v.data.Pause = v.migratedPause()
		v.data.Witnesses = v.migratedWitnesses()
		if old := v.data.Rollout; old != nil {
			v.data.Rollout = new(*old)
			v.data.Rollout.Skips = slicesx.Map(old.Skips, migratedSkip)
		}
	}
	v.data.Format = max(v.data.Format, format)
}

// migratedSkip reads the time of a skip for unhealthy machines from its Stage. It returns any other skip as it is.
func migratedSkip(old Skip) Skip {
	text, isUnhealthy := strings.CutPrefix(old.Stage, unhealthyStage)
	if !isUnhealthy {
		return old
	}
	since, err := time.Parse(time.RFC3339, text)
	if err != nil || since.Unix() <= 0 {
		return old
	}
	return Skip{Change: old.Change, UnhealthySince: since.Unix()}
}

// migratedPause reads the Pause from the audit log's entries since the latest resume.
func (v *View) migratedPause() (pause Pause) {
	var start PauseReason // of the oldest entry so far that pauses
	for entry := range v.auditLog.backward() {
		switch entry.What {
		case ActionChangesLost:
			pause.Reason = PausedByLoss
		case ActionRecover:
			start = PausedByRecovery
		case ActionQueuePause:
			start = PausedByOperator
			if pause.At == 0 {
				pause.By = entry.By
				pause.At = entry.At
			}
		case ActionQueueResume:
			pause.Reason = cmp.Or(pause.Reason, start)
			return pause
		}
	}
	return pause // The log may have dropped the entry of a loss, so start proves nothing.
}

// migratedWitnesses reads the witnesses from the audit log.
func (v *View) migratedWitnesses() []string {
	var ids []string
	for entry := range v.auditLog.backward() {
		if entry.What == ActionChangesLost {
			ids = append(ids, slicesx.Map(entry.Machines, func(m AuditMachine) string { return m.ID })...)
		}
	}
	return v.membersAmong(ids)
}
