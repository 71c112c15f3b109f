package fleet

import (
	"cmp"
	"slices"
	"strings"

	"pace-node/internal/format/identity"
)

// This file records in each Deployment what its machine has reported.

// Report is what the leader has learned about one machine. Its fields update the Deployment's fields of the same name.
type Report struct {
	ID        string `json:"id"`
	Unable    string `json:"unable,omitempty"` // ignored unless Attempt is 0
	Unhealthy string `json:"unhealthy,omitempty"`
	Drift     string `json:"drift,omitempty"` // ignored unless Attempt is 0, or the attempt has succeeded
	// Spreading says that a change of the machine's latest attempt is still on its way to other machines.
	// Only during that time does a check script that starts to fail count as a failure of the attempt.
	Spreading bool `json:"spreading,omitempty"`

	Attempt     uint64       `json:"attempt,omitempty"` // 0 if the report is not about an attempt
	State       AttemptState `json:"state,omitempty"`   // NoAttempt if the machine has lost its bundle
	Error       string       `json:"error,omitempty"`
	Serial      int64        `json:"serial,omitempty"` // the bundle that a failed machine is left with
	Started     bool         `json:"started,omitempty"`
	Rebooted    bool         `json:"rebooted,omitempty"`
	RebootDue   bool         `json:"reboot_due,omitempty"` // sets HalfApplied
	Seconds     int64        `json:"seconds,omitempty"`
	Boot        int64        `json:"boot,omitempty"` // differs after each boot of the machine; 0 if unknown
	Interrupted bool         `json:"interrupted,omitempty"`
	LastLine    string       `json:"last_line,omitempty"` // of the script that caused Error; only for the audit log

	// Lost is set if the machine has had a later attempt than Attempt. The other fields then describe that later one.
	Lost *LostAttempt `json:"lost,omitempty"`

	Disk identity.PublicKey `json:"disk,omitzero"` // see Member.Disk
	// AppliedName needs View.CanStoreAppliedNames. If it is set, the other fields are ignored.
	AppliedName *string `json:"applied_name,omitempty"`
}

// appliedNameFormat is the first format that has Deployment.AppliedName.
const appliedNameFormat = 3

// CanStoreAppliedNames reports whether every member can read a Report with an AppliedName.
func (v *View) CanStoreAppliedNames() bool { return v.WriteFormat() >= appliedNameFormat }

// Shortened returns the report with its texts as the state stores them.
func (r Report) Shortened() Report {
	// These three share one limit, so that many reports fit in a command.
	r.LastLine = fit(r.LastLine, maxLastLine)
	r.Drift = fit(r.Drift, maxDrift)
	r.Error = fit(r.Error, MaxLastError-len(r.LastLine)-len(r.Drift))

	r.Unable = fit(r.Unable, MaxOutcomeError)
	r.Unhealthy = fit(r.Unhealthy, maxDetail)
	if r.AppliedName != nil {
		r.AppliedName = new(fit(*r.AppliedName, MaxName))
	}
	if r.Lost != nil {
		r.Lost = new(*r.Lost)
		r.Lost.ID = fit(r.Lost.ID, maxDetail)
	}
	return r
}

// FitInCommand returns how many of the first reports one command can hold. A single report always fits.
func FitInCommand(reports []Report) int {
	const envelope = 1 << 10 // more than the rest of the command takes, in bytes

	reports = reports[:min(len(reports), MaxReports)]
	size := envelope
	for i, report := range reports {
		size += len(encodeJSON(report.Shortened())) + len(",")
		if size > MaxCommand {
			return max(i, 1)
		}
	}
	return len(reports)
}

// RecordReports records what machines have reported. FitInCommand says how many reports it can hold.
type RecordReports struct {
	Reports []Report `json:"reports"`
}

func (c RecordReports) shortened() Payload {
	c.Reports = slices.Clone(c.Reports)
	for i, report := range c.Reports {
		c.Reports[i] = report.Shortened()
	}
	return c
}

