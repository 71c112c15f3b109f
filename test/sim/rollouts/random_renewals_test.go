package rollouts

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// TestRenewalsSurviveFaults lets random faults come and go, until every machine has renewed its certificate 20 times.
// All the time, each online machine must serve a valid certificate, or the status must name it.
func TestRenewalsSurviveFaults(t *testing.T) {
	const renewals = 20
	const lifetime = lifetime / 2

	sim.Seeds(t, 1, func(t *testing.T, seed uint64) {
		if seed%10 != 0 {
			t.Skip("one scenario lasts for hours of virtual time, so only every tenth seed is played")
		}
		sim.Run(t, func(base *sim.Sim) {
			base.Seed = seed
			s := &renewalScenario{secureSite: newSecureSite(newSite(base, 3, 2))}
			s.random = rand.New(rand.NewPCG(seed, 0))
			s.locked(func() { s.ca.lifetime = lifetime })
			s.web.apply = s.fetchAndInstall
			s.rollOut(s.web)
			s.always = s.checkCertificates

			for began := time.Now(); s.fewestRenewals() < renewals; {
				if time.Since(began) > 10*renewals*lifetime {
					s.Fatalf("a machine has had only %d renewals", s.fewestRenewals())
				}
				s.beginFault(s.upTo(lifetime))
				s.wait(s.upTo(lifetime))
				s.endFaults(time.Now())
				s.followAdvice()
				s.wait(s.upTo(lifetime / 2))
			}

			// Nobody ends a hold or a pause but on advice, which takes up to the life of a certificate.
			s.endFaults(time.Now().Add(time.Hour))
			for end := time.Now().Add(2 * lifetime); time.Now().Before(end); s.wait(time.Minute) {
				s.followAdvice()
			}
			s.wantOK()
			s.keepServing(lifetime, s.hosts...)
		})
	})
}

func TestAdviceEndsAFailedApplyAfterARenewal(t *testing.T) {
	runSecure(t, 1, 1, func(site *secureSite) {
		s := &renewalScenario{secureSite: site}
		birch := s.hosts[1]
		s.rollOut(s.web)

		s.locked(func() { s.ca.wrongName = true })
		s.wantExit(s.pacectl("apply", birch.Name), 1)
		s.locked(func() { s.ca.wrongName = false })

		s.wait(lifetime) // From now on, only a renewed certificate is valid.
		s.keepServing(lifetime, birch)
		s.Equal(s.verdict().Level, api.Critical)

		s.followAdvice()
		s.wantOK()
	})
}

type renewalScenario struct {
	*secureSite
	random *rand.Rand
	faults []lastingFault
	pushes int

	sourceIsGone bool // apply fails on every machine, and so does its revert; site.mu guards it
}

type lastingFault struct {
	name  string
	until time.Time
	end   func()
}

func (s *renewalScenario) fetchAndInstall(h *host) error {
	if s.sourceIsGone {
		return errScript
	}
	return s.install(h)
}

func (s *renewalScenario) upTo(d time.Duration) time.Duration {
	return time.Duration(s.random.Int64N(int64(d)))
}

// fewestRenewals counts the different certificates that each machine has installed after its first.
func (s *renewalScenario) fewestRenewals() int {
	s.mu.Lock()
	defer s.mu.Unlock()

	var counts []int
	for _, h := range s.hosts {
		serials := map[string]bool{}
		for _, certificate := range s.served[h] {
			if certificate.VerifyHostname(h.Name+".test") == nil {
				serials[certificate.SerialNumber.String()] = true
			}
		}
		counts = append(counts, len(serials)-1)
	}
	return slices.Min(counts)
}

