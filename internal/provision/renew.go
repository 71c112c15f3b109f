package provision

import (
	"time"

	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
	"pace-node/internal/queue"
	"pace-node/internal/util/async"
)

// This file queues the machines whose certificate is due for renewal. Only the leader's clock counts, because a
// machine's clock may be years off. fleet/certificate.go has the dates, and certificate.go checks the helper's answer.

// renewalPeriod is how often the leader looks for certificates that are due. Unlike a discovery round, that sends
// nothing, so it does not follow --provision-interval.
const renewalPeriod = 10 * time.Second

// renew queues the renewals until this node stops leading.
func (l *leader) renew() {
	for {
		l.hasCertificates.Store(l.queueRenewals())
		l.updateHealth()

		if !async.Sleep(l.termCtx, renewalPeriod) {
			return
		}
	}
}

// queueRenewals queues the connected machines that are due, and reports whether any machine has a certificate.
// An offline machine is queued by its startup event.
func (l *leader) queueRenewals() (found bool) {
	now := time.Now().Unix()
	view := l.node.View()
	brakes := view.RenewalBrakes()
	for m := range view.Members() {
		found = found || view.NextRenewal(&m).Exists()

		// The queue retries a failed job by itself. An exempt machine would only refuse.
		needsNoRequest := m.Provision.Attempts > 0 || m.Provision.Exempt
		if brakes.ShouldRenew(view, &m, now) && !needsNoRequest && l.node.Connected(m.ID) {
			l.queueRenewal(m.ID)
		}
	}
	return found
}

// shouldRenew reports whether m's certificate is due, and no brake delays its renewal. The caller holds l.mu.
func (l *leader) shouldRenew(view *fleet.View, m *fleet.Member) bool {
	now := time.Now().Unix()
	if !view.NextRenewal(m).IsDue(now) || l.answersWithRows() { // A row renews nothing.
		return false
	}

	if l.brakesView != view {
		l.brakes = view.RenewalBrakes()
		l.brakesView = view
	}
	return l.brakes.ShouldRenew(view, m, now)
}

// queueRenewal skips a running job, because the state lacks its result.
func (l *leader) queueRenewal(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running[id] == nil && !l.checkAndRecordPause() && !l.answersWithRows() {
		l.add(queue.Request{ID: id, Source: queue.SourceRenewal})
	}
}

// measureCertificates sets the gauges about the certificates that online machines use.
func (l *leader) measureCertificates(out *metrics.Snapshot) {
	now := time.Now().Unix()
	view := l.node.View()
	counts := map[planner.CertificateState]float64{}
	var firstEnd int64

	for m := range view.ReadMembers() {
		inUse := view.CertificateInUse(m)
		if !inUse.Exists() || !l.node.Connected(m.ID) {
			continue
		}
		counts[planner.StateOfCertificate(inUse, now)]++
		if firstEnd == 0 || inUse.Expires < firstEnd {
			firstEnd = inUse.Expires
		}
	}

	out.Set(metrics.ProvisionCertificateExpiry, float64(firstEnd))
	for state, count := range counts {
		out.Set(metrics.ProvisionCertificates.With(string(state)), count)
	}
}
