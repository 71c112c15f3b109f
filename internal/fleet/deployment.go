package fleet

import (
	"cmp"
	"strings"
)

// This file records each machine's part in the rollout, and rollout.go the rollout as a whole.
//
// A group is machines that are alike; see Member.Group. A canary is the first machine of its group to try a bundle.
// A serial is a bundle's version number, which rises with each push.

// The most reports, and the most granted attempts, that one command may hold.
const (
	MaxReports = 32
	MaxGrant   = 256
)

// maxLastLine limits the last line of a failed script, in bytes.
const maxLastLine = 200

// maxGroup limits a group's name, in bytes. Names are cut there, so two long ones may become one group.
const maxGroup = 80

// AttemptState is what the fleet knows about an attempt: one try of one bundle on one machine.
// The leader grants each attempt. A change of state costs a commit, so the finer executor.Phase is not replicated.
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

// Postponed reports whether the attempt has ended without a result. It says nothing about the bundle, and is repeated.
func (s AttemptState) Postponed() bool { return s == AttemptNotStarted || s == AttemptDeferred }

// Failed reports whether the machine tried the bundle and gave up.
func (s AttemptState) Failed() bool { return s == AttemptFailed || s == AttemptCutOff }

// Deployment is one machine's bundle, health and latest attempt. Only voters hold it.
// List a new field in fields.go too.
type Deployment struct {
	// What the machine has.
	Serial    int64  // of the last bundle that succeeded; 0 if reverting to it failed
	Proves    string // the machine's group at that success, where the bundle now needs no canary
	Unhealthy string // why that bundle's check script fails
	Unable    string // why the machine does not accept its next bundle, such as not trusting its key
	// Installed is the serial that the machine knows for its bundle, if that is not Serial. A rollback signs the same
	// files under a new serial, and the rollback of a stage skips the machines that have those files.
	Installed int64

	// Its latest attempt.
	Attempt   uint64 // the revision that granted it
	Tried     Bundle
	Group     string // the machine's group at the grant; its labels may change later
	Canary    bool   // no machine of its group had succeeded with the change yet
	Repeat    bool   // Tried had already succeeded on this machine; see Maintenance
	Late      bool   // granted after the rollout had finished, or to a canary after the other groups had gone ahead
	State     AttemptState
	Error     string
	Rebooted  bool
	RebootDue bool  // apply has run in this attempt or an earlier one at Tried, and its reboot was deferred
	Seconds   int64 // how long it took; see Begun for an open attempt
	Failures  int   // failed attempts at Tried in a row; a request for another attempt resets the count

	// Requests from operators and from the helper, which is the program that provisions machines.
	Again   bool   // apply the bundle again, even if the machine has it
	Now     bool   // skip the ready script, until the requested attempt has a result
	Upgrade string // the version of pace-node that the helper wants apply to install
	Held    bool   // grant no attempts
	Secrets uint64 // the revision at which its secrets last changed, or were found to be possibly lost

	Repairs Repairs
}

func (d *Deployment) succeeded() bool { return d.State == AttemptApplied && d.Unhealthy == "" }

// Unapplied reports whether the latest attempt has ended, and the apply script of Tried has not changed the machine.
func (d *Deployment) Unapplied() bool { return d.State.Postponed() && !d.RebootDue }

// AwaitsReboot reports whether the latest attempt continues by itself if somebody reboots the machine.
func (d *Deployment) AwaitsReboot() bool {
	return d.State == AttemptNeedsReboot || (d.State == AttemptDeferred && d.RebootDue)
}

// requestAttempt asks for another attempt. If requests pile up, one of them is enough to skip the ready script.
func (d *Deployment) requestAttempt(now bool) {
	d.Now = now || (d.Now && d.Again)
	d.Again = true
}

// OwnSerial returns the serial that the machine itself reports for its bundle.
func (d *Deployment) OwnSerial() int64 { return cmp.Or(d.Installed, d.Serial) }

// Begun reports whether the scripts of an open attempt are known to have started. Until then, Seconds is 0.
func (d *Deployment) Begun() bool { return d.Rebooted || d.Seconds > 0 }

func (d *Deployment) check() *refusal {
	if d.State < NoAttempt || d.State > AttemptDeferred || d.Failures < 0 {
		return refuse(hintBug, "the attempt's state or number of failures is out of range")
	}
	return cmp.Or(
		checkText("digest", d.Tried.Digest, maxDigest),
		checkText("group", d.Group, maxGroup),
		checkText("group", d.Proves, maxGroup),
		checkText("error", d.Error, MaxLastError),
		checkText("version", d.Upgrade, MaxVersion),
		checkText("reason", d.Unable, MaxOutcomeError),
		checkText("reason", d.Unhealthy, maxDetail),
	)
}

// System returns m's operating system, such as "linux".
func (m *Member) System() string {
	system, _, _ := strings.Cut(m.Platform, "/")
	return system
}

