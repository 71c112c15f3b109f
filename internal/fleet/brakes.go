package fleet

import "slices"

// Brakes has, by group, a machine whose failure delays the renewals of the group's other machines.
//
// A renewal has no canary, but it runs apply. Say apply stops a service, and then fetches from a source that has gone.
// Renewals would take down one server after another. So after the first failure, the others wait while they have time.
// They do not wait for good, because one broken machine would then let all certificates of its group expire.
type Brakes map[string]*Member

// RenewalBrakes reads the brakes from all members.
func (v *View) RenewalBrakes() Brakes {
	brakes := Brakes{}
	for m := range v.ReadMembers() {
		brakes.Note(m)
	}
	return brakes
}

// Note adds m if it delays renewals. A held machine does not: that is how an operator lets the others go on.
func (b Brakes) Note(m *Member) {
	if deployment := &m.Deployment; deployment.failsWithoutChange() && !deployment.Hold.On {
		b[deployment.Group] = m
	}
}

// For returns the failed machine that m's renewal waits for, or nil. A machine that has failed itself does not wait.
func (b Brakes) For(v *View, m *Member, now int64) *Member {
	if len(b) == 0 || !m.Deployment.AtRest() {
		return nil
	}
	endsSoon := v.CertificateInUse(m).EndsSoon(now) || m.Provision.OtherCertificate.EndsSoon(now)
	// With an expired certificate in its stored answer, m could apply no change either.
	if endsSoon || m.Provision.Certificate.HasExpired(now) {
		return nil
	}
	return b[m.Group()]
}

// ShouldRenew reports whether the helper should renew m's certificate now. The helper waits for a brake like apply.
// Otherwise m could store a bad answer, and apply it after somebody has fixed the helper.
func (b Brakes) ShouldRenew(v *View, m *Member, now int64) bool {
	return v.NextRenewal(m).IsDue(now) && b.For(v, m, now) == nil
}

// failsWithoutChange reports whether a bundle that once worked on the machine has failed there with nothing new, or in
// a revert. That stays true during a retry.
func (d *Deployment) failsWithoutChange() bool {
	isNew := func(c Change) bool { return !c.OnlyRepeats() }
	resultIsLate := (d.State == AttemptMissing || d.State == AttemptOverdue) && !d.Adopt

	switch {
	case resultIsLate && !slices.ContainsFunc(ChangesOf(d.Carried), isNew):
		return true
	case d.Clean(), d.Push == 0:
		return false
	case d.HalfApplied, d.State == AttemptNeedsReboot: // It is unfinished, and has not failed.
		return false
	}

	revertFailed := !d.HasBundle()
	return revertFailed || !slices.ContainsFunc(d.FailedWith, isNew)
}
