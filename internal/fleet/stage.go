package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/selector"
)

// A stage limits the newest bundle to the machines that a selector matches. "pacectl push --only" opens the first
// stage, and each "pacectl rollout extend" adds one. The last one selects all machines, and lets the rollout finish.
// Until then, the machines outside keep the last known good bundle.

// maxStages limits Rollout.Stages. One more stage is allowed if it selects all machines.
const maxStages = 16

// Stage is a selector with only machine ids and labels, or with only "all". See package selector.
type Stage []string

// IsAll reports whether the stage selects all machines.
func (s Stage) IsAll() bool { return len(s) == 1 && s[0] == selector.AllWord }

// Selects reports whether m is in the stage now.
func (s Stage) Selects(m *Member) bool {
	return selector.Matches(s, selector.Machine{ID: m.ID, Labels: m.Labels})
}

// String returns the selector's words.
func (s Stage) String() string { return strings.Join(s, " ") }

func (s Stage) check() *refusal {
	if len(s) > maxSelectorWords || len(strings.Join(s, "")) > maxSelectorBytes {
		return refuse("Assign a label to the machines, and select that.",
			"a stage's selector has at most %d parts and %d bytes", maxSelectorWords, maxSelectorBytes)
	}

	var r *refusal
	for _, word := range s {
		if kind := selector.KindOf(word); kind == selector.State || (kind == selector.All && !s.IsAll()) {
			return refuse("Use labels or machines.", "%q cannot be part of a stage's selector", word)
		}
		r = cmp.Or(r, checkText("selector", word, maxSelectorBytes))
	}
	return r
}

// Staged reports whether a stage is open, so that the newest bundle is only for some machines.
func (r *Rollout) Staged() bool { return len(r.Stages) > 0 && !r.Stages[len(r.Stages)-1].IsAll() }

// StageOf returns the index of the first stage that selects m, or -1 if there is none.
func (r *Rollout) StageOf(m *Member) int {
	return slices.IndexFunc(r.Stages, func(s Stage) bool { return s.Selects(m) })
}

// Includes reports whether the newest bundle is meant for m.
func (r *Rollout) Includes(m *Member) bool { return !r.Staged() || r.StageOf(m) >= 0 }

// ReleaseFor returns the release that is meant for m. It is the zero Release if m is outside the stage, and no rollout
// has finished yet. The result is read-only.
func (r *Rollout) ReleaseFor(m *Member) *Release {
	if r.Includes(m) {
		return &r.Newest
	}
	return &r.LastGood
}

// AcceptsLastGood reports whether m would run the last known good bundle. A machine refuses a bundle that is older than
// one that it has tried, unless it has reverted to that bundle.
func (r *Rollout) AcceptsLastGood(m *Member) bool {
	deployment := &m.Deployment
	neverStarted := deployment.Unapplied() && deployment.Failures == 0
	triedNewer := deployment.Serial > r.LastGood.Serial ||
		(deployment.Tried.Serial > r.LastGood.Serial && !neverStarted)
	// Until a newer bundle's reboot, Serial still names the old bundle, although the machine has not reverted to it.
	unfinished := deployment.Tried.Serial > r.LastGood.Serial && (deployment.RebootDue || deployment.AwaitsReboot())
	reverted := deployment.Serial != 0 && deployment.OwnSerial() == r.LastGood.Serial && !unfinished
	return !triedNewer || reverted
}

// LeftStage reports whether m has run a staged bundle, and is outside the stage now. It can apply no bundle, because
// the newest is not meant for it, and it refuses the last known good one.
func (r *Rollout) LeftStage(m *Member) bool { return !r.Includes(m) && !r.AcceptsLastGood(m) }

// openStage limits the new rollout r to the machines of Policy.Only, if there are any. old is the rollout before.
func (r *Rollout) openStage(old *Rollout) *refusal {
	if len(r.Newest.Only) > 0 {
		r.Stages = []Stage{r.Newest.Only}
	}
	if !r.Staged() {
		return nil
	}

	if old.Newest.Serial != 0 && !old.Done() && !old.Staged() { // Its machines could not return to the last good one.
		remedy := "If it has stopped, push a fix without --only, and choose the first machine with --canary."
		if old.LastGood.Serial != 0 {
			remedy += " To restore the last finished push, run: pacectl rollback"
		}
		return refuse(remedy, "--only is not possible while push #%d to all machines is unfinished",
			old.Newest.Number)
	}

	if old.Done() { // The machines outside still get that bundle, so its failures still count.
		for _, failure := range old.Failures {
			known := slices.ContainsFunc(r.Maintenance.Failures, func(f Failure) bool { return f.ID == failure.ID })
			if !known && len(r.Maintenance.Failures) < MaxRecordedFailures {
				r.Maintenance.Failures = append(r.Maintenance.Failures, failure)
			}
		}
	}
	return nil
}

// abortsStage reports whether the new rollout r is a rollback to the bundle that the machines outside old's stage have.
func (r *Rollout) abortsStage(old *Rollout) bool {
	return old.Staged() && !r.Staged() && old.LastGood.Serial != 0 && r.Newest.Origin.Restores == old.LastGood.Number
}

// spareUnreached lets the machines that no staged bundle has reached skip the rollback r. They already have its files.
func (ch *change) spareUnreached(r *Rollout) {
	for m := range ch.Members() {
		deployment := &m.Deployment
		unreached := deployment.Serial == r.LastGood.Serial && deployment.Tried.Serial <= r.LastGood.Serial
		if hasResult := deployment.State == AttemptApplied || deployment.State.Failed(); unreached && hasResult {
			deployment.Installed = deployment.OwnSerial()
			deployment.Serial = r.Newest.Serial
			ch.put(m)
		}
	}
}

// ExtendRollout adds a stage to the rollout of the bundle with this serial.
func ExtendRollout(serial int64, stage Stage, by string, at int64) Command {
	release := Release{Bundle: Bundle{Serial: serial}, Policy: Policy{Only: stage}}
	return Command{Kind: KindExtend, Release: release, By: by, At: at}
}

func applyExtend(ch *change, c *Command) *refusal {
	stage := c.Release.Only
	r := ch.editRollout()
	switch {
	case r == nil || !r.Staged():
		return refuse("To open one, run: pacectl push FOLDER --only=MACHINES", "no stage is open")
	case r.Newest.Serial != c.Release.Serial:
		return refuse("To see it, run: pacectl rollout", "another push has replaced the staged bundle")
	case len(stage) == 0:
		return refuse(hintMachines, "no machine is selected")
	case len(r.Stages) >= maxStages && !stage.IsAll():
		return refuse("Extend it to all machines, or push again.", "a rollout has at most %d stages", maxStages)
	}

	for m := range ch.Members() {
		if m.Deployment.Now && !r.Includes(&m) && stage.Selects(&m) {
			m.Deployment.Now = false // The operator has asked to skip the ready script of another bundle.
			ch.put(m)
		}
	}

	r.Stages = append(slices.Clone(r.Stages), stage)
	r.Spreading = false // The new stage begins with its own canaries.
	ch.audit("extend", "", fmt.Sprintf("#%d to %s", r.Newest.Number, stage))
	return stage.check()
}
