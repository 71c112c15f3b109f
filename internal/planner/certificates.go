package planner

import (
	"slices"
	"strings"

	"pace-node/internal/fleet"
	"pace-node/internal/queue"
	"pace-node/internal/util/slicesx"
)

// This file has the second step of a renewal: a machine has stored a new certificate from the helper, and runs apply to
// put it to use. It also describes a machine's certificate for people. fleet/certificate.go has the dates.
//
// The planner asks three questions about such a machine:
//  1. May it renew at all (mayRenew, kept in m.renews)? If so, its next attempt brings the certificate along.
//  2. Does that attempt have no change (onlyRenews)? Then it waits for a brake, but for no canary or stage.
//  3. Does it have changes that are stuck at the gate (renewsAhead)? Then a renewal without them goes first.

// mayRenew reports whether m lacks a renewal, and no stop is in its way. push is the push that m would run.
//
// A renewal never takes a stopped change along. Say alder has failed as the canary of #2, and cannot return to #1.
// If a renewal ran #2 again and passed by chance, #2 would go on to all machines.
func (p *Plan) mayRenew(m *machine, push *fleet.Push) bool {
	deployment := &m.Deployment
	if !deployment.LacksRenewal() || push == nil {
		return false
	}

	isStopped := func(c fleet.Change) bool { return p.isKeptBack(c, m, push) }
	if deployment.Push != push.Number && isStopped(fleet.PushChange(push.Number)) {
		return false
	}
	return !slices.ContainsFunc(m.pending, func(c fleet.Change) bool { return isStopped(c) && !p.canDoWithout(m, c) })
}

// onlyRenews reports whether m's open or next attempt has a renewed certificate, and no change.
func (m *machine) onlyRenews() bool {
	return m.Deployment.LacksRenewal() && len(m.attempt.Carried) == 0
}

// brakeOn returns the failed machine that m's renewal waits for, or nil. A change waits for no brake.
func (p *Plan) brakeOn(m *machine) *fleet.Member {
	return p.brakes.For(p.view, m.Member, p.observed.Now)
}

// waitsOnlyForBrake reports whether m has all of its changes, and a brake delays a renewal that is due.
func (p *Plan) waitsOnlyForBrake(m *machine) bool {
	isDue := m.Deployment.LacksRenewal() || m.Deployment.Certificate.IsDue(p.observed.Now)
	return isDue && p.brakeOn(m) != nil && len(m.lacks()) == 0
}

// renewsBeforeRetry reports whether m renews first, and only then retries changes that it has failed with.
// Otherwise a secret that fails on m alone, and so is never stopped, would let m's certificate expire.
func (p *Plan) renewsBeforeRetry(m *machine, changes []fleet.Change) bool {
	revertFailed := !m.Deployment.HasBundle() // What m has does not work either.
	if !m.renews || revertFailed {
		return false
	}

	isOwn := func(f *fleet.Failure) bool { return f.ID == m.ID }
	return !slices.ContainsFunc(changes, func(c fleet.Change) bool {
		return !p.canDoWithout(m, c) || !slices.ContainsFunc(p.failures[c], isOwn)
	})
}

// neededToRenew returns the changes that m lacks, and that a renewal cannot leave out. m must have a newest push.
func (p *Plan) neededToRenew(m *machine) (needed []fleet.Change) {
	deployment := &m.Deployment
	present := p.rollout.Push(deployment.Push)
	isNewer := func(c fleet.Change) bool { return int(c.Number) > deployment.Push } // m then refuses its present push.
	if present == nil || !present.Only.Selects(m.Member) || slices.ContainsFunc(deployment.Begun, isNewer) {
		needed = append(needed, fleet.PushChange(m.newest.Number))
	}

	for _, c := range m.pending {
		if !p.canDoWithout(m, c) {
			needed = append(needed, c)
		}
	}
	return needed
}

