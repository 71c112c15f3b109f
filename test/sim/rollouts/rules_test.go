package rollouts

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/planner"
)

// This file has the rules that hold in every scenario. They check what the hosts have run.

// trial is what the apply of one attempt has seen.
type trial struct {
	bundle string
	inputs
	changes []string // the bundle, labels and secrets, by their names in the scenario

	began     time.Time // or when it last waited to reboot, because "pacectl apply" only continues such an attempt
	limited   bool      // the limited key had signed the bundle
	failed    bool
	goodUntil time.Time // when it was last seen to be the host's last success
}

// record is what a host has run. site.mu guards it.
type record struct {
	trials      map[int64]*trial // by the executor's number of the attempt
	last, good  *trial           // never nil
	overwritten []*trial         // those of its earlier disks
	role        string           // that its configuration was made for
	failing     bool             // an attempt has failed since good
	agreed      int64            // the last attempt to which ready has said yes
	beforeHold  int64            // the last attempt that may have begun before its latest local hold
	placedAt    time.Time        // no later than when its files were last placed or reverted
	seen        map[string]bool  // the changes that any script has seen
	scripts     int              // how many have run
}

func (s *scenario) record(h *host) *record {
	if s.records[h] == nil {
		none := &trial{}
		s.records[h] = &record{trials: map[int64]*trial{0: none}, last: none, good: none, seen: map[string]bool{}}
	}
	return s.records[h]
}

func (r *record) allTrials() []*trial {
	return slices.AppendSeq(slices.Clone(r.overwritten), maps.Values(r.trials))
}

func (r *record) noteSuccess(state rootState) {
	good := r.trials[state.Good.Attempt]
	r.failing = r.failing && good == r.good
	r.good = good
	good.goodUntil = time.Now()
}

// inputs names the labels, the secrets and the row's value that the running script sees.
func (h *host) inputs() []string {
	names := slices.Collect(maps.Values(h.secrets()))
	for key, value := range h.variables("PACE_LABEL_") {
		names = append(names, key+"="+value)
	}
	if value := readValues(h.variables("PACE_")["PROVISIONED"])[rowColumn]; value != "" {
		names = append(names, value)
	}
	return names
}

// breaksRole reports whether a change breaks the hosts of a role. The caller holds site.mu.
func (s *scenario) breaksRole(name, role string) bool {
	victim, bad := s.breaks[name]
	return bad && (victim == role || victim == anyRole)
}

// violate lets the next tick end the test, which a node's goroutine cannot do.
func (s *scenario) violate(format string, args ...any) {
	s.violation = cmp.Or(s.violation, fmt.Sprintf(format, args...))
}

// watchScript records and checks a script that is about to run.
func (s *scenario) watchScript(h *host, script string, c change) {
	r, state := s.record(h), h.rootState()
	r.noteSuccess(state)
	r.scripts++
	attempt := state.Status.Attempt
	t := &trial{
		bundle: c.name, changes: append(h.inputs(), c.name), began: time.Now(),
		inputs:  inputs{h.variables("PACE_LABEL_"), h.secrets(), readValues(h.variables("PACE_")["PROVISIONED"])},
		limited: s.ci != nil && state.Trying.Signer == s.ci.Public.Fingerprint(),
	}
	if attempt > r.beforeHold && time.Now().Before(s.heldUntil[h]) {
		s.violate("%s runs %s of a new attempt during its local hold", h.Name, script)
	}
	if script != "check" {
		s.note(h.Name, "runs", script, "of", t.changes, "in the phase", state.Status.Phase)
	}
	s.checkSelectors(h, script, t)

	if script == "undo" || (script == "apply" && state.Status.Phase == messages.Applying) {
		r.placedAt = time.Now()
	}

	switch {
	case script == "ready" && c.ready.run(h) == nil:
		r.agreed = attempt
	case script == "undo":
		r.last.failed = true
		r.failing = true
		r.role = r.good.labels["role"]
	case script == "apply" && state.Status.Phase == messages.Applying && r.trials[attempt] == nil:
		if c.ready != nil && r.agreed != attempt {
			s.violate("%s applies %s without a yes from ready", h.Name, c.name)
		}
		s.checkCanary(h, t)
		r.trials[attempt] = t
		r.last = t
		r.role = t.labels["role"]
	case script == "apply" && state.Status.Phase == messages.Applying: // It starts over after a restart.
		r.role = t.labels["role"]
	}
}

