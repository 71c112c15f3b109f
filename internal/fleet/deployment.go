package fleet

import (
	"cmp"
	"strings"
)

// How many machines always fit into one command.
const (
	MaxReports = 32
	MaxGrant   = 256
)

// maxLastLine limits the last line of a failed script, in bytes.
const maxLastLine = 200

// maxGroup limits a group's name, in bytes. Longer names that begin alike share a group.
const maxGroup = 80

// AttemptState is how far a turn has come. A turn is the leader's permission for one machine to apply one bundle once.
type AttemptState int

// The states of a turn. The numbers are stored and sent.
const (
	NoAttempt          AttemptState = iota
	AttemptRunning                  // granted, and without a result
	AttemptOverdue                  // it runs far longer than on the canary
	AttemptMissing                  // the machine stopped answering
	AttemptNeedsReboot              // apply asked for a reboot, which is left to a person
	AttemptNotStarted               // no script has run, which is the machine's problem and not the bundle's
	AttemptApplied
	AttemptFailed
	AttemptCutOff // it failed only because the machine lost its network
)

// Open reports whether a script of the turn may be running.
func (s AttemptState) Open() bool {
	return s == AttemptRunning || s == AttemptOverdue || s == AttemptMissing
}

// Failed reports whether the machine tried the bundle and gave up.
func (s AttemptState) Failed() bool { return s == AttemptFailed || s == AttemptCutOff }

// Deployment is where one machine stands with bundles. Only voters hold it. List a new field in fields.go too.
type Deployment struct {
	// What the machine has.
	Serial    int64  // of the last bundle that succeeded; 0 if going back to it failed
	Proves    string // the group that the machine was in for that bundle
	Unhealthy string // why that bundle's check fails
	Unable    string // why the machine does not accept the newest bundle, such as not trusting its key

	// Its latest turn.
	Attempt  uint64 // the revision that granted it
	Tried    Bundle
	Group    string // at the grant, because a script may change the labels
	Canary   bool
	Late     bool // the rollout had moved on without this machine, or without its group
	State    AttemptState
	Error    string
	Rebooted bool
	Seconds  int64 // how long it took; see Begun for an open attempt
	Failures int   // of Tried, since an operator last asked for it

	// What was asked for.
	Again   bool   // another turn
	Upgrade string // a version of pace-node, by a helper
	Held    bool   // no turns
	Secrets uint64 // the revision at which its secrets last changed, or it may have lost them
}

func (d *Deployment) succeeded() bool { return d.State == AttemptApplied && d.Unhealthy == "" }

// Begun reports whether the scripts of an open attempt are known to have started. Until then, Seconds is 0.
func (d *Deployment) Begun() bool { return d.Rebooted || d.Seconds > 0 }

