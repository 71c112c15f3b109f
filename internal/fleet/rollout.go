package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/selector"
)

// This file records the rollout as a whole, and deployment.go each machine's part. Package rollout/plan decides.
//
// A group is machines that are alike; see Member.Group. A canary is the first machine of its group to try a bundle.

const (
	// MaxRecordedFailures limits Rollout.Failures, and so Policy.MaxFailures.
	MaxRecordedFailures = 100

	hintRollout = "pacectl rollout"
)

// Bundle identifies a signed bundle's file, which is stored outside the replicated log.
type Bundle struct {
	Serial int64  `json:"serial"` // the signed version number, which rises with each push; 0 means no bundle
	Digest string `json:"digest"` // SHA-256 of the whole file, in hex
	Size   int64  `json:"size"`   // of the whole file, in bytes
}

// Policy is an operator's choice of how a bundle is rolled out.
type Policy struct {
	Canary      string        `json:"canary,omitempty"` // the first canary: an id, LABEL=VALUE, or empty for any
	Soak        time.Duration `json:"soak_ns"`          // how long a canary or voter must stay healthy
	MaxFailures int           `json:"max_failures"`     // how many failed learners stop the rollout
	Batch       int           `json:"batch,omitempty"`  // the most learners that apply at once; 0 means a tenth
	Repair      bool          `json:"repair,omitempty"` // apply it again where check keeps failing
	Only        Stage         `json:"only,omitempty"`   // the machines that get it for now; empty for all
}

// AllowsCanary reports whether m may be the first machine to try the bundle.
func (p *Policy) AllowsCanary(m *Member) bool {
	return p.Canary == "" || selector.Matches([]string{p.Canary}, selector.Machine{ID: m.ID, Labels: m.Labels})
}

// Release is a pushed bundle.
type Release struct {
	Bundle
	Policy
	Origin  Origin `json:"origin,omitzero"`
	Number  int    `json:"number"`  // counts the fleet's pushes; the state sets it
	Signer  string `json:"signer"`  // the key's fingerprint
	Unix    bool   `json:"unix"`    // it has an apply script for Linux and macOS
	Windows bool   `json:"windows"` // it has one for Windows
}

// RunsOn reports whether the bundle has a script for m's operating system.
func (r *Release) RunsOn(m *Member) bool {
	if m.System() == "windows" {
		return r.Windows
	}
	return r.Unix
}

// Rollout is the progress of the newest bundle. Only voters hold it.
type Rollout struct {
	Newest      Release   `json:"newest"`
	LastGood    Release   `json:"good,omitzero"`          // the last known good bundle: the last whose rollout finished
	Started     int64     `json:"started"`                // Unix seconds
	LastAttempt uint64    `json:"last_attempt,omitempty"` // the revision of the latest grant
	Spreading   bool      `json:"spreading,omitempty"`    // a machine other than a canary has got Newest
	Failures    []Failure `json:"failures,omitempty"`     // oldest first
	Earlier     []Past    `json:"earlier,omitempty"`      // the pushes before Newest, newest first

	Stages      []Stage     `json:"stages,omitempty"` // Policy.Only, then each extension; empty for a push to all
	Maintenance Maintenance `json:"maintenance,omitzero"`
}

// Done reports whether the rollout of the newest bundle has finished. Machines that were offline may still follow.
func (r *Rollout) Done() bool { return r.LastGood.Bundle == r.Newest.Bundle }

// Touched reports whether m has run the newest bundle, or may have.
func (r *Rollout) Touched(m *Member) bool {
	deployment := &m.Deployment
	started := !deployment.Unapplied() || deployment.Failures > 0
	return deployment.Serial == r.Newest.Serial || (deployment.Tried == r.Newest.Bundle && started) ||
		r.HasFailure(m.ID)
}

// HasFailure reports whether a machine's result counts against the newest bundle.
func (r *Rollout) HasFailure(id string) bool {
	return slices.ContainsFunc(r.Failures, func(s Failure) bool { return s.ID == id })
}

// Failure is a machine whose result counts against a change. It lasts until that machine succeeds, or an
// operator resumes. It outlives the member, so that removing a dead canary does not send the bundle to the next one.
type Failure struct {
	ID      string `json:"id"`
	Attempt uint64 `json:"attempt"`
	Group   string `json:"group"`
	Effect  Effect `json:"effect"`
}

// Effect is what a Failure does to the rollout.
type Effect int