// Group names the machines that share a canary with m, such as "debian/arm64 role=web".
// They have one distribution, one processor type and one role.
func (m *Member) Group() string {
	system, processor, _ := strings.Cut(m.Platform, "/")
	group := cmp.Or(m.Distribution, system) + "/" + processor
	if role := m.Labels["role"]; role != "" {
		group += " role=" + role
	}
	return fit(group, maxGroup)
}

// Attempt is the leader's permission for one machine to apply one bundle once.
type Attempt struct {
	ID     string `json:"id"`
	Serial int64  `json:"serial"` // of the newest or the last known good bundle
	Canary bool   `json:"canary,omitempty"`
	Repair bool   `json:"repair,omitempty"` // see Repairs
}

// Grant starts attempts. after is the Rollout.LastAttempt that the planner saw. If it has changed, the grant fails.
func Grant(attempts []Attempt, after uint64) Command {
	return Command{Kind: KindGrant, Attempts: attempts, After: after}
}

// applyGrant checks again what may have changed since the leader planned the attempts.
func applyGrant(ch *change, c *Command) *refusal {
	r := ch.editRollout()
	// A grant that timed out may still be committed. A grant planned without it could start a second canary.
	if r == nil || r.LastAttempt != c.After || ch.Bool(SettingProvisionPaused) {
		return refuse(hintRollout, "the rollout was paused, or has moved on")
	}
	r.LastAttempt = ch.Revision()

	for _, attempt := range c.Attempts {
		m, ok := ch.Member(attempt.ID)
		switch {
		case !ok || m.Deployment.Held || m.Deployment.State.Open():
			return refuse(hintRollout, "%s is removed, held or applying", clip(attempt.ID))
		case attempt.Serial != r.Newest.Serial && attempt.Serial != r.LastGood.Serial:
			return refuse(hintRollout, "the bundle was replaced")
		case attempt.Repair && !m.Repairable():
			return refuse(hintRollout, "%s no longer needs a repair", clip(attempt.ID))
		case attempt.Serial == r.Newest.Serial && !r.Includes(&m):
			return refuse(hintRollout, "%s is outside the stage", clip(attempt.ID))
		}
		r.beginAttempt(&m, attempt)
		ch.put(m)
	}
	return nil
}

func (r *Rollout) beginAttempt(m *Member, attempt Attempt) {
	old := m.Deployment
	next := Deployment{
		Serial: old.Serial, Proves: old.Proves, Unhealthy: old.Unhealthy, Upgrade: old.Upgrade, Secrets: old.Secrets,
		Attempt: r.LastAttempt, Group: m.Group(), Canary: attempt.Canary, State: AttemptRunning, Now: old.Now,
	}

	next.Installed = old.Installed
	next.Repeat = old.Repeats(attempt.Serial)
	next.Repairs = old.Repairs
	next.Repairs.Latest = attempt.Repair
	if attempt.Serial == r.LastGood.Serial {
		next.Tried = r.LastGood.Bundle
		next.Late = true
	} else {
		next.Tried = r.Newest.Bundle
		next.Late = attempt.Canary && r.Spreading
		r.Spreading = r.Spreading || (!attempt.Canary && !next.Repeat)
	}
	next.RebootDue = old.RebootDue && next.Tried == old.Tried
	if next.Tried == old.Tried && !old.Again {
		next.Failures = old.Failures
	}
	m.Deployment = next
}

// Report is what the leader has learned about one machine. Its fields update the Deployment's fields of the same name.
type Report struct {
	ID        string `json:"id"`
	Unable    string `json:"unable,omitempty"` // ignored unless Attempt is 0
	Unhealthy string `json:"unhealthy,omitempty"`

	Attempt   uint64       `json:"attempt,omitempty"` // 0 if the report is not about an attempt
	State     AttemptState `json:"state,omitempty"`   // NoAttempt if the machine has lost its bundle
	Error     string       `json:"error,omitempty"`
	Serial    int64        `json:"serial,omitempty"` // the bundle that a failed machine is left with
	Rebooted  bool         `json:"rebooted,omitempty"`
	RebootDue bool         `json:"reboot_due,omitempty"`
	Seconds   int64        `json:"seconds,omitempty"`
	LastLine  string       `json:"last_line,omitempty"` // of the script that caused Error; only the audit log keeps it
}

// Shortened returns the report with its texts as the state stores them.
func (r Report) Shortened() Report {
	r.LastLine = fit(r.LastLine, maxLastLine)
	r.Error = fit(r.Error, MaxLastError-len(r.LastLine)) // They share one limit, so that MaxReports fit in a command.
	r.Unable = fit(r.Unable, MaxOutcomeError)
	r.Unhealthy = fit(r.Unhealthy, maxDetail)
	return r
}

