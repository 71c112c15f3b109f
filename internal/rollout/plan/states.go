package plan

import (
	"cmp"
	"fmt"
	"slices"

	"pace-node/internal/fleet"
	"pace-node/internal/provision/queue"
)

// Progress is where a rollout stands. It is computed, and never stored.
type Progress uint8

// The values of Progress. A rollout that goes well passes through the first four.
const (
	Canaries Progress = iota
	Learners
	Voters
	Done    // every machine that was available has had an attempt; machines that were offline still follow
	Staged  // like Done, but only for the machines of the open stage; an operator must extend it
	Waiting // for a canary or a voter; it continues by itself
	NotNow  // for a canary that is deferred or waits to reboot; it continues by itself, and nothing is wrong
	Stopped // by failures
	Paused  // by an operator
)

// ProgressNames has the word for each Progress.
var ProgressNames = []string{
	"canaries", "learners", "voters", "done", "staged", "waiting", "deferred", "stopped", "paused",
}

// String returns the word from ProgressNames.
func (s Progress) String() string { return ProgressNames[s] }

// MarshalText implements encoding.TextMarshaler.
func (s Progress) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Progress) UnmarshalText(text []byte) error { return parse(s, ProgressNames, text) }

// State is a machine's state as "pacectl status" shows it. It is computed from the machine's latest attempt, its
// health, its hold, and the delivery of its secrets and of the files from the helper program.
type State uint8

// The states, in display order.
const (
	Unconfigured State = iota // no bundle was pushed, and no helper has answered
	UpToDate
	Failed
	Unhealthy // its check script fails
	Missing   // it stopped answering during its attempt
	NeedsReboot
	Blocked // a problem of its own keeps it from starting or finishing
	Applying
	Outdated
	Deferred // its ready script says "not now"
	Held     // on purpose: by an operator, or by its own settings
	Skipped  // the bundle has no script for its system
)

// StateNames has the word for each State.
var StateNames = []string{
	"", "up to date", "failed", "unhealthy", "missing", "needs reboot", "blocked",
	"applying", "outdated", "deferred", "held", "skipped",
}

// String returns the state's word.
func (s State) String() string { return StateNames[s] }

// MarshalText implements encoding.TextMarshaler.
func (s State) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *State) UnmarshalText(text []byte) error { return parse(s, StateNames, text) }

// NeedsAttention reports whether a person should look at the machine, unless RebootsLater is true for it.
func (s State) NeedsAttention() bool {
	return s == Failed || s == Unhealthy || s == Missing || s == NeedsReboot || s == Blocked
}

// Pending reports whether the machine is applying a change, or can be expected to apply one soon.
// mayBeOnline is false only if the machine is known to be offline.
func (s State) Pending(mayBeOnline bool) bool { return s == Applying || (s == Outdated && mayBeOnline) }

// LacksChange reports whether the machine keeps a change from counting as complete. The exit status of commands and
// the history both follow this rule. It excuses held and skipped machines, and offline ones that have no problem.
func (s State) LacksChange(mayBeOnline bool) bool {
	return s.Pending(mayBeOnline) || s.NeedsAttention() || s == Deferred
}

func parse[T ~uint8](value *T, names []string, text []byte) error {
	index := slices.Index(names, string(text))
	if index < 0 {
		return fmt.Errorf("unknown state %.32q", text)
	}
	*value = T(index)
	return nil
}

// StaleEpochCause explains a machine in Facts.StaleEpoch.
const StaleEpochCause = "it has not followed the recovery. On it, run: sudo pacectl recover --follow=KEY"

const cloneCause = "several machines use its key. On each copy, stop the node and run: pace-node --reset-identity"

const leftStageCause = "it has run a staged bundle, but is outside the stage now, and refuses older bundles. " +
	"Add it with pacectl rollout extend, push again, or roll back"

// releaseFor returns the release that is meant for m, or the zero value. r may be nil.
func releaseFor(r *fleet.Rollout, m *fleet.Member) *fleet.Release {
	if r == nil {
		return &fleet.Release{}
	}
	return r.ReleaseFor(m)
}

// StateOf returns the state of a machine's configuration, and the cause if it has one. r may be nil.
// A machine outside the open stage is up to date if it has the last known good bundle.
func StateOf(r *fleet.Rollout, m *fleet.Member, facts Facts) (state State, cause string) {
	if state, cause = stateOfAttempt(m, facts); state != Unconfigured {
		return state, cause
	}

	deployment := &m.Deployment
	provision := &m.Provision
	release := releaseFor(r, m)
	lacksBundle := release.Serial != 0 &&
		(deployment.Serial != release.Serial || deployment.Again || deployment.State.Postponed())

	switch {
	case deployment.Unhealthy != "":
		return Unhealthy, deployment.Unhealthy
	case deployment.Held:
		return Held, "an operator holds it"
	case facts.Clones[m.ID]:
		return Blocked, cloneCause
	case facts.StaleEpoch[m.ID]:
		return Blocked, StaleEpochCause
	case facts.Contacts[m.ID].StaleEpoch:
		return Blocked, facts.Contacts[m.ID].Problem
	case r != nil && r.LeftStage(m):
		return Blocked, leftStageCause
	case lacksBundle && release.RunsOn(m):
		return stateBeforeAttempt(m, release.Bundle, facts)
	case queue.StateOf(*provision) == queue.StateDeferred:
		return Outdated, provision.LastError
	case provision.LastError != "":
		return Failed, provision.LastError
	case lacksBundle:
		return Skipped, "the bundle has no script for " + m.System()
	case facts.awaitsHelper(m):
		return Outdated, ""
	case facts.Unheard[m.ID]:
		return Outdated, "the fleet was recovered, and it has not answered this leader yet"
	case release.Serial != 0 || provision.LastSuccess != 0 || provision.ConfigDigest != "":
		return UpToDate, ""
	}
	return Unconfigured, ""
}