// The effects, mildest first.
const (
	NoEffect     Effect = iota
	Counts              // it counts towards Policy.MaxFailures
	StopsGroup          // no other machine of its group gets the bundle
	StopsVoters         // no other voter gets it, nor does the group if the bundle has yet to succeed there
	StopsRollout        // no other machine gets it
)

// Rollout returns the rollout, or nil if nothing was pushed. Read only.
func (v *View) Rollout() *Rollout { return v.data.Rollout }

// editRollout returns the writable rollout, or nil if nothing was pushed.
func (ch *change) editRollout() *Rollout {
	ch.result.Changed |= ChangedProvision
	if old := ch.data.Rollout; old != nil {
		ch.data.Rollout = new(*old)
		ch.data.Rollout.Failures = slices.Clone(old.Failures)
		ch.data.Rollout.Maintenance.Failures = slices.Clone(old.Maintenance.Failures)
	}
	return ch.data.Rollout
}

// Push starts the rollout of a release. name is for the audit log.
func Push(release Release, name, by string, at int64) Command {
	return Command{Kind: KindPush, Release: release, Name: name, By: by, At: at}.SignedBy(release.Signer)
}

func applyPush(ch *change, c *Command) *refusal {
	release := &c.Release
	if r := release.check(); r != nil {
		return r
	}

	// A bundle from the future, pushed under a wrong clock, must not block all later pushes.
	old := cmp.Or(ch.editRollout(), &Rollout{})
	if release.Serial <= old.Newest.Serial && !InFuture(old.Newest.Serial, c.At) {
		return refuse("Another push came first. To see it, run: pacectl rollout",
			"the bundle is not newer than the fleet's")
	}

	next := &Rollout{
		Newest: *release, LastGood: old.LastGood, Started: c.At, LastAttempt: old.LastAttempt,
		Earlier: old.earlierAfterPush(c.Incomplete), Maintenance: old.Maintenance,
	}
	next.Newest.Number = old.Newest.Number + 1
	if r := cmp.Or(next.openStage(old), ch.checkCanary(next)); r != nil {
		return r
	}

	for m := range ch.Members() {
		if m.Deployment.Upgrade != "" || m.Deployment.Now {
			m.Deployment.Upgrade = "" // The helper asks again if it still wants that version.
			m.Deployment.Now = false  // The operator has not seen this bundle.
			ch.put(m)
		}
	}
	if next.abortsStage(old) {
		ch.spareUnreached(next)
	}
	ch.data.Rollout = next
	ch.establish()

	detail := fmt.Sprintf("%s is push #%d", c.Name, next.Newest.Number)
	if restores := release.Origin.Restores; restores != 0 {
		detail += fmt.Sprintf(", a rollback to #%d", restores)
	}
	if next.Staged() {
		detail += ", only for " + release.Only.String()
	}
	ch.audit("push", "", detail)
	return nil
}

// AllowsFirst reports whether m may be the first machine to try the newest bundle.
func (r *Rollout) AllowsFirst(m *Member) bool {
	return r.Includes(m) && r.Newest.AllowsCanary(m) && r.Newest.RunsOn(m)
}

// checkCanary refuses a rollout that no machine could start.
func (ch *change) checkCanary(r *Rollout) *refusal {
	for m := range ch.Members() {
		if r.AllowsFirst(&m) {
			return nil
		}
	}

	place := "this fleet"
	if r.Staged() {
		place = "the stage"
	}
	if r.Newest.Canary == "" {
		return refuse("Linux and macOS run apply. Windows runs apply.ps1 or apply.cmd.",
			"the bundle has no script for any machine in %s", place)
	}
	return refuse(hintMachines,
		"no machine in %s that can run the bundle matches the canary %q", place, r.Newest.Canary)
}

func (r *Release) check() *refusal {
	if r.MaxFailures < 1 || r.MaxFailures > MaxRecordedFailures {
		return refuse("Push again with another --max-failures.",
			"the limit of failures must be 1 to %d", MaxRecordedFailures)
	}
	if r.Batch < 0 {
		return refuse("Push again with another --batch.", "the batch cannot be negative")
	}
	return cmp.Or(
		checkText("digest", r.Digest, maxDigest),
		checkText("signing key", r.Signer, maxDigest),
		checkText("canary", r.Canary, maxDetail),
		r.Only.check(),
		r.Origin.check(),
	)
}

