package rollouts

import (
	"encoding/json"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/plan"
	"pace-node/internal/signed"
)

// This file has the rules that hold in every storm.

// observe notes which pushes have arrived, and which hosts have a reason to be offline.
func (s *storm) observe() {
	v := s.leader().View()
	if r := v.Rollout(); r != nil {
		for _, past := range r.History() {
			s.names[signed.Version(past.Serial)] = past.Origin.Message
		}
		if r.Staged() {
			s.keptOutside[r.LastGood.Origin.Message] = true
		}
	}

	for _, h := range s.hosts {
		_, faulty := s.faults[h]
		s.locked(func() { faulty = faulty || h.has.firewall != nil })
		if faulty || !h.Running() || !v.IsMember(h.ID(), h.Key()) {
			s.troubled[h] = time.Now()
		}
	}
}

func (s *storm) arrived(name string) bool {
	return slices.Contains(slices.Collect(maps.Values(s.names)), name)
}

// calmFor reports whether none of the hosts has had a reason to be offline lately.
func (s *storm) calmFor(d time.Duration, hosts ...*host) bool {
	return !slices.ContainsFunc(hosts, func(h *host) bool { return time.Since(s.troubled[h]) < d })
}

// checkVerdict checks that a push that exits with 0, or that the history calls finished, is on every online host
// of its stage.
func (s *storm) checkVerdict(name string, push *command) {
	const reconnectTime = 30 * time.Second
	s.note("push", name, "exits with", push.status)

	var status api.FleetStatus
	s.Must(json.Unmarshal([]byte(push.stdout.String()), &status))
	finished := status.Rollout != nil && status.Rollout.History[0].Outcome == api.PushFinished
	if push.status != 0 && !finished {
		return
	}

	for _, h := range s.hosts {
		shownOnline := slices.ContainsFunc(status.Members, func(m api.MemberStatus) bool {
			return m.ID == h.ID() && m.Status == api.Online
		})
		reachable := s.calmFor(reconnectTime, h) && s.calmFor(reconnectTime, s.voters...)

		ran := slices.ContainsFunc(s.runsOf(name), func(r scriptRun) bool { return r.host == h })
		succeeded := ran && h.onDisk().Current >= status.Rollout.Serial
		meant := status.Rollout.Stage == nil || s.inFirstStage(name, h)
		if meant && (shownOnline || reachable) && !succeeded {
			s.Fatalf("the push of %s exits with %d and is %s, but the online host %s has not applied it",
				name, push.status, status.Rollout.History[0].Outcome, h.Name)
		}
	}
}

// onDisk returns the host's own record of its last run.
func (h *host) onDisk() executor.Status {
	var state struct{ Status executor.Status }
	if data, err := os.ReadFile(h.Path("bundle/state.json")); err == nil {
		h.site.Must(json.Unmarshal(data, &state))
	}
	return state.Status
}

func (s *storm) checkVoters() {
	powerCut := func(h *host) bool { return s.ungranted[h] != "" && s.ungranted[h] == h.onDisk().GrantID }
	s.wantOneBusyVoter(slices.DeleteFunc(slices.Clone(s.voters), powerCut))
}

// checkManners checks that no host has applied a change without a yes from ready, or rebooted over a person.
func (s *storm) checkManners() {
	for _, h := range s.hosts {
		var rudeness string
		s.locked(func() { rudeness = h.rudeness })
		if rudeness != "" {
			s.Fatalf("%s has %s", h.Name, rudeness)
		}
	}
}

// checkBadChanges checks the first promise.
func (s *storm) checkBadChanges() {
	for name, victim := range s.breaks {
		broken := map[string]bool{}
		for _, r := range s.runsOf(name) {
			if s.roles[r.host] == victim {
				broken[r.host.Name] = true
			}
		}
		if len(broken) > s.allowedVictims(name) {
			s.Fatalf("%s has broken %v", name, broken)
		}
	}
}

// checkStatus compares the newest status with what the hosts really ran, and checks the second promise.
func (s *storm) checkStatus() {
	leader := s.leader()
	ahead := func(h *host) bool { return h.View().Revision() > leader.View().Revision() }
	if !leader.Running() || !leader.Leads() || slices.ContainsFunc(s.voters, ahead) {
		return
	}
	v := leader.View()
	r := v.Rollout()
	if r == nil {
		return
	}
	facts := leader.API().Rollout.Facts(v)

	for _, h := range s.hosts {
		m := leader.Entry(h.Machine)
		state, _ := plan.StateOf(r, &m, facts)
		meant := r.ReleaseFor(&m).Origin.Message
		victim, bad := s.breaks[meant]
		if state == plan.UpToDate && (h.installed() != meant || (bad && s.roles[h] == victim)) {
			s.Fatalf("%s is shown as up to date with %q, and has %q", h.Name, meant, h.installed())
		}

		// A blocked reboot leaves a host between two bundles, until its next success.
		between := m.Deployment.State.Open()
		s.locked(func() {
			h.wasBlocked = h.wasBlocked && m.Deployment.State != fleet.AttemptApplied
			between = between || h.wasBlocked
		})
		if shown := s.names[signed.Version(m.Deployment.Serial)]; !between && shown != h.installed() {
			s.Fatalf("%s is shown with %q, and has %q: %+v", h.Name, shown, h.installed(), m.Deployment)
		}
	}

	if plan.IsStopped(r) && r.Spreading && len(r.Failures) == 1 {
		if m, _ := v.Member(r.Failures[0].ID); m.Role == fleet.RoleLearner {
			s.Fatalf("the learner %s alone has stopped the rollout", m.Name)
		}
	}
}

// settle checks that the fleet heals: the last push and secret reach every host, and every command ends.
// A person helps only where the rules forbid a retry.
func (s *storm) settle() {
	secret := s.correctSecret()
	s.until(time.Hour, func() bool {
		s.wait(5 * time.Second)
		leader := s.leader()
		if len(s.faults) > 0 || !leader.Running() || !leader.Leads() {
			return false
		}

		status := leader.Fleet()
		for _, h := range s.hosts {
			if s.needsPerson(h) {
				s.Logf("a person retries %s: %s", h.Name, s.status(h).ConfigurationError)
				_ = leader.Do(api.Reapply.With(api.MachineRef{ID: h.ID()}))
			}
		}
		behind := func(m api.MemberStatus) bool { return m.Configuration != plan.UpToDate }
		allJoined := len(status.Members) == len(s.hosts)
		finished := status.Rollout.History[0].Outcome == api.PushFinished
		return finished && allJoined && !slices.ContainsFunc(status.Members, behind) && len(s.commands) == 0
	})

	for _, h := range s.hosts {
		s.Equal(h.installed(), "last")
		s.locked(func() { s.Equal(s.lastSecret(h), secret) })
	}
}

// needsPerson reports whether faults have made the last push look bad on h, in a way that is never retried.
func (s *storm) needsPerson(h *host) bool {
	m := s.leader().Entry(h.Machine)
	attempt := m.Deployment
	riskyToRetry := attempt.State == fleet.AttemptCutOff && (attempt.Rebooted || m.Role == fleet.RoleVoter)
	failed := attempt.State == fleet.AttemptFailed
	rebootLoop := failed && strings.Contains(attempt.Error, "restarted") && s.victims[h] >= 3
	halfReverted := failed && strings.Contains(attempt.Error, atTheScreen)
	triedLast := s.names[signed.Version(attempt.Tried.Serial)] == "last"
	return triedLast && !attempt.Again && (riskyToRetry || rebootLoop || halfReverted)
}
