package fleet

import (
	"cmp"
	"slices"
	"strings"
)

// This file records each machine's part in the rollout.
//
// A canary is the first machine of its group to try a change.
// The leader grants an attempt with one command, and later records the machine's reports with other commands.
// A machine "lacks" the changes that it has not succeeded with yet.
// An attempt "carries" those of them that it tries to apply.
//
// Two types have similar names. A Change is what machines apply, such as a push or a label.
// A change, always named ch, is the edit that one command makes to the fleet's state.

// The most reports, and the most granted attempts, that one command may hold.
const (
	MaxReports = 32
	MaxGrant   = 256
)

// maxLastLine limits the last line of a failed script, in bytes.
const maxLastLine = 200

// maxDrift limits the names of a machine's drifted files, in bytes.
const maxDrift = 256

// maxGroup limits a group's name, in bytes.
const maxGroup = 80

// maxBegun limits Deployment.Begun. Only the pushes of limited keys can exceed it. The oldest entries then go, and the
// machine itself still refuses what is too old.
const maxBegun = MaxPushes + 1

// AttemptState is what the fleet knows about an attempt: one try of one bundle on one machine.
// The leader grants each attempt. A change of state costs a commit, so the finer messages.Phase is not replicated.
type AttemptState int

// The states of an attempt. The numbers are stored and sent.
const (
	NoAttempt          AttemptState = iota
	AttemptRunning                  // granted, and without a result
	AttemptOverdue                  // still running, and has taken far longer than the canary's attempt
	AttemptMissing                  // the machine stopped answering, and may still be running it
	AttemptNeedsReboot              // apply asked for a reboot, and the machine cannot reboot by itself
	AttemptNotStarted               // no script has run, which is the machine's problem and not the bundle's
	AttemptApplied
	AttemptFailed
	AttemptCutOff   // failed, but only because the machine lost its network
	AttemptDeferred // the bundle's ready script said "not now", or the reboot would disturb somebody
)

// Open reports whether a script of the attempt may be running.
func (s AttemptState) Open() bool {
	return s == AttemptRunning || s == AttemptOverdue || s == AttemptMissing
}

// Postponed reports whether the attempt has ended without a result.
// Such an attempt counts neither for nor against the bundle, and the leader grants another one later.
func (s AttemptState) Postponed() bool { return s == AttemptNotStarted || s == AttemptDeferred }

// Failed reports whether the machine tried the bundle and gave up.
func (s AttemptState) Failed() bool { return s == AttemptFailed || s == AttemptCutOff }

// Part is a change that an attempt carries, because the machine has not succeeded with it yet.
type Part struct {
	Change
	// Stops says which machines would not get the change if this attempt fails. It is set only for the change's canary.
	// It is StopsAll, or only StopsGroup (the canary's own group) if other groups have already gone ahead.
	Stops Scope `json:"stops,omitempty"`
}

// IsCanary reports whether the change had not worked in the machine's group yet.
func (p Part) IsCanary() bool { return p.Stops != StopsNobody }

func (p Part) check() *refusal {
	if p.Stops < StopsNobody || p.Stops > StopsAll {
		return refuse(hintBug, "the scope is out of range")
	}
	return p.Change.check()
}