// FinishRollout makes b the last known good bundle, unless a newer push has replaced it.
func FinishRollout(b Bundle) Command { return Command{Kind: KindFinish, Bundle: b} }

func applyFinish(ch *change, c *Command) *refusal {
	if r := ch.editRollout(); r != nil && r.Newest.Bundle == c.Bundle && !r.Staged() {
		r.LastGood = r.Newest
		r.Failures = slices.DeleteFunc(r.Failures, func(s Failure) bool { return s.Effect != StopsGroup })
	}
	return nil
}

// ResumeRollout forgets the failures. If a canary failed, another machine of its group becomes the canary.
func ResumeRollout() Command { return Command{Kind: KindResume} }

func applyResume(ch *change, _ *Command) *refusal {
	if r := ch.editRollout(); r != nil {
		r.Failures = nil
		r.Maintenance.Failures = nil
		r.Newest.Canary = ""
	}
	return nil
}

// updateFailures records the result of m's latest attempt. A failure counts either against the push or against
// maintenance. A success clears both.
func (r *Rollout) updateFailures(m *Member) {
	switch deployment := &m.Deployment; {
	case deployment.Tried == r.Newest.Bundle && !deployment.Repeat:
		r.Failures = withResult(r.Failures, m, r.effectOf(m))
		r.Maintenance.Failures = withResult(r.Maintenance.Failures, m, NoEffect)
	case deployment.Tried == r.Newest.Bundle:
		onPush := NoEffect
		if deployment.State == AttemptApplied { // Its health counts until the rollout ends, which may take days.
			onPush = r.effectOf(m)
		}
		r.Failures = withResult(r.Failures, m, onPush)
		r.Maintenance.Failures = withResult(r.Maintenance.Failures, m, maintenanceEffect(m))
	case deployment.Tried == r.LastGood.Bundle:
		r.Maintenance.Failures = withResult(r.Maintenance.Failures, m, maintenanceEffect(m))
	}
}

// withResult adds, worsens or removes m's entry in failures. effect is that of m's latest attempt.
func withResult(failures []Failure, m *Member, effect Effect) []Failure {
	deployment := &m.Deployment
	at := slices.IndexFunc(failures, func(s Failure) bool { return s.ID == m.ID })
	if at < 0 {
		if effect == NoEffect || len(failures) == MaxRecordedFailures {
			return failures
		}
		return append(failures, Failure{ID: m.ID, Attempt: deployment.Attempt, Group: deployment.Group, Effect: effect})
	}
	failure := &failures[at]

	// A machine that was missing or slow, and then had no result after all, says nothing about the bundle.
	noResult := deployment.State.Postponed() && deployment.Attempt == failure.Attempt
	// A success under another role says nothing about the group that the failure has stopped.
	proved := deployment.succeeded() && (deployment.Group == failure.Group || failure.Effect == Counts)
	if proved || noResult {
		return slices.Delete(failures, at, at+1)
	}

	if effect > failure.Effect {
		failure.Effect = effect
		failure.Group = deployment.Group // Its role may have changed since.
	}
	return failures
}

// abandonAttempt counts m's running attempt as if m had stopped answering. Call it before m is removed or demoted.
// The bundle may have cut m off the network, so it must not go to the next machine.
func (ch *change) abandonAttempt(m Member) {
	waitingCanary := m.Deployment.Canary && m.Deployment.RebootDue && m.Deployment.State.Postponed()
	if m.Deployment.State != AttemptRunning && !waitingCanary { // Any other state was counted when it was reported.
		return
	}
	if r := ch.editRollout(); r != nil {
		m.Deployment.State = AttemptMissing
		r.updateFailures(&m)
	}
}

// effectOf returns what m's latest attempt does to the rollout.
func (r *Rollout) effectOf(m *Member) Effect {
	deployment := &m.Deployment
	needsReboot := deployment.State == AttemptNeedsReboot

	switch {
	case deployment.succeeded(), deployment.State == AttemptRunning, deployment.State.Postponed():
		return NoEffect
	case r.Done() && deployment.State == AttemptApplied: // It became unhealthy after the rollout.
		return NoEffect
	case !r.Done() && m.Role != RoleLearner:
		return StopsRollout
	case m.Role != RoleLearner:
		return StopsVoters
	case deployment.Canary && (deployment.Late || needsReboot || r.Done()):
		return StopsGroup
	case deployment.Canary:
		return StopsRollout
	case needsReboot:
		return NoEffect
	}
	return Counts
}