// beginFault begins one random fault, unless one of its kind is still there.
func (s *renewalScenario) beginFault(lasts time.Duration) {
	anyHost, learner := s.hosts[s.random.IntN(5)], s.hosts[3+s.random.IntN(2)]
	toggle := func(flag *bool) func() {
		s.locked(func() { *flag = true })
		return func() { s.locked(func() { *flag = false }) }
	}
	untilAdvised := func() {}

	// Each function returns what ends its fault.
	kinds := []struct {
		name  string
		begin func() (end func())
	}{
		{"election", func() func() {
			leader := s.leader()
			leader.Crash()
			s.until(patience, func() bool { return s.leader().Running() && s.leader().Leads() })
			return func() { leader.Start() }
		}},
		{"outage of the helper", func() func() { return toggle(&s.ca.down) }},
		{"answers with a wrong name", func() func() { return toggle(&s.ca.wrongName) }},
		{"an empty inventory", func() func() { return toggle(&s.ca.shutsDown) }},
		{"deferrals", func() func() { return toggle(&s.ca.defers) }},
		{"certificates that gain no time", func() func() {
			usual := s.ca.lifetime
			s.locked(func() { s.ca.lifetime = usual / 3 })
			return func() { s.locked(func() { s.ca.lifetime = usual }) }
		}},
		{"sleep", func() func() {
			s.Cut(sim.Around(learner.Machine))
			return s.Heal
		}},
		{"wrong clock", func() func() {
			skews := []time.Duration{24 * time.Hour, time.Minute, -time.Minute, time.Until(time.Unix(0, 0))}
			s.locked(func() { s.skew[learner] = skews[s.random.IntN(len(skews))] })
			return func() { s.locked(func() { delete(s.skew, learner) }) }
		}},
		{"hold", func() func() {
			_ = s.leader().Do(api.Hold.With(api.HoldRequest{ID: anyHost.ID()})) // It may be held already.
			return untilAdvised
		}},
		{"pause", func() func() {
			_ = s.leader().Do(api.Pause.With(api.None{}))
			return untilAdvised
		}},
		{"bad push", func() func() {
			s.pushWeb(fails)
			return func() { s.pushWeb(s.fetchAndInstall) }
		}},
		{"a source that is gone", func() func() { return toggle(&s.sourceIsGone) }},
		{"push that waits for its canary", func() func() {
			canary := s.hosts[4]
			canary.Stop()
			s.policy.Canary = canary.ID()
			s.pushWeb(s.fetchAndInstall)
			s.policy.Canary = ""
			return func() { canary.Start() }
		}},
	}

	kind := kinds[s.random.IntN(len(kinds))]
	if !slices.ContainsFunc(s.faults, func(f lastingFault) bool { return f.name == kind.name }) {
		s.Logf("%s: %s", time.Now().Format(time.TimeOnly), kind.name)
		s.faults = append(s.faults, lastingFault{kind.name, time.Now().Add(lasts), kind.begin()})
	}
}

func (s *renewalScenario) pushWeb(apply script) {
	s.pushes++
	file := s.sign(change{name: fmt.Sprint("nginx ", s.pushes), apply: apply, check: s.verify})
	s.until(patience, func() bool { return s.upload(file) == nil }) // There may be no leader for a moment.
}

// endFaults ends the faults that were to last until this time.
func (s *renewalScenario) endFaults(now time.Time) {
	s.faults = slices.DeleteFunc(s.faults, func(f lastingFault) bool {
		if f.until.After(now) {
			return false
		}
		s.Logf("%s: end of %s", time.Now().Format(time.TimeOnly), f.name)
		f.end()
		return true
	})
}

// followAdvice runs the commands that the status advises for certificates. Where apply has failed, the advice is to
// read its output. An operator would then try again, once the cause is gone.
//
// If that "pacectl apply" fails too, it stays stopped even after a renewal has cured the machine. The operator then
// resumes it, as the status advises. Asked to choose a helper, the operator takes the leader's, since all are equal.
func (s *renewalScenario) followAdvice() {
	for _, problem := range s.verdict().Problems {
		if strings.HasPrefix(problem.Remedy, "pacectl demote") { // The voter returns, and later elections need it.
			continue
		}
		name, hasFailed := strings.CutPrefix(problem.Remedy, "pacectl output ")
		isAboutCertificate := problem.ID == "renewal-overdue" || problem.ID == "certificate-expired"
		resumesApply := strings.HasPrefix(problem.Remedy, "pacectl rollout resume apply:")
		if hasFailed && len(s.faults) == 0 {
			problem.Remedy = "pacectl apply " + name
		} else if problem.ID == "helper-not-chosen" && len(s.faults) == 0 {
			problem.Remedy = strings.Replace(problem.Remedy, "VOTER", s.leader().Name, 1)
		} else if !isAboutCertificate && !resumesApply {
			continue
		}
		s.Logf("%s: %s (%s)", time.Now().Format(time.TimeOnly), problem.Remedy, problem.Detail)
		s.follow(problem)
	}
}

// checkCertificates compares what apply has installed with the status.
func (s *renewalScenario) checkCertificates() {
	leader := s.leader()
	if !leader.Running() || !leader.Leads() { // The status of every machine is critical then.
		return
	}
	if time.Now().Unix()%5 != 0 { // A status is slow to build.
		return
	}

	for _, h := range s.hosts {
		if !h.Running() || s.serves(h) {
			continue
		}
		// While apply runs, the machine may try a bad certificate. It reverts by itself.
		if status := s.status(h); status.Status != api.Online || status.Configuration == planner.Applying {
			continue
		}
		// A held machine shows as held, even if its apply still runs or has failed.
		if d := leader.Entry(h.Machine).Deployment; d.Hold.On && (d.State.Open() || d.State.Failed()) {
			continue
		}
		verdict := s.verdict()
		namesIt := func(p api.Problem) bool { return p.Machine == h.ID() && p.Level == api.Critical }
		if !slices.ContainsFunc(verdict.Problems, namesIt) {
			s.Fatalf("%s serves no valid certificate, but the status has only %+v", h.Name, verdict)
		}
	}
}