// Deployment is one machine's bundle, health and latest attempt. Only voters hold it. Its slices are read-only.
// Pushes are given by their numbers. List a new field in fields.go too.
type Deployment struct {
	// Its last success.
	Push      int // 0 if it never had one, or has lost its bundle
	FilesPush int // the number of the first push that had the same files as Push
	Previous  int // the last push that it had with other files than Push; while Push is 0, the one that it has lost

	// What that success proves. Other machines of the group need no canary for a change that has worked here.
	SucceededIn  string // the group in which its scripts succeeded; empty if apply has run again without success
	CreditedPush int    // the push that the success counts for; see Attempt.PushToCredit
	Boot         int64  // identifies the boot in which it succeeded; see Report.Boot

	// The certificates from the helper; see certificate.go.
	Certificate        Certificate // of its last success
	AttemptCertificate Certificate // of its latest attempt
	RenewalRevision    uint64      // when it has stored a renewed one; 0 once apply has succeeded with that

	// What it reports.
	Serial    int64  // the signed version number of its bundle; 0 if it has none, or reverting failed
	Unhealthy string // why that bundle's check script fails
	Drift     string // names that bundle's files that somebody has changed; it never counts against a change
	Unable    string // why the machine does not accept its next bundle, such as not trusting its key

	// UnhealthyBeforeRerun is set if the scripts ran again while check failed, and a later stage lacked a change.
	// For the later stages, the machine then stays unhealthy until a push or apply succeeds; see noteRerun.
	UnhealthyBeforeRerun bool

	// What it lacks, and has tried.
	Pending    []Change // what it lacks, apart from its push; incomplete while Push is 0, so use View.Pending
	FailedWith []Change // what its last failed attempt carried, until one succeeds
	Begun      []Change // the pushes that it has tried, oldest first; see noteBegun

	// Its latest attempt. Attempt describes the fields that the two types share.
	Attempt      uint64 // the revision that granted it
	GrantedIn    string // the Recovery.ID at that revision
	LostID       string // the machine's id for it, if a recovery has lost its grant; see LostAttempt
	AttemptPush  int
	PushToCredit int
	Carried      []Part
	Adopt        bool
	Repair       bool
	Retries      int
	Group        string // the machine's group at the grant; its labels may change later
	State        AttemptState
	Error        string
	Rebooted     bool
	RebootDue    bool  // apply has run in this attempt or an earlier one, and its reboot was deferred
	Interrupted  bool  // only with RebootDue: a reboot cut apply short, and running apply again was deferred
	Seconds      int64 // how long the machine worked on it; see Started for an open attempt
	Ended        int64 // when an attempt last had a result, in Unix seconds on the leader's clock

	// Requests from operators and from the helper, which is the program that provisions machines.
	Retry   bool   // start at once, although the target has not changed since the last attempt
	Urgent  Change // the machine's latest change, if that came with --now and has no result yet; see SkipsReady
	Upgrade string // the version of pace-node that the helper wants apply to install
	Secrets uint64 // the revision at which its secrets last changed

	AnswerExpired uint64 // the revision at which the helper's answer last expired; see HelperRevision
	AnswerChanged uint64 // the revision at which that answer last changed; 0 once apply has succeeded with it

	Hold      Hold // from the fleet: grant no attempts
	LocalHold Hold // from the machine's own administrator, as last reported; its Until is by the machine's clock

	// Unix seconds on the leader's clock, or 0.
	StateSince     int64 // when State last changed
	BehindSince    int64 // since when it lacks a change; further changes do not renew that
	UnhealthySince int64

	// JoinedAfter is the fleet's newest push when the machine joined. It is 0 once the machine has had a bundle.
	JoinedAfter int
}

func (d *Deployment) succeeded() bool { return d.State == AttemptApplied && d.Unhealthy == "" }

// Repairable reports whether the machine's check script fails, or its files have drifted.
func (d *Deployment) Repairable() bool { return d.Unhealthy != "" || d.Drift != "" }

// Clean reports whether apply has succeeded, and has not run since.
func (d *Deployment) Clean() bool { return d.SucceededIn != "" }

// AtRest reports whether the machine should have the bundle of its last success, and runs no script.
func (d *Deployment) AtRest() bool { return d.Clean() && !d.State.Open() }

// HasUntestedAnswer reports whether the helper's answer has changed since the machine's last success.
// It is false before the first success, when the bundle is just as new to the machine as the answer.
func (d *Deployment) HasUntestedAnswer() bool { return d.Push != 0 && d.AnswerChanged != 0 }

// Lost reports whether the fleet has forgotten the machine's bundle, and has granted no attempt since.
// Either the machine has lost that bundle, or a recovery has lost the machine's latest attempts.
func (d *Deployment) Lost() bool { return d.State == NoAttempt && d.Attempt != 0 }

// Carries reports whether the latest attempt carries c.
func (d *Deployment) Carries(c Change) bool {
	return slices.ContainsFunc(d.Carried, func(part Part) bool { return part.Change == c })
}

