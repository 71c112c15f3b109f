package fleet

import "cmp"

// A repair is an attempt that the leader grants by itself, because a machine's check script keeps failing.
// The machine applies the bundle that it already has. A failed repair reverts nothing, and stops no other change.

// RepairsPerDay is how often one machine is repaired in 24 hours, at most.
const RepairsPerDay = 3

// Repairs is the record of one machine's repairs. It is replicated, so that a repair which restarts the leader does
// not reset the limits. The times are Unix seconds on the leader's clock, or 0.
type Repairs struct {
	Latest bool                 // the machine's latest attempt is a repair
	Ended  [RepairsPerDay]int64 // when the last repairs had their results, newest first
	Failed int64                // when a repair last failed; any successful attempt resets it
}

// Repairable reports whether the machine's next attempt may be a repair.
func (m *Member) Repairable() bool {
	deployment := &m.Deployment
	switch state := deployment.State; {
	case deployment.Serial == 0 || deployment.Again:
		return false
	case state == AttemptApplied:
		return deployment.Unhealthy != ""
	case state.Failed(): // Like any failed attempt, a repair is not retried if that risks a reboot loop or the quorum.
		risky := deployment.Rebooted || (state == AttemptCutOff && m.Role != RoleLearner)
		return deployment.Repairs.Latest && !risky
	default:
		return deployment.Repairs.Latest && state.Postponed()
	}
}

// recordRepair logs and counts what a report says about a repair. Call it before the report changes deployment.
func (ch *change) recordRepair(deployment *Deployment, report Report) {
	repairs := &deployment.Repairs
	if report.State == AttemptApplied {
		repairs.Failed = 0
	}
	if !repairs.Latest {
		return
	}

	now := ch.cmd.At
	countedAsMissing := repairs.Failed > repairs.Ended[0]
	switch report.State {
	case AttemptApplied:
		repairs.end(now)
		ch.audit("repair", report.ID, "")
	case AttemptFailed, AttemptCutOff:
		repairs.end(now)
		repairs.Failed = now
		deployment.Unhealthy = cmp.Or(report.Unhealthy, deployment.Unhealthy)
		ch.auditWithLine("repair-failed", report.ID, report.Error, report.LastLine)
	case AttemptMissing, AttemptOverdue: // The repair may have broken the machine, and then no result ever comes.
		if !countedAsMissing {
			repairs.Failed = now
			ch.audit("repair-failed", report.ID, "it has reported no result in time")
		}
	case AttemptNotStarted, AttemptDeferred, AttemptNeedsReboot: // The machine answers, and no script has failed.
		if countedAsMissing {
			repairs.Failed = 0
		}
	default:
	}
}

func (r *Repairs) end(now int64) {
	copy(r.Ended[1:], r.Ended[:])
	r.Ended[0] = now
}

// dropNeedlessRepair forgets a postponed or failed repair once check passes again, as when a database is back.
// A repair that has cut the machine off stays a failure, because check does not test the network.
func (d *Deployment) dropNeedlessRepair() {
	healthy := d.Serial != 0 && d.Unhealthy == ""
	if d.Repairs.Latest && healthy && (d.Unapplied() || d.State == AttemptFailed) {
		d.State = AttemptApplied
		d.Error = ""
		d.Failures = 0
	}
}