// checkSelectors checks that a script runs only where its bundle is meant to, and only with secrets for that host.
// It also checks that a secret's value reaches no script on a further host, once its canary has failed with it.
func (s *scenario) checkSelectors(h *host, script string, t *trial) {
	r := s.record(h)
	selects := func(only fleet.Selector) bool { return only.Selects(&fleet.Member{ID: h.ID(), Labels: t.labels}) }
	selectsNow := func(only fleet.Selector) bool {
		return only.Selects(&fleet.Member{ID: h.ID(), Labels: s.storedLabels(h)})
	}
	for _, name := range append(slices.Collect(maps.Values(t.secrets)), t.bundle) {
		// The failed bundle's own command sees the labels of the files that the revert has put back.
		isOfFailed := script == "then" && name == t.bundle && slices.ContainsFunc(s.meantFor[name], selectsNow)
		if !isOfFailed && !slices.ContainsFunc(s.meantFor[name], selects) {
			s.violate("%s on %s, with the labels %v, gets %s, which is for %v",
				script, h.Name, t.labels, name, s.meantFor[name])
		}
		if !r.seen[name] && !r.failing && s.breaksRole(name, t.labels["role"]) {
			if earlier := s.warningFor(h, t, name); earlier != nil {
				s.violate("%s on %s gets %s, which has broken %s", script, h.Name, name, earlier.Name)
			}
		}
		r.seen[name] = true
	}
}

// checkCanary checks that a bad change breaks one host. Each push of the same files is a change of its own.
// A host whose last attempt has failed does not count, because it may fail for the old reason.
func (s *scenario) checkCanary(h *host, t *trial) {
	r := s.record(h)
	if r.last != r.good && !r.last.failed { // It was waiting to reboot, and has been spared.
		for name, hosts := range s.broken {
			if slices.Contains(r.last.changes, strings.Fields(name)[0]) {
				s.broken[name] = slices.DeleteFunc(hosts, func(other victim) bool { return other.host == h })
			}
		}
	}

	for _, name := range t.changes {
		if r.failing || slices.Contains(r.good.changes, name) || !s.breaksRole(name, t.labels["role"]) {
			continue
		}
		if name == t.bundle {
			name += " " + h.variables("PACE_")["BUNDLE"]
		}
		if earlier := s.warningFor(h, t, name); earlier != nil {
			s.violate("%s has broken %s, and goes to %s", name, earlier.Name, h.Name)
		}
		s.broken[name] = append(s.broken[name], victim{h, t})
	}
}

// victim is a host that a bad change has broken.
type victim struct {
	*host
	trial *trial
}

// warningFor returns a host whose failure with a change should have kept that change from t, or nil.
// What fails under the limited key's scripts is a warning only for staging. The other hosts have their own canary,
// which may be granted in the same step and start first.
// A re-imaged host may retry what has broken its earlier disk, because that reaches no further host.
func (s *scenario) warningFor(h *host, t *trial, name string) *host {
	const sameStep = 5 * time.Second
	wasEarlierDisk := func(v victim) bool { return slices.Contains(s.record(h).overwritten, v.trial) }
	if slices.ContainsFunc(s.broken[name], wasEarlierDisk) {
		return nil
	}
	for _, earlier := range s.broken[name] {
		if t.limited && !earlier.trial.limited && t.began.Sub(earlier.trial.began) < sameStep {
			continue
		}
		if s.isOwnCanary(t, earlier.trial, name) {
			continue
		}
		if !earlier.trial.limited || t.labels["env"] == "staging" {
			return earlier.host
		}
	}
	return nil
}

// isOwnCanary reports whether t may try a change that has broken the trial earlier, as the canary of another env.
// The change must work on some machines. With an order, a bundle that has failed in staging must not reach any other.
func (s *scenario) isOwnCanary(t, earlier *trial, name string) bool {
	change := strings.Fields(name)[0]
	if t.labels["env"] == earlier.labels["env"] || s.breaks[change] == anyRole {
		return false
	}

	hasLeftStaging := false
	for _, r := range s.records {
		for _, other := range r.allTrials() {
			hasWorked := other.bundle == change && !other.goodUntil.IsZero()
			hasLeftStaging = hasLeftStaging || (hasWorked && other.labels["env"] != "staging")
		}
	}
	return !s.stagingFirst[change] || earlier.labels["env"] != "staging" || hasLeftStaging
}