// renewsAhead reports whether m, whose changes wait at the gate, should renew without them.
// A change that is moving brings the certificate along, so m waits for it while there is time.
func (p *Plan) renewsAhead(m *machine) bool {
	if !m.renews || m.onlyRenews() {
		return false
	}

	first, _ := m.firstInLine()
	isMoving := first.Deployment.State == fleet.AttemptRunning || (first.status == queued && !p.isSlow(first))
	if isMoving && !p.view.CertificateInUse(m.Member).EndsSoon(p.observed.Now) {
		return false
	}

	deployment := &m.Deployment
	isAmidChange := len(deployment.Carried) > 0 && (deployment.HalfApplied || deployment.AwaitsReboot())
	return !isAmidChange && len(p.neededToRenew(m)) == 0
}

// considerRenewal takes a renewal with what m already has through the gate, and sets m.renewsWith if it may start.
// It plans for a copy of m, so that m keeps its place, and the machines behind it still wait for its changes.
func (p *Plan) considerRenewal(m *machine) {
	renewal := *m
	renewal.push = p.rollout.Push(m.Deployment.Push)
	renewal.attempt = fleet.Attempt{ID: m.ID, Push: m.Deployment.Push, PushToCredit: p.pushToCredit(m, renewal.push)}
	p.schedule(&renewal)

	switch {
	case renewal.status == deferred:
		p.Ask = append(p.Ask, m.ID)
	case renewal.status == queued && p.waitOf(&renewal).reason == noWait:
		m.renewsWith = renewal.push
		p.consider(new(renewal)) // The gate keeps this pointer, so only a renewal that starts is allocated.
	}
}

// awaitsRenewal reports whether the helper is about to replace a stored certificate that would make m's attempt fail.
// That failure would count against a good change. The attempt waits only for the helper's first try.
func (p *Plan) awaitsRenewal(m *machine) bool {
	provision := &m.Provision
	if !p.observed.HelperUsable || provision.Exempt || queue.IsRetrying(*provision) {
		return false
	}

	hasFailedWithIt := m.Deployment.AttemptRenews() && m.Deployment.State.Failed()
	isSuspect := hasFailedWithIt || provision.Certificate.HasExpired(p.observed.Now)
	return isSuspect && p.view.CertificateToRenew(m.Member).IsDue(p.observed.Now)
}

// Certificate describes the certificate from the helper that a machine uses.
type Certificate struct {
	Expires int64            `json:"expires"` // Unix seconds
	Renews  int64            `json:"renews"`  // when its renewal is due, in Unix seconds
	State   CertificateState `json:"state"`   // valid, overdue (its renewal is late) or expired
	// Obstacle says what the renewal waits for, unless State is valid. It is pause, exempt, no helper, helper,
	// deferral, queue, hold, local hold, ready, failure, brake, change or rollout.
	Obstacle Obstacle `json:"obstacle,omitempty"`
	Why      string   `json:"why,omitempty"` // Obstacle in words
	// WaitsFor is the id of the machine that has failed, if Obstacle is brake.
	WaitsFor string `json:"waits_for,omitempty"`
}

// CertificateState says whether a certificate needs attention.
type CertificateState string

// The states of a certificate.
const (
	CertificateValid   CertificateState = "valid"
	CertificateOverdue CertificateState = "overdue"
	CertificateExpired CertificateState = "expired"
)

// CertificateStates lists all states of a certificate.
var CertificateStates = []CertificateState{CertificateValid, CertificateOverdue, CertificateExpired}

// StateOfCertificate returns the state of c at a Unix time.
func StateOfCertificate(c fleet.Certificate, now int64) CertificateState {
	switch {
	case c.HasExpired(now):
		return CertificateExpired
	case c.IsOverdue(now):
		return CertificateOverdue
	}
	return CertificateValid
}

// Obstacle is what a renewal waits for.
type Obstacle string

