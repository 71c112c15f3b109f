package fleet

import (
	"testing"
	"time"
)

func TestRetryOfAFailedRenewal(t *testing.T) {
	const (
		failedAt = 1_000_000
		hour     = 60 * 60
		noRetry  = 500 * time.Hour // The stored certificate is due by then.
	)
	s := newFleet(t)
	must(t, s, cmd(AddPush{Push: Push{Bundle: Bundle{Serial: 1}, Unix: true, Policy: Policy{MaxFailures: 1}}}))

	for name, c := range map[string]struct {
		role     Role
		state    AttemptState
		rebooted bool
		left     int64 // seconds, of the certificate in use
		want     time.Duration
	}{
		"a voter has failed":          {RoleVoter, AttemptFailed, false, 100 * hour, 6 * time.Hour},
		"a learner was cut off":       {RoleLearner, AttemptCutOff, false, 100 * hour, 6 * time.Hour},
		"a voter was cut off":         {RoleVoter, AttemptCutOff, false, 100 * hour, noRetry},
		"the attempt has rebooted":    {RoleLearner, AttemptFailed, true, 100 * hour, noRetry},
		"the certificate ends soon":   {RoleLearner, AttemptFailed, false, 2 * hour, time.Hour},
		"the certificate has expired": {RoleLearner, AttemptFailed, false, -hour, 6 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			m := Member{Role: c.role}
			m.Provision.Certificate = Certificate{Renews: failedAt + 500*hour, Expires: failedAt + 700*hour}
			m.Deployment = Deployment{
				Certificate:     Certificate{Renews: failedAt - 100*hour, Expires: failedAt + c.left},
				RenewalRevision: 10, Attempt: 11, Retries: 5, Ended: failedAt,
				State: c.state, Rebooted: c.rebooted,
			}

			wait := time.Duration(s.View().CertificateToRenew(&m).Renews-failedAt) * time.Second
			if wait != c.want {
				t.Errorf("the helper runs again after %s, want %s", wait, c.want)
			}
		})
	}
}

func TestShortCertificateKeepsTimeToRenew(t *testing.T) {
	c := Certificate{Renews: 60, Expires: 100}
	if c.EndsSoon(69) || !c.EndsSoon(70) {
		t.Error("a brake must end 30 seconds before the certificate does")
	}
}