func (d *Deployment) check() *refusal {
	if d.State < NoAttempt || d.State > AttemptCutOff || d.Failures < 0 {
		return refuse(hintBug, "the turn's state or number of failures is out of range")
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

// Group names the machines that share a canary with m, such as "linux role=web".
func (m *Member) Group() string {
	if role := m.Labels["role"]; role != "" {
		return fit(m.System()+" role="+role, maxGroup)
	}
	return m.System()
}

// Attempt is one machine's part of a grant.
type Attempt struct {
	ID     string `json:"id"`
	Serial int64  `json:"serial"` // of the newest or the good bundle
	Canary bool   `json:"canary,omitempty"`
}

// Grant starts turns. after is the Rollout.LastAttempt that they were planned with.
func Grant(attempts []Attempt, after uint64) Command {
	return Command{Kind: KindGrant, Attempts: attempts, After: after}
}

// applyGrant checks again what may have changed since the leader planned the turns.
func applyGrant(ch *change, c *Command) *refusal {
	r := ch.editRollout()
	// A grant that timed out may still be committed. The next one must not add a second canary or voter.
	if r == nil || r.LastAttempt != c.After || ch.Bool(SettingProvisionPaused) {
		return refuse(hintRollout, "the rollout was paused, or has moved on")
	}
	r.LastAttempt = ch.Revision()

	for _, attempt := range c.Attempts {
		m, ok := ch.Member(attempt.ID)
		switch {
		case !ok || m.Deployment.Held || m.Deployment.State.Open():
			return refuse(hintRollout, "%s is removed, held or applying", clip(attempt.ID))
		case attempt.Serial != r.Newest.Serial && attempt.Serial != r.Good.Serial:
			return refuse(hintRollout, "the bundle was replaced")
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
		Attempt: r.LastAttempt, Group: m.Group(), Canary: attempt.Canary, State: AttemptRunning,
	}

	if attempt.Serial == r.Good.Serial {
		next.Tried = r.Good.Bundle
		next.Late = true
	} else {
		next.Tried = r.Newest.Bundle
		next.Late = attempt.Canary && r.Spreading
		r.Spreading = r.Spreading || (!attempt.Canary && old.Serial != attempt.Serial)
	}
	if next.Tried == old.Tried && !old.Again {
		next.Failures = old.Failures
	}
	m.Deployment = next
}

// Report is news about one machine. Its fields go to those of the Deployment.
type Report struct {
	ID        string `json:"id"`
	Unable    string `json:"unable,omitempty"` // counts only without a turn
	Unhealthy string `json:"unhealthy,omitempty"`

	Attempt  uint64       `json:"attempt,omitempty"` // 0 if the news is not about a turn
	State    AttemptState `json:"state,omitempty"`   // NoAttempt if the machine has lost what the turn applied
	Error    string       `json:"error,omitempty"`
	Serial   int64        `json:"serial,omitempty"` // counts only after a failure
	Rebooted bool         `json:"rebooted,omitempty"`
	Seconds  int64        `json:"seconds,omitempty"`
	LastLine string       `json:"last_line,omitempty"` // of the script that caused Error; only the audit log keeps it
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
		unfinished := old.State.Open() || old.State == AttemptNeedsReboot
		switch {
		case report.Attempt == 0:
			deployment.Unable = report.Unable
			deployment.Unhealthy = report.Unhealthy
		case report.Attempt != old.Attempt: // The news is about an earlier turn.
		case report.State == NoAttempt && old.State == AttemptApplied:
			ch.forgetBundle(&m)
		case report.State != NoAttempt && unfinished:
			ch.advanceAttempt(deployment, report)
		}
		if refused := deployment.check(); refused != nil {
			return refused
		}

		// Old news must not bring back a setback that an operator has dismissed.
		if deployment.State != old.State || deployment.succeeded() != old.succeeded() {
			r.weigh(&m)
		}
		ch.put(m)
	}
	return nil
}

func (ch *change) advanceAttempt(deployment *Deployment, report Report) {
	deployment.State = report.State
	deployment.Error = report.Error
	deployment.Rebooted = deployment.Rebooted || report.Rebooted
	deployment.Seconds = report.Seconds

	switch {
	case report.State == AttemptApplied:
		deployment.Serial = deployment.Tried.Serial
		deployment.Proves = deployment.Group
		deployment.Unhealthy = report.Unhealthy
	case report.State.Failed():
		if report.Serial != deployment.Serial {
			deployment.Serial = report.Serial
			deployment.Proves = ""
		}
		deployment.Failures++
		ch.auditWithLine("apply-failed", report.ID, report.Error, report.LastLine)
	}
}

// forgetBundle makes m a machine that never had a bundle. A hold, a request for a turn and a setback all stay.
func (ch *change) forgetBundle(m *Member) {
	old := m.Deployment
	m.Deployment = Deployment{
		Unable: old.Unable, Attempt: old.Attempt,
		Again: old.Again, Upgrade: old.Upgrade, Held: old.Held, Secrets: old.Secrets,
	}
	ch.audit("bundle-lost", m.ID, "")

	// It may also have lost what apply reads, so it must be provisioned first.
	if len(ch.SecretsFor(m.ID, m.Assigned)) > 0 || m.Provision.ConfigDigest != "" {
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
	ch.audit(string(c.Kind), c.ID, "")
	return nil
}

// Reapply requests another turn for m. upgrade is a version of pace-node, or empty.
func Reapply(m *Member, upgrade string) Command {
	return Command{Kind: KindReapply, ID: m.ID, Version: upgrade, After: m.Deployment.Attempt}
}

func applyReapply(ch *change, c *Command, m *Member) *refusal {
	deployment := &m.Deployment

	// An operator's request also runs the helper, whose request for an upgrade may arrive first. One turn serves both.
	upgradeCameFirst := deployment.Upgrade != "" && (deployment.Again || deployment.Attempt != c.After)
	if c.Version == "" && upgradeCameFirst {
		return nil
	}

	deployment.Again = true
	deployment.Upgrade = fit(c.Version, MaxVersion)
	ch.result.Changed |= ChangedProvision
	return nil
}

// OptedOut is the only Deployment.Unable that is a choice. Every other one is a fault in the machine's set-up.
const OptedOut = "it runs with --provision-mode=never"