func (c RecordReports) apply(tx *transaction) *refusal {
	r := tx.editRollout()
	if r == nil {
		return refuse(hintRollout, "no bundle was pushed")
	}

	for _, report := range c.Reports {
		m, ok := tx.Member(report.ID)
		if !ok || m.HasReplaced(report.Disk) {
			continue
		}

		deployment := &m.Deployment
		unfinished := deployment.State.Open() || deployment.AwaitsReboot()
		switch {
		case report.AppliedName != nil:
			deployment.AppliedName = *report.AppliedName
		case report.Attempt == 0 && report.Lost == nil:
			tx.recordHealth(r, &m, report)
		case report.Attempt != deployment.Attempt: // The report is about an earlier attempt.
		case report.Lost != nil:
			if refused := PushChange(report.Lost.Push).check(); refused != nil {
				return refused
			}
			tx.recordLostAttempt(r, &m, report)
		case report.State == AttemptApplied && deployment.LostID != "" && unfinished:
			tx.dismissLostAttempt(r, &m, report)
		case report.State == NoAttempt && deployment.AtRest():
			tx.recordLoss(&m, report.Boot)
		case report.State != NoAttempt && unfinished:
			tx.advanceAttempt(r, &m, report)
		}
		if refused := deployment.check(); refused != nil {
			return refused
		}
		tx.put(m)
	}
	return nil
}

// recordHealth records a report that is not about an attempt.
func (tx *transaction) recordHealth(r *Rollout, m *Member, report Report) {
	deployment := &m.Deployment
	hadSucceeded := deployment.succeeded()
	deployment.Unable = report.Unable
	deployment.Unhealthy = report.Unhealthy
	deployment.Drift = report.Drift

	// A failed repair no longer matters once check passes again, as when a database is back.
	// A repair that has cut the machine off stays a failure, because check does not test the network.
	repairFailed := deployment.Repair && deployment.State == AttemptFailed
	hasHealthyBundle := deployment.Unhealthy == "" && deployment.HasBundle()
	if repairFailed && hasHealthyBundle {
		deployment.State = AttemptApplied
		deployment.Error = ""
		deployment.SucceededIn = deployment.Group
	}

	recovered := !hadSucceeded && deployment.succeeded()
	turnedUnhealthy := hadSucceeded && !deployment.succeeded()
	if recovered || (turnedUnhealthy && report.Spreading) {
		var failedBefore []Change // It stays empty, because it matters only when an attempt ends.
		tx.updateFailures(r, m, failedBefore)
	}
}

// advanceAttempt records a report about m's latest attempt, which has not finished before.
func (tx *transaction) advanceAttempt(r *Rollout, m *Member, report Report) {
	deployment := &m.Deployment
	failedBefore := deployment.FailedWith
	isNews := report.State != deployment.State
	if isNews {
		deployment.StateSince = tx.cmd.At
	}
	deployment.State = report.State
	deployment.Error = report.Error
	deployment.Rebooted = deployment.Rebooted || report.Rebooted
	deployment.Started = report.State.Open() && (report.Started || deployment.Rebooted)
	deployment.Seconds = report.Seconds

	hasResult := !report.State.Open() && !report.State.Postponed()
	waitsToReboot := report.State == AttemptDeferred && report.RebootDue
	if hasResult || waitsToReboot {
		deployment.noteBegun(r, deployment.AttemptPush)
		deployment.HalfApplied = waitsToReboot
		// An attempt can fail before apply, as in its ready script. The machine then still has parts of a bundle.
		deployment.Interrupted = report.Interrupted && (waitsToReboot || report.State.Failed())
		if waitsToReboot {
			deployment.Rebooted = false // The machine had announced a reboot, but then deferred it.
		}
	}
	if hasResult {
		tx.noteRerun(r, m)
		deployment.Ended = tx.cmd.At
		if deployment.SkipsReady() { // A retry may come hours later, so it asks ready.
			deployment.Urgent = Change{}
		}
	}
	if report.State == AttemptApplied {
		deployment.Unhealthy = report.Unhealthy
		deployment.Drift = report.Drift
		deployment.Boot = report.Boot
		if isFirst := deployment.Push == 0 && deployment.Previous == 0; isFirst && deployment.succeeded() {
			tx.noteFirstSuccess(r, deployment)
		}
		deployment.succeed(r)
	} else if hasResult || waitsToReboot {
		deployment.SucceededIn = "" // Scripts may have changed the machine, so its last success no longer counts.
	}

	// A repeated report must not bring back a failure that an operator has dismissed with "rollout resume".
	// An attempt with Adopt runs no script, so it neither causes nor ends a failure.
	if isNews && !deployment.Adopt {
		tx.updateFailures(r, m, failedBefore)
	}

	switch {
	case report.State.Failed() && deployment.Repair:
		deployment.Unhealthy = cmp.Or(report.Unhealthy, deployment.Unhealthy)
		tx.auditWithLine(ActionRepairFailed, m.ID, report.Error, report.LastLine)
	case report.State.Failed():
		deployment.Serial = report.Serial
		deployment.FailedWith = ChangesOf(deployment.Carried)
		tx.auditWithLine(ActionApplyFailed, m.ID, report.Error, report.LastLine)
	case report.State == AttemptApplied && deployment.Repair:
		tx.audit(ActionRepair, m.ID, "")
	}
}