// The obstacles.
const (
	ObstaclePause     Obstacle = "pause"
	ObstacleExempt    Obstacle = "exempt" // the machine takes no work
	ObstacleNoHelper  Obstacle = "no helper"
	ObstacleHelper    Obstacle = "helper"   // it has failed
	ObstacleDeferral  Obstacle = "deferral" // by the helper
	ObstacleQueue     Obstacle = "queue"    // the helper has not run yet
	ObstacleHold      Obstacle = "hold"
	ObstacleLocalHold Obstacle = "local hold"
	ObstacleReady     Obstacle = "ready"   // the bundle's ready script says "not now"
	ObstacleFailure   Obstacle = "failure" // apply has failed
	ObstacleBrake     Obstacle = "brake"   // apply has failed on another machine of the group
	ObstacleChange    Obstacle = "change"  // a change is stuck, and the machine cannot renew without it
	ObstacleRollout   Obstacle = "rollout" // any other reason why apply has not run
)

// CertificateOf describes the certificate that a machine uses. It returns nil if there is none.
func (p *Plan) CertificateOf(member *fleet.Member) *Certificate {
	inUse := p.view.CertificateInUse(member)
	if !inUse.Exists() {
		return nil
	}

	out := &Certificate{Expires: inUse.Expires, Renews: inUse.Renews, State: StateOfCertificate(inUse, p.observed.Now)}
	if out.State != CertificateValid {
		out.Obstacle, out.Why = p.renewalObstacle(p.machineOf(member))
	}
	if out.Obstacle == ObstacleBrake {
		out.WaitsFor = p.brakeOn(p.machineOf(member)).ID
	}
	return out
}

// renewalObstacle returns the first thing that keeps m from using a new certificate.
func (p *Plan) renewalObstacle(m *machine) (Obstacle, string) {
	deployment := &m.Deployment
	provision := &m.Provision
	lacksAnswer := !deployment.LacksRenewal() || provision.Certificate.IsOverdue(p.observed.Now)
	brake := p.brakeOn(m)

	switch {
	case p.view.Bool(fleet.SettingRolloutPaused):
		return ObstaclePause, "the rollout is paused"
	case provision.Exempt:
		return ObstacleExempt, "it takes no work from the fleet"
	case lacksAnswer && !p.observed.HelperUsable:
		return ObstacleNoHelper, "no voter can run the helper"
	case lacksAnswer && queue.StateOf(*provision) == queue.StateDeferred:
		return ObstacleDeferral, queue.Explain(*provision)
	case (lacksAnswer || deployment.State.Failed()) && queue.IsRetrying(*provision):
		return ObstacleHelper, queue.Explain(*provision)
	case brake != nil:
		return ObstacleBrake, p.explainBrake(brake)
	case lacksAnswer:
		return ObstacleQueue, "it waits for the helper"
	case deployment.Hold.On:
		return ObstacleHold, "it is held"
	case deployment.LocalHold.On:
		return ObstacleLocalHold, "its own administrator holds it"
	case m.renews && deployment.State == fleet.AttemptDeferred && len(deployment.Carried) == 0:
		return ObstacleReady, "it is not ready: " + p.deferralReason(m)
	}
	return p.obstacleToApply(m)
}

// explainBrake describes the wait for a machine that has failed.
func (p *Plan) explainBrake(failed *fleet.Member) string {
	name := p.name(failed.ID)
	return "apply has failed on " + name + ", so the renewal waits until shortly before the certificate expires. " +
		"If only that machine is at fault, run: pacectl hold " + name
}

// obstacleToApply returns why m, which has stored a new certificate and is not held, has not applied it.
func (p *Plan) obstacleToApply(m *machine) (Obstacle, string) {
	deployment := &m.Deployment
	waitsWithChanges := m.status == queued || (!m.renews && m.status != applying)
	if m.newest != nil && waitsWithChanges {
		if names := slicesx.Map(p.neededToRenew(m), p.view.NameOfChange); len(names) > 0 {
			return ObstacleChange, "it cannot renew until it has applied " + strings.Join(names, " and ")
		}
	}

	switch state, cause := p.stateOf(m); state {
	case Failed:
		return ObstacleFailure, "apply has failed: " + deployment.Error
	case Deferred:
		return ObstacleReady, "it is not ready: " + cause
	case Applying:
		return ObstacleRollout, "apply is still running"
	default:
		return ObstacleRollout, cause
	}
}