// SkipsReady reports whether the latest attempt runs without asking the bundle's ready script.
//
// --now belongs to one change. Say a secret was set with --now, and birch has not applied it yet. If birch then gets a
// label or a push, it asks ready again, because whoever made that change did not ask to disturb birch.
func (d *Deployment) SkipsReady() bool { return d.Carries(d.Urgent) }

// Lacks reports whether a change of this kind is pending.
func (d *Deployment) Lacks(kind ChangeKind) bool {
	return slices.ContainsFunc(d.Pending, func(c Change) bool { return c.Kind == kind })
}

// IsCanary reports whether the latest attempt is the canary of any change.
func (d *Deployment) IsCanary() bool { return slices.ContainsFunc(d.Carried, Part.IsCanary) }

// IsWaitingCanary reports whether the machine has run apply as a canary, and waits to reboot.
func (d *Deployment) IsWaitingCanary() bool {
	return d.IsCanary() && d.RebootDue && d.State.Postponed()
}

// AwaitsReboot reports whether the latest attempt continues by itself if somebody reboots the machine.
func (d *Deployment) AwaitsReboot() bool {
	return d.State == AttemptNeedsReboot || (d.State == AttemptDeferred && d.RebootDue)
}

// Started reports whether the scripts of an open attempt are known to have started.
// The leader records 0 Seconds until they have, and at least 1 from then on.
func (d *Deployment) Started() bool { return d.Rebooted || d.Seconds > 0 }

func (d *Deployment) check() *refusal {
	knownState := d.State >= NoAttempt && d.State <= AttemptDeferred
	if !knownState || d.Retries < 0 || len(d.Carried) > maxChanges {
		return refuse(hintBug, "the attempt's state, retries or changes are out of range")
	}

	var r *refusal
	for _, part := range d.Carried {
		r = cmp.Or(r, part.check())
	}
	return cmp.Or(r,
		checkText("group", d.Group, maxGroup),
		checkText("group", d.SucceededIn, maxGroup),
		checkText("attempt's id", d.LostID, maxDetail),
		checkText("error", d.Error, MaxLastError),
		checkText("version", d.Upgrade, MaxVersion),
		checkText("reason", d.Unable, MaxOutcomeError),
		checkText("reason", d.Unhealthy, maxDetail),
		checkText("drift", d.Drift, maxDrift),
	)
}

// System returns m's operating system, such as "linux".
func (m *Member) System() string {
	system, _, _ := strings.Cut(m.Platform, "/")
	return system
}

// Attempt is the leader's permission for one machine to apply one bundle once.
type Attempt struct {
	ID   string `json:"id"`
	Push int    `json:"push"`
	// PushToCredit is the push that a success counts for: Push, or the first of several pushes in a row that give the
	// machine the same files. Say #2 is for staging, and #3 releases the same files to all machines.
	// A success in staging then counts only for #2, so production gets its own canary for #3.
	PushToCredit int    `json:"push_to_credit,omitempty"`
	Carried      []Part `json:"carried,omitempty"`
	Adopt        bool   `json:"adopt,omitempty"`   // the machine has these files, so it only records the new signature
	Repair       bool   `json:"repair,omitempty"`  // it stays Repairable; a failure reverts nothing
	Retries      int    `json:"retries,omitempty"` // its position in the retry schedule; 0 if it is no retry
}

// Grant starts attempts.
// If the rollout has changed since the plan, the whole grant fails. A new push is the exception: it cancels only the
// attempts of the machines that it selects. Otherwise frequent pushes for staging could keep production waiting.
type Grant struct {
	Attempts     []Attempt `json:"attempts"`
	PlanRevision uint64    `json:"plan_revision"` // the revision from which the leader has planned the attempts
}