// checkScripts ends the test if a script has broken a rule, or a host has rebooted over a person.
func (s *scenario) checkScripts() {
	var violation string
	s.locked(func() {
		for _, h := range s.hosts {
			if h.rudeness != "" {
				s.violate("%s has %s", h.Name, h.rudeness)
			}
		}
		violation = s.violation
	})
	if violation != "" {
		s.Fatal(violation)
	}
}

// checkRefusals checks that the executor has never had to refuse a bundle or a secret.
// After a recovery, it must refuse what is older than the data that the fleet has lost.
func (s *scenario) checkRefusals() {
	if s.view.Recovered() {
		return
	}
	for _, reason := range []string{
		trust.ErrNotSelected.Error(), trust.ErrOlder.Error(), executor.ErrCannotAdopt.Error(),
		"has accepted other labels", "already had a newer value",
	} {
		lines := s.Log.Lines("event=bundle-not-started", reason)
		if reason == trust.ErrOlder.Error() {
			lines = slices.DeleteFunc(lines, s.isAboutOvertakenPush)
		}
		if len(lines) > 0 {
			s.Fatalf("root has refused the leader: %s", lines[0])
		}
	}
}

// isAboutOvertakenPush reports whether a log line is about a push that is dated before an earlier, limited one.
// The leader accepts such a push, and the executor asks for a new signature. It happens if the limited push arrives
// during the upload, or if a workstation with a slow clock signs while no leader can tell it the time.
func (s *scenario) isAboutOvertakenPush(line string) bool {
	for number, push := range s.releases {
		if push.Limited || !strings.Contains(line, fmt.Sprintf("push #%d:", number)) {
			continue
		}
		for _, earlier := range s.releases {
			if earlier.Limited && earlier.Number < number && earlier.Serial > push.Serial {
				return true
			}
		}
	}
	return false
}

// observe notes what has arrived in the fleet's state, what has succeeded, and which hosts have a reason to be offline.
func (s *scenario) observe() {
	before := s.view
	for _, voter := range s.voters {
		if voter.Running() && voter.View().Revision() > s.view.Revision() {
			s.view = voter.View()
		}
	}
	for _, push := range cmp.Or(s.view.Rollout(), &fleet.Rollout{}).Pushes {
		s.releases[push.Number] = push
	}

	for _, h := range s.hosts {
		_, faulty := s.faults[h]
		state := h.rootState()
		s.attempts[h] = state.Status
		s.locked(func() {
			faulty = faulty || h.has.firewall != nil
			s.record(h).noteSuccess(state)
			if state.Status.Phase == messages.Deferred && !state.Status.BeforeApply {
				s.record(h).last.began = time.Now()
			}
		})
		if faulty || !h.Running() || !s.hasEntry(h) {
			s.troubled[h] = time.Now()
		}

		s.checkPoolEntry(h, before)

		old, _ := before.Member(h.ID())
		m, _ := s.view.Member(h.ID())
		isNewFailure := m.Deployment.State.Failed() && !old.Deployment.State.Failed()
		if isNewFailure && s.hasEntry(h) && state.Status.Phase != messages.Failed {
			s.Fatalf("%s has not failed, but is shown with %q", h.Name, m.Deployment.Error)
		}
		gotFirstPush := before.Rollout().NewestFor(&old) == nil && s.view.Rollout().NewestFor(&m) != nil
		if gotFirstPush || !maps.Equal(m.Labels, old.Labels) { // A verdict from just before says nothing about it.
			s.relabelled[h] = time.Now()
		}
	}
}

// calmFor reports whether none of the hosts has had a reason to be offline lately.
func (s *scenario) calmFor(d time.Duration, hosts ...*host) bool {
	return !slices.ContainsFunc(hosts, func(h *host) bool { return time.Since(s.troubled[h]) < d })
}

