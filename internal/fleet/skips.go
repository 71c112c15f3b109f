package fleet

import (
	"cmp"
	"slices"
	"time"

	"pace-node/internal/format/selector"
	"pace-node/internal/util/slicesx"
)

// maxSkips limits Rollout.Skips. Beyond it, the oldest is forgotten.
const maxSkips = 256

// maxSkippedStage limits Skip.Stage: the words of a selector, and the spaces between them.
const maxSkippedStage = selector.MaxBytes + selector.MaxWords

// Skip is an operator's permission for one change to go on without one stage, or despite unhealthy machines.
// The change's failures in that stage stay recorded, so it may still be stopped there.
type Skip struct {
	Change Change `json:"change"`
	Stage  string `json:"stage"` // its selector
	// UnhealthySince is set in place of Stage. The skip is then for the machines that have been unhealthy since this
	// Unix time, or longer.
	UnhealthySince int64 `json:"unhealthy_since,omitempty"`
}

// unhealthyStage starts the name of the unhealthy machines, which the audit log shows like a stage.
// No selector of a stage can have the word "unhealthy".
const unhealthyStage = "of machines that were unhealthy at "

// stageName returns what the audit log shows after "without the stage".
func (s Skip) stageName() string {
	if s.UnhealthySince == 0 {
		return s.Stage
	}
	return unhealthyStage + time.Unix(s.UnhealthySince, 0).UTC().Format(time.RFC3339)
}

// SkipUnhealthy returns the skip for an AddSkip command that lets c go on despite the machines that have been unhealthy
// since a Unix time, or longer. Formats 1 and 2 lack the field, and store the skip as that of a stage.
func (v *View) SkipUnhealthy(c Change, since int64) Skip {
	skip := Skip{Change: c, UnhealthySince: since}
	if v.FormatInUse() < fieldsFormat {
		return Skip{Change: c, Stage: skip.stageName()}
	}
	return skip
}

// Skips returns the skips, oldest first. Only voters hold them. The result is read-only.
func (v *View) Skips() []Skip {
	switch r := v.Rollout(); {
	case r == nil:
		return nil
	case v.FormatInUse() < fieldsFormat:
		return slicesx.Map(r.Skips, migratedSkip)
	default:
		return r.Skips
	}
}

// Skipped reports whether an operator has let c go on without a stage.
func (r *Rollout) Skipped(c Change, stage Stage) bool {
	return slices.ContainsFunc(r.Skips, func(s Skip) bool {
		return s.Change == c && s.UnhealthySince == 0 && s.Stage == stage.Only.String()
	})
}

// AddSkip records a skip.
type AddSkip struct {
	Skip Skip `json:"skip"`
}

func (c AddSkip) apply(tx *transaction) *refusal {
	skip := c.Skip
	if refused := cmp.Or(skip.Change.check(), checkText("stage", skip.Stage, maxSkippedStage)); refused != nil {
		return refused
	}
	if skip.UnhealthySince < 0 || (skip.UnhealthySince > 0 && skip.Stage != "") {
		return refuse(hintBug, "a skip is for a stage, or for unhealthy machines")
	}
	if tx.FormatInUse() >= fieldsFormat { // The format may have risen since the leader wrote the command.
		skip = migratedSkip(skip)
	}

	r := tx.editRollout()
	if r == nil {
		return refuse(hintRollout, "no bundle was pushed")
	}

	skips := append(without(r.Skips, func(old Skip) bool { return old == skip }), skip)
	r.Skips = skips[max(len(skips)-maxSkips, 0):]
	tx.endStop(r, r.stopping(func(f Failure) bool { return f.Change.Family() == skip.Change.Family() }), nil)
	tx.audit(ActionSkip, "", tx.NameOfChange(skip.Change)+" without the stage "+skip.stageName())
	return nil
}
