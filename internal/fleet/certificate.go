package fleet

import "time"

// This file says which certificate a machine uses, and when the leader renews it.
//
// A machine may have two certificates from the helper. The stored one is in the helper's last answer. The one in use is
// the one that its last successful apply has seen, and has perhaps given to a web server.
//
// A renewal has two steps. The work queue gets a new answer from the helper, and the machine then runs apply.
// A renewal does not count as a Change. So it has no canary and replaces no request. Its result neither stops a change,
// nor ends a stop. brakes.go says when its failure delays other renewals.

// Certificate has the dates of a certificate from the helper, in Unix seconds. It is zero if there is none.
type Certificate struct {
	Expires int64 `json:"expires"` // the earliest end in its chain
	Renews  int64 `json:"renews"`  // when the leader asks the helper for the next certificate
}

// Exists reports whether there is a certificate.
func (c Certificate) Exists() bool { return c.Expires != 0 }

// IsDue reports whether it is time to renew the certificate.
func (c Certificate) IsDue(now int64) bool { return c.Exists() && now >= c.Renews }

// IsOverdue reports whether the renewal is so late that somebody should look at it. That is after a quarter of the time
// from Renews to Expires, and at most a day. Until then, a machine may wait for its turn, or for the night.
func (c Certificate) IsOverdue(now int64) bool {
	const day = 24 * 60 * 60
	return c.IsDue(now - min((c.Expires-c.Renews)/4, day))
}

// LeastRenewalTime is how many seconds a renewal needs, because the leader looks for work only every 10 to 15 seconds.
const LeastRenewalTime = 30

// EndsSoon reports whether the renewal can no longer wait for other machines.
// That is so from the last quarter of the time between Renews and Expires.
func (c Certificate) EndsSoon(now int64) bool {
	return c.HasExpired(now + max((c.Expires-c.Renews)/4, LeastRenewalTime))
}

// LimitWait shortens the wait for a retry to half of the time that the certificate had left at the failure.
// Otherwise the certificate could expire although somebody has fixed the cause in time.
func (c Certificate) LimitWait(wait time.Duration, failedAt int64) time.Duration {
	left := c.Expires - failedAt
	if left <= 0 {
		return wait
	}
	seconds := min(int64(wait.Seconds()), max(left/2, LeastRenewalTime))
	return time.Duration(seconds) * time.Second
}

// HasExpired reports whether clients refuse the certificate.
func (c Certificate) HasExpired(now int64) bool { return c.Exists() && now >= c.Expires }

// firstDue returns the certificate that must be renewed first. It is zero only if both are.
func firstDue(a, b Certificate) Certificate {
	if !a.Exists() || (b.Exists() && b.Renews < a.Renews) {
		return b
	}
	return a
}

// earliestDates returns dates that are safe for a machine that may use either certificate.
// Renewals are spread at random, so the one that is due first can be the one that expires last.
func earliestDates(a, b Certificate) Certificate {
	dates := firstDue(a, b)
	if a.Exists() && b.Exists() {
		dates.Expires = min(a.Expires, b.Expires)
	}
	return dates
}

// CertificateInUse returns the certificate of m's last successful apply. If that apply had no certificate, or no
// bundle runs on m any more, it returns the stored certificate.
func (v *View) CertificateInUse(m *Member) Certificate {
	if applied := m.Deployment.Certificate; applied.Exists() {
		if push := v.Rollout().NewestFor(m); push != nil && push.RunsOn(m) {
			return applied
		}
	}
	return m.Provision.Certificate
}

// renewalRetries has the wait after each failed apply of one renewal. The last wait repeats.
var renewalRetries = []time.Duration{2 * time.Minute, 10 * time.Minute, time.Hour, 6 * time.Hour}

// CertificateToRenew returns the certificate that m's next renewal replaces. Its field Renews says when.
// After a failed apply, that is the date of the retry.
//
// Both of m's certificates count. Say birch restarts with --provision-mode=always, and stores a new certificate.
// That runs no apply, so the one in use keeps its date.
// If each restart ran apply, a script that reboots would loop.
func (v *View) CertificateToRenew(m *Member) Certificate {
	deployment := &m.Deployment
	stored := m.Provision.Certificate
	inUse := v.CertificateInUse(m)
	if !deployment.LacksRenewal() {
		return firstDue(inUse, stored)
	}

	// The replacement is stored, and waits for apply. If apply has failed with it, the answer may be the cause. So the
	// retry begins with the helper, which somebody may have fixed.
	hasFailed := deployment.AttemptRenews() && deployment.State.Failed()
	if !hasFailed || deployment.Rebooted || m.HasRiskedQuorum() || inUse == stored {
		return stored
	}
	wait := inUse.LimitWait(renewalRetries[min(deployment.Retries, len(renewalRetries)-1)], deployment.Ended)
	if push := v.Rollout().NewestFor(m); push != nil && push.Revision > deployment.Attempt {
		wait = 0 // A new push is about to run with this answer.
	}
	inUse.Renews = deployment.Ended + int64(wait.Seconds())
	return firstDue(inUse, stored)
}

// NextRenewal is CertificateToRenew, but also counts the further certificates in m's answer.
func (v *View) NextRenewal(m *Member) Certificate {
	return firstDue(v.CertificateToRenew(m), m.Provision.OtherCertificate)
}

// FirstExpiry returns when the first of m's certificates expires, in Unix seconds. It is 0 if m has none.
func (v *View) FirstExpiry(m *Member) int64 {
	main := earliestDates(v.CertificateInUse(m), m.Provision.Certificate)
	return earliestDates(main, m.Provision.OtherCertificate).Expires
}

// HasRiskedQuorum reports whether m is a voter whose latest attempt has cut it off the network.
// Such an attempt is not retried.
func (m *Member) HasRiskedQuorum() bool {
	return m.Deployment.State == AttemptCutOff && m.Role != RoleLearner
}

// LacksRenewal reports whether the machine has stored a renewed certificate, and apply has not succeeded with it yet.
func (d *Deployment) LacksRenewal() bool { return d.RenewalRevision != 0 }

// AttemptRenews reports whether the latest attempt was granted after a renewal that the machine still lacks.
func (d *Deployment) AttemptRenews() bool { return d.LacksRenewal() && d.Attempt > d.RenewalRevision }

// noteAnswer records what a new answer from the helper means for apply. next is the record that has this answer.
func (tx *transaction) noteAnswer(m *Member, next *Provision) {
	deployment := &m.Deployment
	if deployment.Attempt == 0 { // Its first attempt reads the new answer anyway.
		return
	}

	// An attempt that has no result yet may read either answer.
	deployment.AttemptCertificate = earliestDates(deployment.AttemptCertificate, next.Certificate)
	if next.Renewal {
		deployment.RenewalRevision = tx.Revision()
	}
}
