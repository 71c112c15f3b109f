package planner_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"pace-node/internal/fleet"
)

// This file has the world's renewals of certificates, and checks promise (o).

// A certificate is due after 20 days, and ends after 30. So no renewal waits for a brake in the last 2.5 days.
const (
	day              = 24 * 60 * 60
	certificateDue   = 20 * day
	certificateLife  = 30 * day
	certificateHurry = (certificateLife - certificateDue) / 4
)

// withRenewals lets the certificates age during half of the random sequences that have a helper.
func withRenewals(random *rand.Rand, commands []string) []string {
	if !strings.HasPrefix(commands[0], "helper") || random.IntN(2) == 0 {
		return commands
	}

	for _, days := range []int{21, 7, 3, 28}[:1+random.IntN(4)] {
		commands = slices.Insert(commands, 1+random.IntN(len(commands)), fmt.Sprintf("run; days %d; run", days))
	}
	return slices.Insert(commands, 1, "run; renew all; run")
}

// renew gives h a new certificate, as the work queue does when the last one is due. It reports whether it could.
func (w *world) renew(h *host) bool {
	record := w.member(h).Provision
	canAsk := w.leaderHasHelper() && !w.paused && record.Attempts == 0
	if !canAsk || h.away || !h.granted {
		return false
	}

	w.note("    new certificate for %s", h.id)
	h.certificate = max(w.now+certificateLife, h.certificate+1)
	record.Certificate = fleet.Certificate{Expires: h.certificate, Renews: w.now + certificateDue}
	record.LastSuccess = h.certificate
	record.Renewal = true
	w.commit(fleet.SetProvision{ID: h.id, Provision: record})
	return true
}

// renewDue renews the certificates that are due, as package provision does. It reports whether there were any.
func (w *world) renewDue() (found bool) {
	view := w.state.View()
	brakes := view.RenewalBrakes()
	for m := range view.ReadMembers() {
		if brakes.ShouldRenew(view, m, w.now) {
			found = w.renew(w.host(m.ID)) || found
		}
	}
	return found
}

// isInAHurry reports whether the certificate that h uses is near its end. h must have had a success.
func (w *world) isInAHurry(h *host) bool {
	end := cmp.Or(h.good.certificate, h.certificate)
	return end != 0 && end-w.now <= certificateHurry
}

// onlyRenews reports whether the latest attempt of h is for a new certificate, and nothing else.
func (w *world) onlyRenews(h *host) bool {
	latest := w.member(h).Deployment
	return latest.LacksRenewal() && len(latest.Carried) == 0 && !latest.Adopt
}

// checkRenewalMayStart is called when h is granted an attempt that runs scripts.
func (w *world) checkRenewalMayStart(h *host, attempt fleet.Attempt) {
	if !w.onlyRenews(h) {
		return
	}
	mustHeedBrake := h.isSound() && !attempt.Repair && !w.isInAHurry(h)

	size, busy := 0, 1
	for _, other := range w.hosts {
		if other.kind() == h.kind() {
			size++
		}
		if other == h || other.grantedAs != h.kind() {
			continue
		}
		if w.isWorking(other) {
			busy++
		}
		hasFailedRenewal := other.failed && len(other.last.carried) == 0 && w.onlyRenews(other)
		brakes := hasFailedRenewal && !other.held && !other.rebootDue
		require(!brakes || !mustHeedBrake, "(o) a failing renewal reaches a second machine early", h.id, other.id)
	}
	require(busy <= max(size/2, 1), "(o) a renewal starts while half of its group is busy", h.id)
}

// checkRenewalBringsNothing is called before h starts r, which is only a renewal.
func (w *world) checkRenewalBringsNothing(h *host, r *run) {
	for _, c := range r.carried {
		isRequest := strings.HasPrefix(c.name, "apply:") // Any run of the scripts fulfils it.
		hasFiles := c.isPush() && h.good.push.files == r.push.files
		require(isRequest || hasFiles, "(o) a renewal takes a change past the gate", h.id, c.name)
	}
}

// checkCanaryStaysStopped is called when h is granted an attempt.
// A renewal must not repeat the attempt with which h has stopped a change as its canary.
func (w *world) checkCanaryStaysStopped(h *host, attempt fleet.Attempt) {
	view := w.plan.View()
	m, _ := view.Member(h.id)
	before := &m.Deployment
	repeats := attempt.Push == before.AttemptPush && slices.Equal(attempt.Carried, before.Carried)
	if !repeats || !before.State.Failed() || before.DueNow || !before.IsCanary() {
		return
	}

	hasStopped := slices.ContainsFunc(view.Rollout().Failures, func(f fleet.Failure) bool {
		return f.ID == h.id && f.Attempt == before.Attempt && f.Stops == fleet.StopsAll
	})
	require(!hasStopped, "(o) a renewal retries a stopped change", h.id)
}

// checkRenewals is called when nothing moves any more.
func (w *world) checkRenewals() {
	isInTheWay := func(h *host) bool { return h.isHanging() || (h.voter && h.away) }
	if w.paused || slices.ContainsFunc(w.hosts, isInTheWay) {
		return
	}

	for _, h := range w.hosts {
		hasAnswer := h.hasAnswer && !w.member(h).Provision.Asked
		if !h.isSound() || !hasAnswer {
			continue
		}

		keepsItsPush := h.matches(h.good.push.only) && h.last.push.number <= h.good.push.number
		isNeeded := func(c change) bool { return w.isEssential(h, c) || (c.isPush() && !keepsItsPush) }
		mayBrake := func(other *host) bool {
			hasFailedOrVanished := other.failed || other.attempt != 0
			return hasFailedOrVanished && !other.held && other.grantedAs == h.kind()
		}
		isBraked := slices.ContainsFunc(w.hosts, mayBrake) && !w.isInAHurry(h)
		if isBraked || slices.ContainsFunc(w.lacks(h), isNeeded) {
			continue
		}

		require(h.good.certificate == h.certificate, "(o) a sound machine is not renewed", h.id)
		helperAnswers := w.leaderHasHelper() && w.member(h).Provision.Attempts == 0
		require(!helperAnswers || !w.isInAHurry(h), "(o) a sound machine's certificate is about to end", h.id)
	}
}

// isRenewing reports whether h has a certificate that it has not tried yet.
func (w *world) isRenewing(h *host) bool { return h.last != nil && h.last.certificate != h.certificate }
