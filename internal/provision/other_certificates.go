package provision

// This file dates the renewal of an answer's further certificates, such as a second one in pace.files.
// The helper may not renew such a certificate at all, as with a peer's. So no answer is refused because of one.

import (
	"cmp"
	"crypto/x509"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
)

// others describes the further certificates in an answer.
type others struct {
	next  fleet.Certificate // the next one to expire, and when to ask the helper again; zero if there is none
	gains bool              // next ends later than the one in the last answer

	expiredAt int64 // the end of the first one that has expired on the machine, and that the answer repeats; or 0
}

// checkOthers compares an answer's further certificates with the machine's record. runsApply reports whether the
// machine will run apply with this answer anyway.
func checkOthers(body wire.ConfigureBody, m *fleet.Member, runsApply bool, now time.Time) (out others) {
	last := m.Provision.OtherCertificate
	// A list of trusted peers often has old entries. So only one that has ended since its delivery counts,
	// until "pacectl helper --accept".
	countsFrom := last.Expires
	if m.Origin.Expired {
		countsFrom = m.Provision.Answer.ExpiredAt
	}

	var first *x509.Certificate
	for _, c := range otherCertificates(body) {
		switch {
		case !c.NotAfter.After(now):
			if end := c.NotAfter.Unix(); countsFrom != 0 && end >= countsFrom {
				out.expiredAt = min(end, cmp.Or(out.expiredAt, end))
			}
		case first == nil || c.NotAfter.Before(first.NotAfter):
			first = c
		}
	}
	if first == nil {
		return out
	}

	end := first.NotAfter.Unix()
	left := end - now.Unix()
	out.gains = end > last.Expires
	out.next = fleet.Certificate{Expires: end, Renews: now.Unix() + max(left/2, int64(renewalPeriod.Seconds()))}
	isEarly := last.Exists() && !last.IsDue(now.Unix())
	switch lifetime := end - first.NotBefore.Unix(); {
	case isEarly && (end == last.Expires || (out.gains && !runsApply)): // The services still use the last one.
		out.next = last
	case end == last.Expires && left < lifetime/16: // The helper keeps repeating it, so ask only once more.
		out.next.Renews = end
	}
	out.next.Renews = min(out.next.Renews, out.next.Expires)
	return out
}
