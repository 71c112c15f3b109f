package planner

import (
	"slices"

	"pace-node/internal/fleet"
	"pace-node/internal/queue"
)

// This file has the second step of a renewal: a machine has stored a new certificate from the helper, and runs apply to
// put it to use. It also describes a machine's certificate for people. fleet/certificate.go has the dates.

// mayRenew reports whether m lacks a renewal, and no stop is in its way. push is the push that m would run.
//
// A renewal never takes a stopped change along. Say alder has failed as the canary of #2, and cannot return to #1.
// If a renewal ran #2 again and passed by chance, #2 would go on to all machines.
func (p *Plan) mayRenew(m *machine, push *fleet.Push) bool {
	deployment := &m.Deployment
	if !deployment.LacksRenewal() || push == nil {
		return false
	}
	if deployment.Unhealthy != "" && p.isBlamed(m) { // Like a repair, apply could hide that a change is bad.
		return false
	}

	isStopped := func(c fleet.Change) bool { return p.stopper(c, m, m.group, push) != nil }
	if deployment.Push != push.Number && isStopped(fleet.PushChange(push.Number)) {
		return false
	}
	return !slices.ContainsFunc(m.pending, func(c fleet.Change) bool { return isStopped(c) && !p.canDoWithout(m, c) })
}

// awaitsRenewal reports whether the helper is about to replace a stored certificate that would make m's attempt fail.
// That failure would count against a good change. The attempt waits only for the helper's first try.
func (p *Plan) awaitsRenewal(m *machine) bool {
	provision := &m.Provision
	if !p.facts.HelperUsable || provision.Exempt || queue.IsRetrying(*provision) {
		return false
	}

	hasFailedWithIt := m.Deployment.AttemptRenews() && m.Deployment.State.Failed()
	isSuspect := hasFailedWithIt || provision.Certificate.HasExpired(p.facts.Now)
	return isSuspect && p.view.CertificateToRenew(m.Member).IsDue(p.facts.Now)
}

// Certificate describes the certificate from the helper that a machine uses.
type Certificate struct {
	Expires int64            `json:"expires"` // Unix seconds
	Renews  int64            `json:"renews"`  // when its renewal is due, in Unix seconds
	State   CertificateState `json:"state"`   // valid, overdue (its renewal is late) or expired
	// Obstacle says what the renewal waits for, unless State is valid. It is pause, exempt, no helper, helper,
	// deferral, queue, hold, local hold, ready, failure or rollout.
	Obstacle Obstacle `json:"obstacle,omitempty"`
	Why      string   `json:"why,omitempty"` // Obstacle in words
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
	ObstacleRollout   Obstacle = "rollout" // any other reason why apply has not run, such as a stopped change
)

// CertificateOf describes the certificate that a machine uses. It returns nil if there is none.
func (p *Plan) CertificateOf(member *fleet.Member) *Certificate {
	inUse := p.view.CertificateInUse(member)
	if !inUse.Exists() {
		return nil
	}

	out := &Certificate{Expires: inUse.Expires, Renews: inUse.Renews, State: StateOfCertificate(inUse, p.facts.Now)}
	if out.State != CertificateValid {
		out.Obstacle, out.Why = p.renewalObstacle(p.machineOf(member))
	}
	return out
}

// renewalObstacle returns the first thing that keeps m from using a new certificate.
func (p *Plan) renewalObstacle(m *machine) (Obstacle, string) {
	deployment := &m.Deployment
	provision := &m.Provision
	lacksAnswer := !deployment.LacksRenewal() || provision.Certificate.IsOverdue(p.facts.Now)

	switch {
	case p.view.Bool(fleet.SettingProvisionPaused):
		return ObstaclePause, "the rollout is paused"
	case provision.Exempt:
		return ObstacleExempt, "it takes no work from the fleet"
	case lacksAnswer && !p.facts.Helper:
		return ObstacleNoHelper, "the leader has no helper"
	case lacksAnswer && queue.StateOf(*provision) == queue.StateDeferred:
		return ObstacleDeferral, queue.Explain(*provision)
	case (lacksAnswer || deployment.State.Failed()) && queue.IsRetrying(*provision):
		return ObstacleHelper, queue.Explain(*provision)
	case lacksAnswer:
		return ObstacleQueue, "it waits for the helper"
	case deployment.Hold.On:
		return ObstacleHold, "it is held"
	case deployment.LocalHold.On:
		return ObstacleLocalHold, "its own administrator holds it"
	case !m.renews && !deployment.State.Open():
		return ObstacleRollout, "it waits for a stopped change"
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