// apply checks again what may have changed since the leader planned the attempts.
func (c Grant) apply(ch *change) *refusal {
	// Refuse the grant if the rollout has changed since the plan. Say the leader's grant for the canary alder times
	// out, but is still committed. A grant that was planned without alder's attempt could make birch a second canary.
	if r := ch.Rollout(); r == nil || r.Revision > c.PlanRevision || ch.Bool(SettingProvisionPaused) {
		return refuse(hintRollout, "the rollout was paused, or has moved on")
	}
	r := ch.editRollout()

	// If one attempt is refused, none is granted.
	for _, attempt := range c.Attempts {
		m, ok := ch.Member(attempt.ID)
		deployment := &m.Deployment
		push, newest := r.Push(attempt.Push), r.NewestFor(&m)
		pushedSincePlan := newest != nil && newest.Revision > c.PlanRevision
		switch {
		case pushedSincePlan: // Skip only this machine's attempt; see Grant.
			continue
		case !ok || deployment.Hold.On || deployment.State.Open():
			return refuse(hintRollout, "%s is removed, held or applying", clip(attempt.ID))
		case push == nil || !push.Only.Selects(&m):
			return refuse(hintRollout, "the push is not for %s", clip(attempt.ID))
		}

		deployment.begin(attempt, ch.Revision(), m.Group())
		deployment.GrantedIn = ch.Recovery().ID
		deployment.AttemptCertificate = m.Provision.Certificate
		deployment.StateSince = ch.cmd.At
		if refused := deployment.check(); refused != nil {
			return refused
		}
		ch.put(m)
	}
	return nil
}

func (d *Deployment) begin(attempt Attempt, revision uint64, group string) {
	d.Attempt = revision
	d.LostID = ""
	d.AttemptPush = attempt.Push
	d.PushToCredit = attempt.PushToCredit
	d.Carried = attempt.Carried
	d.Adopt = attempt.Adopt
	d.Repair = attempt.Repair
	d.Retries = attempt.Retries
	d.Group = group

	d.State = AttemptRunning
	d.Error = ""
	d.Unable = ""
	d.Rebooted = false
	d.Seconds = 0
	d.Retry = false
}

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
	Rebooted    bool         `json:"rebooted,omitempty"`
	RebootDue   bool         `json:"reboot_due,omitempty"`
	Seconds     int64        `json:"seconds,omitempty"`
	Boot        int64        `json:"boot,omitempty"` // differs after each boot of the machine; 0 if unknown
	Interrupted bool         `json:"interrupted,omitempty"`
	LastLine    string       `json:"last_line,omitempty"` // of the script that caused Error; only for the audit log

	// Lost is set if the machine has had a later attempt than Attempt. The other fields then describe that later one.
	Lost *LostAttempt `json:"lost,omitempty"`
}

// Shortened returns the report with its texts as the state stores them.
func (r Report) Shortened() Report {
	// These three share one limit, so that many reports fit in a command.
	r.LastLine = fit(r.LastLine, maxLastLine)
	r.Drift = fit(r.Drift, maxDrift)
	r.Error = fit(r.Error, MaxLastError-len(r.LastLine)-len(r.Drift))

	r.Unable = fit(r.Unable, MaxOutcomeError)
	r.Unhealthy = fit(r.Unhealthy, maxDetail)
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

func (c RecordReports) apply(ch *change) *refusal {
	r := ch.editRollout()
	if r == nil {
		return refuse(hintRollout, "no bundle was pushed")
	}

	for _, report := range c.Reports {
		m, ok := ch.Member(report.ID)
		if !ok {
			continue
		}

		deployment := &m.Deployment
		unfinished := deployment.State.Open() || deployment.AwaitsReboot()
		switch {
		case report.Attempt == 0 && report.Lost == nil:
			ch.recordHealth(r, &m, report)
		case report.Attempt != deployment.Attempt: // The report is about an earlier attempt.
		case report.Lost != nil:
			if refused := PushChange(report.Lost.Push).check(); refused != nil {
				return refused
			}
			ch.recordLostAttempt(r, &m, report)
		case report.State == AttemptApplied && deployment.LostID != "" && unfinished:
			ch.dismissLostAttempt(r, &m, report)
		case report.State == NoAttempt && deployment.AtRest():
			ch.recordLoss(&m, report.Boot)
		case report.State != NoAttempt && unfinished:
			ch.advanceAttempt(r, &m, report)
		}
		if refused := deployment.check(); refused != nil {
			return refused
		}
		ch.put(m)
	}
	return nil
}

// recordHealth records a report that is not about an attempt.
func (ch *change) recordHealth(r *Rollout, m *Member, report Report) {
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
		ch.updateFailures(r, m, failedBefore)
	}
}