// ChangesOf returns the change of each part.
func ChangesOf(parts []Part) (changes []Change) {
	for _, part := range parts {
		changes = append(changes, part.Change)
	}
	return changes
}

// noteBegun adds a push to Begun. A machine refuses a push that is older than one that it has tried,
// so the leader must know those pushes.
//
// It drops an older push if the latest push selects all of that push's machines. Say birch has tried #42 for env=prod,
// and now tries #43 for all machines. #43 selects birch whatever its labels are, so Begun needs only #43.
func (d *Deployment) noteBegun(r *Rollout, number int) {
	tried := r.Push(number)
	isObsolete := func(c Change) bool {
		old := r.Push(int(c.Number))
		if old == nil { // The voters no longer keep that push.
			return true
		}
		return tried != nil && old.Number <= tried.Number && tried.Only.covers(old.Only)
	}
	d.Begun = append(without(d.Begun, isObsolete), PushChange(number))
	d.Begun = d.Begun[max(0, len(d.Begun)-maxBegun):]
}

// succeed records that the machine has all that its latest attempt carried.
func (d *Deployment) succeed(r *Rollout) {
	// The voters keep a limited number of pushes. After very many pushes during one attempt, its own push may be gone.
	push := cmp.Or(r.Push(d.AttemptPush), &Push{})
	if push.FilesPush != d.FilesPush {
		d.Previous = d.Push
	}
	d.Push = d.AttemptPush
	d.FilesPush = push.FilesPush
	d.Serial = push.Serial
	d.JoinedAfter = 0

	// A machine that only adopts a new signature runs no script, so it proves nothing new.
	if !d.Adopt {
		if d.Attempt > d.AnswerChanged {
			d.AnswerChanged = 0
		}
		d.SucceededIn = d.Group
		d.CreditedPush = d.PushToCredit
		d.Pending = without(d.Pending, d.Carries)
		d.FailedWith = nil
		d.BehindSince = 0
		d.Certificate = d.AttemptCertificate
		if d.AttemptRenews() {
			d.RenewalRevision = 0
		}
	}
}

// forgetBundle records that the machine has no bundle. It keeps all other fields, such as holds and requests.
// It also keeps the certificate, which a web server may still use.
func (d *Deployment) forgetBundle() {
	d.Previous = cmp.Or(d.Push, d.Previous)
	d.LastSuccess = LastSuccess{}
	d.SinceSuccess = SinceSuccess{}
	d.Health = Health{}
	d.LatestAttempt = LatestAttempt{}

	d.AttemptCertificate = Certificate{}
	d.JoinedAfter = 0
	d.AppliedName = ""
}

// recordLoss records that m has lost its bundle. boot is the Report.Boot with which it has reported that.
func (tx *transaction) recordLoss(m *Member, boot int64) {
	old := m.Deployment
	m.Deployment.forgetBundle()

	// Some disks return to an image at each boot, as on a lab PC. Such a machine may apply again at once.
	// But if it rebooted during the attempt, apply itself may cause the loss, and retrying at once would loop.
	// The machine then waits for the retry schedule.
	bootedSince := old.Boot != 0 && boot != 0 && boot != old.Boot
	m.Deployment.DueNow = bootedSince && old.State == AttemptApplied && !old.Rebooted

	tx.audit(ActionBundleLost, m.ID, "")
}

// OptedOut is the Deployment.Unable of a machine that refuses bundles on purpose. Any other value is a fault.
const OptedOut = "it runs with --provision-mode=never"

// ExecutorDown starts the Deployment.Unhealthy of a machine whose executor does not work. The cause follows it.
const ExecutorDown = "cannot run bundles: "

// IsExecutorDown reports whether a machine is unhealthy because of its executor, and not because its check fails.
// Such a machine can neither start an attempt nor read the output of an earlier one.
func IsExecutorDown(unhealthy string) bool { return strings.HasPrefix(unhealthy, ExecutorDown) }