// stateOfAttempt describes a machine whose latest attempt is unfinished or has failed. Otherwise it returns
// Unconfigured. A failure shows until the next attempt, because a new push alone repairs nothing.
func stateOfAttempt(m *fleet.Member, facts Facts) (State, string) {
	switch deployment := &m.Deployment; {
	case deployment.State == fleet.AttemptMissing && facts.Contacts[m.ID].Problem != "":
		return Missing, "since it got the bundle, " + facts.Contacts[m.ID].Problem
	case deployment.State == fleet.AttemptMissing:
		return Missing, "it stopped answering after it got the bundle"
	case deployment.Held && deployment.State.Open() && m.Role == fleet.RoleLearner:
		return Held, "an operator holds it, and its apply is still running"
	case deployment.State == fleet.AttemptOverdue:
		return Blocked, "it takes far longer than its canary"
	case deployment.State == fleet.AttemptRunning:
		return Applying, ""
	case deployment.Held:
	case deployment.State == fleet.AttemptNeedsReboot:
		return NeedsReboot, deployment.Error + ". To continue, reboot it"
	case deployment.State.Failed() && facts.Contacts[m.ID].Problem != "":
		return Failed, deployment.Error + ". It cannot try again: " + facts.Contacts[m.ID].Problem
	case willRetry(m):
		return Failed, deployment.Error + ". It will try again by itself"
	case deployment.State.Failed():
		return Failed, deployment.Error
	}
	return Unconfigured, ""
}

// stateBeforeAttempt describes a machine that is due for an attempt at b, and says what it waits for.
func stateBeforeAttempt(m *fleet.Member, b fleet.Bundle, facts Facts) (State, string) {
	contact := facts.Contacts[m.ID]
	absent := facts.Leader != "" && !contact.Answers // Only the leader knows.
	helperFails := m.Provision.LastError != "" && queue.StateOf(m.Provision) != queue.StateDeferred

	switch {
	case m.Deployment.Unable == fleet.OptedOut:
		return Held, m.Deployment.Unable
	case m.Deployment.Unable != "" && !absent: // An absent machine's reason may be about an earlier bundle.
		return Blocked, m.Deployment.Unable
	case m.AwaitsSecrets() && helperFails:
		return Blocked, "apply waits for its secrets: " + m.Provision.LastError
	case m.AwaitsSecrets():
		return Outdated, "apply waits for its secrets"
	case facts.awaitsHelper(m) && helperFails:
		return Blocked, "apply waits for the helper: " + m.Provision.LastError
	case facts.awaitsHelper(m):
		return Outdated, "apply waits for the helper: " + cmp.Or(m.Provision.LastError, "it has not answered yet")
	case contact.Problem != "":
		return Blocked, contact.Problem
	case m.Deployment.State == fleet.AttemptNotStarted:
		return Blocked, m.Deployment.Error
	case isDeferred(m, b, contact) && !absent && m.Deployment.RebootDue:
		return NeedsReboot, deferralReason(m, facts)
	case isDeferred(m, b, contact) && !absent:
		return Deferred, deferralReason(m, facts)
	case contact.Downloading >= SlowDownload:
		return Outdated, "it is " + contact.describeDownload()
	}
	return Outdated, ""
}

// Incomplete reports whether State.LacksChange holds for any machine without the newest bundle.
// v must have a rollout.
func Incomplete(v *fleet.View, facts Facts) bool {
	r := v.Rollout()
	for m := range v.Members() {
		if m.Deployment.Serial == r.Newest.Serial || m.Deployment.Held || !r.Newest.RunsOn(&m) {
			continue
		}

		state, _ := StateOf(r, &m, facts)
		_, connected := facts.Contacts[m.ID]
		if state.LacksChange(connected || facts.Settling) {
			return true
		}
	}
	return false
}

// Awaited is the next thing that must happen, before an operator's change or request has reached a machine.
type Awaited string

// What a machine may wait for, in order.
const (
	AwaitsSecrets Awaited = "secrets"
	AwaitsHelper  Awaited = "helper"
	AwaitsApply   Awaited = "apply"
	AwaitsNothing Awaited = ""
)

// Awaits returns what m waits for. An earlier failure hides that in its State, but not here. r may be nil.
func Awaits(r *fleet.Rollout, m *fleet.Member, facts Facts) Awaited {
	switch {
	case m.AwaitsSecrets():
		return AwaitsSecrets
	case facts.awaitsHelper(m):
		return AwaitsHelper
	case releaseFor(r, m).RunsOn(m) && m.Deployment.Again && m.Deployment.Unable == "" && !r.LeftStage(m):
		return AwaitsApply
	}
	return AwaitsNothing
}

// Activity says what a machine that is Applying does now.
func Activity(m *fleet.Member, facts Facts) string {
	contact, connected := facts.Contacts[m.ID]
	switch {
	case connected || facts.Leader == "": // Only the leader knows.
		return contact.Activity
	case m.Deployment.Rebooted:
		return "rebooting"
	}
	return "not answering"
}