// advanceAttempt records a report about m's latest attempt, which has not finished before.
func (ch *change) advanceAttempt(r *Rollout, m *Member, report Report) {
	deployment := &m.Deployment
	failedBefore := deployment.FailedWith
	isNews := report.State != deployment.State
	if isNews {
		deployment.StateSince = ch.cmd.At
	}
	deployment.State = report.State
	deployment.Error = report.Error
	deployment.Rebooted = deployment.Rebooted || report.Rebooted
	deployment.Seconds = report.Seconds

	hasResult := !report.State.Open() && !report.State.Postponed()
	waitsToReboot := report.State == AttemptDeferred && report.RebootDue
	if hasResult || waitsToReboot {
		deployment.noteBegun(r, deployment.AttemptPush)
		deployment.RebootDue = waitsToReboot
		deployment.Interrupted = waitsToReboot && report.Interrupted
		if waitsToReboot {
			deployment.Rebooted = false // The machine had announced a reboot, but then deferred it.
		}
	}
	if hasResult {
		ch.noteRerun(r, m)
		deployment.Ended = ch.cmd.At
		if deployment.SkipsReady() { // A retry may come hours later, so it asks ready.
			deployment.Urgent = Change{}
		}
	}
	if report.State == AttemptApplied {
		deployment.Unhealthy = report.Unhealthy
		deployment.Drift = report.Drift
		deployment.Boot = report.Boot
		if isFirst := deployment.Push == 0 && deployment.Previous == 0; isFirst && deployment.succeeded() {
			ch.noteFirstSuccess(r, deployment)
		}
		deployment.succeed(r)
	} else if hasResult || waitsToReboot {
		deployment.SucceededIn = "" // Scripts may have changed the machine, so its last success no longer counts.
	}

	// A repeated report must not bring back a failure that an operator has dismissed with "rollout resume".
	// An attempt with Adopt runs no script, so it neither causes nor ends a failure.
	if isNews && !deployment.Adopt {
		ch.updateFailures(r, m, failedBefore)
	}

	switch {
	case report.State.Failed() && deployment.Repair:
		deployment.Unhealthy = cmp.Or(report.Unhealthy, deployment.Unhealthy)
		ch.auditWithLine("repair-failed", m.ID, report.Error, report.LastLine)
	case report.State.Failed():
		deployment.Serial = report.Serial
		deployment.FailedWith = ChangesOf(deployment.Carried)
		ch.auditWithLine("apply-failed", m.ID, report.Error, report.LastLine)
	case report.State == AttemptApplied && deployment.Repair:
		ch.audit("repair", m.ID, "")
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

// forgetBundle makes the machine one that has no bundle. Its hold, requests, retries and recorded failures stay.
// So does its certificate, which a web server may still use.
func (d *Deployment) forgetBundle() {
	*d = Deployment{
		Previous: cmp.Or(d.Push, d.Previous), Unable: d.Unable, Pending: d.Pending, Begun: d.Begun,
		Attempt: d.Attempt, GrantedIn: d.GrantedIn, AttemptPush: d.AttemptPush, Retries: d.Retries, Ended: d.Ended,
		Urgent: d.Urgent, Upgrade: d.Upgrade, Secrets: d.Secrets, AnswerExpired: d.AnswerExpired,
		Hold: d.Hold, LocalHold: d.LocalHold, Certificate: d.Certificate, RenewalRevision: d.RenewalRevision,
	}
}

// recordLoss records that m has lost its bundle. boot is the Report.Boot with which it has reported that.
func (ch *change) recordLoss(m *Member, boot int64) {
	old := m.Deployment
	m.Deployment.forgetBundle()

	// Some disks return to an image at each boot, as on a lab PC. Such a machine may apply again at once.
	// But if it rebooted during the attempt, apply itself may cause the loss, and retrying at once would loop.
	// The machine then waits for the retry schedule.
	bootedSince := old.Boot != 0 && boot != 0 && boot != old.Boot
	m.Deployment.Retry = bootedSince && old.State == AttemptApplied && !old.Rebooted

	ch.audit("bundle-lost", m.ID, "")
}

// OptedOut is the Deployment.Unable of a machine that refuses bundles on purpose. Any other value is a fault.
const OptedOut = "it runs with --provision-mode=never"
