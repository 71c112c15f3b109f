package rollouts

import (
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
)

// These tests are about what a renewal waits for. A certificate is due after 6 to 8 minutes of its 12, and the brake
// holds until 10.5 to 11 minutes.

// rot rolls out a bundle whose apply from then on fails on some hosts, also in a revert.
// The result counts the hosts on which it has failed so far.
func (s *secureSite) rot(hosts ...*host) (countBroken func() int) {
	broken := map[*host]bool{}
	isRotten := false
	rotten := s.web
	rotten.apply = func(h *host) error {
		if isRotten && slices.Contains(hosts, h) {
			broken[h] = true
			return errScript
		}
		return s.install(h)
	}
	s.rollOut(rotten)
	s.locked(func() { isRotten = true })

	return func() (count int) {
		s.locked(func() { count = len(broken) })
		return count
	}
}

// waitUntilLeft lets time pass until the first of the certificates in use has so long to live.
func (s *secureSite) waitUntilLeft(left time.Duration) {
	wait := lifetime
	s.locked(func() {
		for _, h := range s.hosts {
			wait = min(wait, time.Until(s.servedBy(h).NotAfter)-left)
		}
	})
	s.wait(wait)
}

func TestFailingRenewalBreaksOneServerUntilTheFix(t *testing.T) {
	runSecure(t, 1, 2, func(s *secureSite) {
		countBroken := s.rot(s.hosts...)
		s.waitUntilLeft(2 * time.Minute)
		s.Equal(countBroken(), 1)
		s.Equal(s.verdict().Level, api.Critical)

		s.web.name = "fixed"
		s.wantExit(s.startPush(s.web), 0)
		s.keepServing(3*time.Minute, s.hosts...)
	})
}

func TestBrakeHoldsBackTheHelperUntilAHold(t *testing.T) {
	runSecure(t, 1, 1, func(s *secureSite) {
		sound, broken := s.hosts[0], s.hosts[1]
		s.rot(broken)
		s.wantExit(s.pacectl("apply", broken.Name), 1)
		before := s.stored(sound)

		problem := s.wantProblem("renewal-overdue", sound)
		s.Contains(problem.Detail, "pacectl hold "+broken.Name)
		s.Equal(problem.Remedy, "pacectl output "+broken.Name)
		s.restart(sound, s.withHelper) // A new leader's discovery round must not run the helper either.
		s.wait(10 * time.Second)
		s.Equal(s.stored(sound).SerialNumber, before.SerialNumber)

		s.do(api.Hold, broken)
		s.until(30*time.Second, func() bool { return s.applies(sound) == 2 })
	})
}

func TestProductionRenewsWhileAPushWaitsForStaging(t *testing.T) {
	runSecure(t, 1, 2, func(s *secureSite) {
		production, staging := s.hosts[:2], s.hosts[2]
		s.assign(staging, "test")
		s.rollOut(s.web)
		s.switchOff(staging)
		s.web.name = "next"
		s.startPush(s.web, "--order=role=test")

		s.keepServing(lifetime, production...)
		s.wantRuns("next", 0)
		staging.Start()
		s.wantInstalled("next", s.hosts...)
	})
}

func TestRenewalWithoutAStuckPushObeysReady(t *testing.T) {
	runSecure(t, 1, 1, func(s *secureSite) {
		busy, canary := s.hosts[0], s.hosts[1]
		s.web.ready = whenIdle
		s.rollOut(s.web)
		s.setJob("a build", canary, busy)
		s.web.name = "next"
		s.startPush(s.web, "--canary="+canary.Name)

		problem := s.wantProblem("renewal-overdue", busy)
		s.omits(problem.Detail, "a build") // Every account can read a health check.
		s.Contains(s.wantExit(s.pacectl("status"), 0), "a build")
		s.Contains(problem.Remedy, "--now")
		s.Contains(problem.Detail, "ignores the ready script")
		s.Equal(s.askedDuring(30*time.Second, busy) <= 2, true)
		s.setJob("", busy)
		s.keepServing(lifetime/2, busy)
		s.wantRuns("next", 0)
	})
}

func TestCanaryWhoseExpiryHasStoppedAPushRenews(t *testing.T) {
	runSecure(t, 1, 1, func(s *secureSite) {
		canary := s.hosts[1]
		s.rollOut(s.web)
		s.locked(func() { s.ca.down = true })
		s.wantProblem("renewal-overdue", s.hosts[0])
		s.web.name = "next"
		s.startPush(s.web, "--soak=10s")
		s.waitForStart("next", 1)
		s.wantExit(s.pacectl("rollout", "pause"), 0) // The push is still on its way when the certificate expires.
		s.until(2*lifetime, func() bool { return s.status(canary).Configuration == planner.Unhealthy })

		s.locked(func() { s.ca.down = false })
		s.wantExit(s.pacectl("rollout", "resume"), 0)
		s.until(2*lifetime, func() bool { return s.serves(s.hosts...) })
		s.wantState(planner.UpToDate, canary)
		s.wantProgress(planner.Stopped)

		s.resume()
		s.wantInstalled("next", s.hosts...)
	})
}

func TestBrakeHoldsBehindAStageThatIsOff(t *testing.T) {
	runSecure(t, 1, 2, func(s *secureSite) {
		staging := s.hosts[2]
		s.assign(staging, "test")
		countBroken := s.rot(s.hosts[:2]...)
		s.switchOff(staging)
		s.web.name = "fixed"
		s.startPush(s.web, "--order=role=test")

		s.waitUntilLeft(2 * time.Minute)
		s.Equal(countBroken(), 1)
		s.wantRuns("fixed", 0)

		s.wantExit(s.pacectl("rollout", "resume", "2", "--skip=role=test"), 0)
		s.keepServing(3*time.Minute, s.hosts[:2]...)
	})
}
