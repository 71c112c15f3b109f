package plan

import (
	"cmp"

	"pace-node/internal/fleet"
)

// This file decides how many machines of a group apply at once. Every change starts with one canary.
// Two machines follow, and each of their successes makes room for one more. So the number doubles with each wave.

// firstWave is how many machines of a group follow its canary at once.
const firstWave = 2

// Batch returns the most learners that apply at once, in all groups together. v must have a rollout.
func Batch(v *fleet.View) int {
	tenth := (v.Len() + 9) / 10 // rounded up
	return cmp.Or(min(v.Rollout().Newest.Batch, v.Len()), tenth)
}

// cohortKey names a cohort: the machines of one group that get the same change in the same stage.
// Each cohort has its own canary, and only successes within it let more of its machines start.
type cohortKey struct {
	group  string
	serial int64 // of the bundle that they apply
	repeat bool  // they apply it again, for example with a changed secret
	stage  int   // for the newest bundle, see Rollout.StageOf; each stage has its own canaries
}

// cohort is how far a change has come among the machines of one cohortKey.
type cohort struct {
	proven    bool // the change has succeeded here, so it needs no canary
	followers int  // successes after the canary's
	busy      int  // machines that apply, or are about to

	waitingCanary *fleet.Member // it has applied the change, and waits to reboot; may be nil
}

// width returns how many of the cohort may apply at once.
func (c *cohort) width() int {
	if !c.proven {
		return 1
	}
	return firstWave + c.followers
}

// cohortOf returns the cohort in which m applies a bundle, as a member of a group.
func (p *planner) cohortOf(m *fleet.Member, group string, serial int64, repeat bool) *cohort {
	key := cohortKey{group: group, serial: serial, repeat: repeat}
	if serial == p.rollout.Newest.Serial {
		key.stage = p.rollout.StageOf(m)
	}
	if p.cohorts[key] == nil {
		p.cohorts[key] = &cohort{}
	}
	return p.cohorts[key]
}

// joinCohort sets the fields of m that describe its attempt at b.
func (p *planner) joinCohort(m *machine, b fleet.Bundle) {
	repeat := m.Deployment.Repeats(b.Serial)
	m.cohort = p.cohortOf(&m.Member, m.group, b.Serial, repeat)
	m.maintains = repeat || b != p.rollout.Newest.Bundle
}

// countSuccess lets m vouch for the cohorts in which it has succeeded.
func (p *planner) countSuccess(m *fleet.Member) {
	deployment := &m.Deployment
	applied := deployment.State == fleet.AttemptApplied

	// New labels may have moved it into a stage for which it has not applied the bundle.
	mayHaveMoved := deployment.Again && deployment.Serial == p.rollout.Newest.Serial && p.rollout.StageOf(m) > 0
	if deployment.Proves != "" && !mayHaveMoved {
		first := p.cohortOf(m, deployment.Proves, deployment.Serial, false)
		first.proven = true

		// Machines that follow after the end of a rollout widen from the start, because much may have changed since.
		beforeTheEnd := deployment.Serial == p.rollout.LastGood.Serial && !deployment.Late
		skippedRollback := deployment.Installed != 0 // It had the files already, and ran nothing.
		if applied && !deployment.Canary && !deployment.Repeat && !beforeTheEnd && !skippedRollback {
			first.followers++
		}
	}

	requested := deployment.Repeat && !deployment.Repairs.Latest // A repair says nothing about a changed secret.
	if applied && requested && deployment.Attempt > p.rollout.Maintenance.Requested {
		again := p.cohortOf(m, deployment.Group, deployment.Serial, true)
		again.proven = true
		if !deployment.Canary {
			again.followers++
		}
	}
}

// room returns how many more machines like m may start. It is negative if slots are reserved for a later wave.
// At most half of a group applies at once, so that the other half keeps its service up.
func (p *planner) room(m *machine) int {
	group := p.group(m.group)
	return min(m.cohort.width()-m.cohort.busy, group.half()-group.busy)
}

// fitsNextWave reports whether m can start once the machines that are busy have finished.
// That holds until a whole further wave is reserved, which makes the room negative by the size of a wave.
func (p *planner) fitsNextWave(m *machine) bool {
	return p.room(m) > -min(m.cohort.width(), p.group(m.group).half())
}

// reserve takes a slot for m in its group and its cohort.
func (p *planner) reserve(m *machine) {
	p.group(m.group).busy++
	m.cohort.busy++
}