// Reported records at most MaxReports reports.
func Reported(reports []Report, at int64) Command {
	c := Command{Kind: KindReport, At: at}
	for _, report := range reports {
		c.Reports = append(c.Reports, report.Shortened())
	}
	return c
}

func applyReport(ch *change, c *Command) *refusal {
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
		old := *deployment
		unfinished := old.State.Open() || old.AwaitsReboot()
		switch {
		case report.Attempt == 0:
			deployment.Unable = report.Unable
			deployment.Unhealthy = report.Unhealthy
		case report.Attempt != old.Attempt: // The report is about an earlier attempt.
		case report.State == NoAttempt && old.State == AttemptApplied:
			ch.forgetBundle(&m)
		case report.State != NoAttempt && unfinished:
			ch.advanceAttempt(deployment, report)
		}
		deployment.dropNeedlessRepair()
		if refused := deployment.check(); refused != nil {
			return refused
		}

		// A repeated report must not bring back a failure that an operator has dismissed with "rollout resume".
		if deployment.State != old.State || deployment.succeeded() != old.succeeded() {
			r.updateFailures(&m)
		}
		ch.put(m)
	}
	return nil
}

func (ch *change) advanceAttempt(deployment *Deployment, report Report) {
	ch.recordRepair(deployment, report)
	deployment.State = report.State
	deployment.Error = report.Error
	deployment.Rebooted = deployment.Rebooted || report.Rebooted
	deployment.Seconds = report.Seconds
	if hasResult := !report.State.Open() && !report.State.Postponed(); hasResult {
		deployment.Now = deployment.Now && deployment.Again
		deployment.RebootDue = false
	}

	switch {
	case report.State == AttemptDeferred && report.RebootDue:
		deployment.RebootDue = true
		deployment.Rebooted = false // It was only about to.
	case report.State == AttemptApplied:
		deployment.Serial = deployment.Tried.Serial
		deployment.Installed = 0
		deployment.Proves = deployment.Group
		deployment.Unhealthy = report.Unhealthy
	case report.State.Failed():
		if report.Serial != deployment.OwnSerial() {
			deployment.Serial = report.Serial
			deployment.Installed = 0
			deployment.Proves = ""
		}
		deployment.Failures++
		if !deployment.Repairs.Latest {
			ch.auditWithLine("apply-failed", report.ID, report.Error, report.LastLine)
		}
	}
}

// forgetBundle makes m a machine that never had a bundle. Its hold, requests and recorded failure stay.
func (ch *change) forgetBundle(m *Member) {
	old := m.Deployment
	m.Deployment = Deployment{
		Unable: old.Unable, Attempt: old.Attempt, Repairs: Repairs{Ended: old.Repairs.Ended},
		Again: old.Again, Upgrade: old.Upgrade, Held: old.Held, Secrets: old.Secrets,
	}
	ch.audit("bundle-lost", m.ID, "")

	// It may also have lost its secrets and the helper's files. apply reads them, so they are delivered again first.
	if len(ch.SecretsFor(m.ID, m.Labels)) > 0 || m.Provision.ConfigDigest != "" {
		m.Deployment.Secrets = ch.Revision()
	}
}

// Hold keeps a machine out of rollouts, or includes it again if held is false.
func Hold(id string, held bool, by string, at int64) Command {
	if held {
		return Command{Kind: KindHold, ID: id, By: by, At: at}
	}
	return Command{Kind: KindRelease, ID: id, By: by, At: at}
}

func applyHold(ch *change, c *Command, m *Member) *refusal {
	m.Deployment.Held = c.Kind == KindHold
	ch.result.Changed |= ChangedProvision
	ch.auditMachines(string(c.Kind), "", "", AuditMachine{ID: c.ID})
	return nil
}

// Reapply requests another attempt for m. upgrade is the version of pace-node to install, or empty.
// now skips the bundle's ready script.
func Reapply(m *Member, upgrade string, now bool) Command {
	return Command{Kind: KindReapply, ID: m.ID, Version: upgrade, Now: now, After: m.Deployment.Attempt}
}

func applyReapply(ch *change, c *Command, m *Member) *refusal {
	deployment := &m.Deployment

	// "pacectl apply" also runs the helper, whose request for an upgrade may arrive first. One attempt serves both.
	upgradeCameFirst := deployment.Upgrade != "" && (deployment.Again || deployment.Attempt != c.After)
	if c.Version == "" && upgradeCameFirst {
		deployment.Now = deployment.Now || c.Now
		return nil
	}

	ch.noteRequest()
	deployment.requestAttempt(c.Now)
	deployment.Upgrade = fit(c.Version, MaxVersion)
	ch.result.Changed |= ChangedProvision
	return nil
}

// OptedOut is the Deployment.Unable of a machine that refuses bundles on purpose. Any other value is a fault.
const OptedOut = "it runs with --provision-mode=never"