// checkVerdict checks the promise of a command that has exited with 0.
func (s *scenario) checkVerdict(c *command, began time.Time, p promise) {
	const reconnectTime = 30 * time.Second
	const verdictAge = 2 * time.Second // The test sees the exit only at its next tick.

	var verdict api.Verdict
	s.Must(json.Unmarshal([]byte(c.stdout.String()), &verdict))
	s.observe()

	for _, h := range s.hosts {
		m, _ := s.view.Member(h.ID())
		hasPush := m.ID != "" && s.view.Rollout().NewestFor(&m) != nil
		if !hasPush || time.Since(s.relabelled[h]) <= verdictAge || !p.isFor(&m, &verdict) {
			continue
		}

		var succeeded bool
		s.locked(func() {
			for _, t := range s.record(h).allTrials() {
				succeeded = succeeded || (!t.goodUntil.Before(began) && p.isIn(t, &verdict))
			}
		})
		shownAsDone := slices.ContainsFunc(verdict.Machines, func(line planner.MachineVerdict) bool {
			hasSucceeded := line.Outcome == planner.OutcomeApplied || line.Outcome == planner.OutcomeUnchanged
			return line.ID == m.ID && hasSucceeded
		})
		reachable := s.calmFor(reconnectTime, h) && s.calmFor(reconnectTime, s.voters...)
		if (shownAsDone || reachable) && !succeeded {
			s.Fatalf("%s exits with 0, but the online host %s has not applied it", verdict.Change, h.Name)
		}
	}
}

func (s *scenario) checkVoters() {
	powerCut := func(h *host) bool { return s.ungranted[h] != "" && s.ungranted[h] == s.attempts[h].AttemptID }
	idle := func(h *host) bool { return !s.attempts[h].Phase.Running() || powerCut(h) }
	s.wantOneBusyVoter(slices.DeleteFunc(slices.Clone(s.voters), idle))
}

// checkStatus compares the leader's status with what the hosts have run.
func (s *scenario) checkStatus() {
	leader, r := s.leader(), s.view.Rollout()
	if !leader.Running() || !leader.Leads() || leader.View().Revision() != s.view.Revision() {
		return
	}
	s.checkClaims(leader)
	if r == nil {
		return
	}
	s.checkLostPushes()

	for _, h := range s.hosts {
		if !s.hasEntry(h) {
			continue
		}
		m := leader.Entry(h.Machine)
		deployment := &m.Deployment
		halfReverted := !deployment.HasBundle() && deployment.Attempt != 0
		mayBeOutdated := s.view.Recovery().Predates(deployment.Attempt) // checkTarget still holds.
		between := deployment.State.Open() || deployment.HalfApplied || halfReverted || mayBeOutdated
		push := r.Push(deployment.Push) // A limited key may use the same serial as another key.
		if push == nil || push.Serial != deployment.Serial {
			push = cmp.Or(r.PushWithSerial(deployment.Serial), &fleet.Push{})
		}
		shown := push.Origin.Message
		// A host can revert to a push that the recovery has lost. The fleet has that push's serial, but not its name.
		revertedToLostPush := deployment.State.Failed() && shown == "" && s.recoveries.lostPushes[deployment.Serial]
		if !between && !revertedToLostPush && shown != h.installed() {
			s.Fatalf("%s has %q, and is shown with %+v", h.Name, h.installed(), m.Deployment)
		}
	}
}

// secretsFor returns the values that the operator has set for m, by name.
func (s *scenario) secretsFor(m *fleet.Member) map[string]string {
	values := map[string]string{}
	for _, secret := range s.view.Secrets() {
		if secret.Selects(m.ID, m.Labels) {
			values[secret.Name] = s.valueOf(secret)
		}
	}
	return values
}

// valueOf returns a secret's value, or "" while no voter can read its file.
func (s *scenario) valueOf(secret fleet.Secret) string {
	for _, voter := range s.voters {
		if s.values[secret.Digest] != "" {
			break
		}
		file, _ := os.ReadFile(filepath.Join(voter.Path(statedir.SecretsDir), secret.Digest))
		if read, err := signed.ReadSecret(string(file)); err == nil {
			s.values[secret.Digest] = string(read.Value)
		}
	}
	return s.values[secret.Digest]
}
