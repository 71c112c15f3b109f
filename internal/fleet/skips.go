package fleet

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"pace-node/internal/format/selector"
)

// maxSkips limits Rollout.Skips. Beyond it, the oldest is forgotten.
const maxSkips = 256

// maxSkippedStage limits Skip.Stage: the words of a selector, and the spaces between them.
const maxSkippedStage = selector.MaxBytes + selector.MaxWords

// Skip is an operator's permission for one change to go on without one stage.
// The change's failures in that stage stay recorded, so it may still be stopped there.
type Skip struct {
	Change Change `json:"change"`
	Stage  string `json:"stage"` // its selector; but see SkipUnhealthy
}

// unhealthyStage starts the Stage of a skip for unhealthy machines. No selector of a stage can have the word
// "unhealthy". The audit log shows this text after "without the stage".
const unhealthyStage = "of machines that were unhealthy at "

// SkipUnhealthy returns the permission for c to go on despite the machines that have been unhealthy since a Unix time,
// or longer. It has the form of a stage's skip, so that voters of every version can store it.
func SkipUnhealthy(c Change, since int64) Skip {
	return Skip{Change: c, Stage: unhealthyStage + time.Unix(since, 0).UTC().Format(time.RFC3339)}
}

// UnhealthySince returns the time that was given to SkipUnhealthy. ok is false for the skip of a stage.
func (s Skip) UnhealthySince() (since int64, ok bool) {
	text, ok := strings.CutPrefix(s.Stage, unhealthyStage)
	at, err := time.Parse(time.RFC3339, text)
	return at.Unix(), ok && err == nil
}

// Skipped reports whether an operator has let c go on without a stage.
func (r *Rollout) Skipped(c Change, stage Stage) bool {
	return slices.ContainsFunc(r.Skips, func(s Skip) bool { return s.Change == c && s.Stage == stage.Only.String() })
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
	r := tx.editRollout()
	if r == nil {
		return refuse(hintRollout, "no bundle was pushed")
	}

	skips := append(without(r.Skips, func(old Skip) bool { return old == skip }), skip)
	r.Skips = skips[max(len(skips)-maxSkips, 0):]
	tx.endStop(r, r.stopping(func(f Failure) bool { return f.Change.Family() == skip.Change.Family() }), nil)
	tx.audit(ActionSkip, "", tx.NameOfChange(skip.Change)+" without the stage "+skip.Stage)
	return nil
}
