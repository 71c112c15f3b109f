package fleet

import "slices"

// A maintenance attempt is one that does not spread the newest bundle. The machine applies its bundle again, because
// its secrets or labels have changed or an operator has asked. Or it catches up with the last known good bundle.
//
// A changed secret can break apply just as a push can. So maintenance has its own canaries and its own failures.

// Maintenance is what all maintenance attempts share.
type Maintenance struct {
	// Requested is the revision of the latest request to apply again. Earlier successes say nothing about it.
	Requested uint64    `json:"requested,omitempty"`
	Failures  []Failure `json:"failures,omitempty"` // oldest first
}

// Repeats reports whether an attempt at the bundle with this serial would apply it again, after an earlier success.
func (d *Deployment) Repeats(serial int64) bool {
	return d.Serial == serial || (d.Repeat && d.Tried.Serial == serial)
}

// Concerns reports whether the failure of a maintenance attempt can keep m waiting.
func (f Failure) Concerns(m *Member) bool {
	bothVoters := f.Effect == StopsVoters && m.Role != RoleLearner
	return f.Effect == Counts || bothVoters || f.Group == m.Group()
}

// maintenanceEffect returns what m's latest attempt, a maintenance attempt, does to those of other machines.
func maintenanceEffect(m *Member) Effect {
	deployment := &m.Deployment
	switch state := deployment.State; {
	case deployment.Repairs.Latest, state == AttemptApplied, state == AttemptRunning, state.Postponed():
		return NoEffect
	case m.Role != RoleLearner:
		return StopsVoters
	case deployment.Canary:
		return StopsGroup
	case state == AttemptNeedsReboot:
		return NoEffect
	}
	return Counts
}

// noteRequest records that the current command asks machines to apply again. Call it before changing the first of them.
// It forgets the failures that keep no machine waiting, so that an old failure does not stop an unrelated change.
func (ch *change) noteRequest() {
	if old := ch.Rollout(); old == nil || old.Maintenance.Requested == ch.Revision() {
		return
	}

	r := ch.editRollout()
	r.Maintenance.Requested = ch.Revision()
	r.Maintenance.Failures = slices.DeleteFunc(r.Maintenance.Failures, func(f Failure) bool {
		for m := range ch.Members() {
			if m.ID != f.ID && f.Concerns(&m) && r.awaitsMaintenance(&m) {
				return false
			}
		}
		return true
	})
}

// awaitsMaintenance reports whether m may be due for a maintenance attempt, now or when it is online again.
func (r *Rollout) awaitsMaintenance(m *Member) bool {
	deployment := &m.Deployment
	lacksLastGood := max(deployment.Serial, deployment.Tried.Serial) < r.LastGood.Serial && r.LastGood.RunsOn(m)
	requested := deployment.Tried.Serial != 0 && (deployment.Again || deployment.State.Postponed())
	return (requested || lacksLastGood) && !deployment.Held && deployment.Unable == "" && !r.LeftStage(m)
}

// forgetMaintenanceFailures forgets the failures that a change may correct: those of the machines that it affects.
// It also forgets those of removed machines, which can never succeed.
func (ch *change) forgetMaintenanceFailures(affected func(*Member) bool) {
	if ch.Rollout() == nil {
		return
	}

	r := ch.editRollout()
	r.Maintenance.Failures = slices.DeleteFunc(r.Maintenance.Failures, func(f Failure) bool {
		m, member := ch.Member(f.ID)
		return !member || affected(&m)
	})
}
