package rollouts

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/planner"
	"pace-node/test/sim"
)

// This file checks at each tick of a scenario that "up to date" and "OK" are true.
// It takes those words from the requests that pacectl sends, and all else from the hosts' disks and scripts.

// comparisons counts how often a check had something to compare, by its subject.
type comparisons map[string]int

// manyScenarios is enough scenarios for the rarer events to happen.
const manyScenarios = 20

// wantAll fails if several scenarios have never compared one of the subjects. A single one may lack a helper or voters.
func (c comparisons) wantAll(t *testing.T, more ...string) {
	t.Log("compared:", c)
	subjects := append(more, "files", "labels", "secrets", "values", "voters", "new disks")
	if c["scenarios"] >= manyScenarios {
		for _, situation := range []string{"elections", "pushes", "restores", "partitions"} {
			subjects = append(subjects, "re-images during "+situation)
		}
	}
	for _, subject := range subjects {
		if c["scenarios"] > 1 && c[subject] == 0 {
			t.Errorf("no scenario has compared any %s", subject)
		}
	}
}

// inputs is what a bundle's scripts get.
type inputs struct{ labels, secrets, values map[string]string }

// checkClaims compares all that the leader shows as up to date or OK with the truth.
func (s *scenario) checkClaims(leader *host) {
	list, err := leader.API().ListMachines(s.Context(), api.Sender{Local: true}, api.MachineQuery{})
	s.Must(err)
	for _, h := range s.hosts {
		i := slices.IndexFunc(list.Members, func(m api.MemberStatus) bool { return m.ID == h.ID() })
		if i < 0 || !s.hasEntry(h) {
			continue
		}
		shown := &list.Members[i]
		s.checkDrift(h, shown.Configuration, shown.Drift)
		if shown.Configuration != planner.UpToDate {
			delete(s.checked, h)
		} else if s.mayHaveChanged(h) {
			s.checkTarget(h, shown)
		}
	}

	s.checkFormerIDs(leader)
	s.Must(s.voterWatch.Check(leader.Machine))
}

// checkpoint is the situation in which a host was compared with its target.
type checkpoint struct {
	view    *fleet.View
	state   *stateFile
	scripts int
	period  time.Time
}

// mayHaveChanged reports whether h needs a new comparison. Reading each disk at each tick would double the time of a
// scenario. So while the fleet's state and the executor are idle, it reads only every ten seconds.
func (s *scenario) mayHaveChanged(h *host) bool {
	now := checkpoint{view: s.view, state: h.lastRead.Load(), period: time.Now().Truncate(10 * time.Second)}
	s.locked(func() { now.scripts = s.record(h).scripts })
	last := s.checked[h]
	s.checked[h] = now
	return now != last
}

// checkTarget checks that h has the files, labels, secrets and values of its target.
func (s *scenario) checkTarget(h *host, shown *api.MemberStatus) {
	m, _ := s.view.Member(h.ID())
	want := inputs{labels: m.Labels, secrets: s.secretsFor(&m), values: readValues(h.Path("provisioned/current"))}
	s.checkValues(h, shown, want.values)
	s.checkRow(h, shown, want.values)
	push := s.view.Rollout().NewestFor(&m)
	if push == nil {
		return
	}

	var r record
	s.locked(func() { r = *s.record(h) })
	bundle := push.Origin.Message
	if r.failing || r.good.bundle != bundle || h.installed() != bundle {
		s.Fatalf("%s is shown as up to date with %s. It has %s, has succeeded with %v, and has tried %v",
			h.Name, bundle, h.installed(), r.good.changes, r.last.changes)
	}

	stored := s.storedInputs(h)
	want.labels = s.keepNewer(api.NewerLabel, want.labels, stored.labels)
	want.secrets = s.keepNewer(api.NewerSecret, want.secrets, stored.secrets)
	want.values = s.beforeLostLabel(want.values, stored.values, m.Labels)
	s.wantInputs(h, "its disk has", stored, want)
	s.wantInputs(h, "its last success had", r.good.inputs, want)
	s.wantInputs(h, "its last apply had", r.last.inputs, want) // A repair may have failed, although check passes.

	got, files := h.placed(), s.filesOf(&trial{bundle: bundle, inputs: want})
	if got[motd] == handEdit { // checkDrift covers that.
		delete(got, motd)
		delete(files, motd)
	}
	s.compare(h, "its disk has", "files", got, files)
	if image := s.images[h]; image != nil && image.boots > 1 {
		s.compared["new disks"]++
	}
}

func (s *scenario) wantInputs(h *host, where string, got, want inputs) {
	s.compare(h, where, "labels", got.labels, want.labels)
	s.compare(h, where, "secrets", got.secrets, want.secrets)
	s.compare(h, where, "values", got.values, want.values)
}

func (s *scenario) compare(h *host, where, subject string, got, want map[string]string) {
	if !maps.Equal(got, want) {
		s.Fatalf("%s is shown as up to date, but %s the %s %v, want %v", h.Name, where, subject, got, want)
	}
	if len(want) > 0 {
		s.compared[subject]++
	}
}

// storedInputs reads what the scripts of h's bundle would get if they ran now.
func (s *scenario) storedInputs(h *host) inputs {
	folder := h.Path(fmt.Sprint("bundle/", h.rootState().Good.Attempt, "/provisioned"))
	return inputs{labels: s.storedLabels(h), secrets: readSecrets(folder), values: readValues(folder)}
}

func (s *scenario) storedLabels(h *host) map[string]string {
	record, err := trust.Locate(h.Dir).ReadLabels()
	s.Must(err)
	return record.Assigned()
}

// readValues returns the helper's values in a folder such as $PACE_PROVISIONED.
func readValues(folder string) (values map[string]string) {
	text, _ := os.ReadFile(filepath.Join(folder, "configuration.json"))
	_ = json.Unmarshal(text, &values) // It may have no answer.
	return values
}

// keepNewer returns want, but with the host's own labels or secrets where the status names those as newer data.
// A recovery has then lost a part of the target, and a host rightly keeps it.
func (s *scenario) keepNewer(kind string, want, has map[string]string) map[string]string {
	if maps.Equal(want, has) {
		return want
	}
	if _, complete := s.newerData(); !complete && !s.calmFor(noticeTime, s.voters...) {
		return has // A leader that has just started is still asking the machines.
	}

	kept := map[string]string{}
	maps.Copy(kept, want)
	for _, name := range s.namedAsNewer(kind) {
		delete(kept, name)
		if value, ok := has[name]; ok {
			kept[name] = value
		}
	}
	return kept
}

// beforeLostLabel returns the values that a bundle must have. A host may have stored the helper's answer for a label
// that a recovery has then lost, and that the status names. Its bundle rightly keeps the answer for the fleet's labels.
func (s *scenario) beforeLostLabel(newest, applied, labels map[string]string) map[string]string {
	isForFleet := applied["labels"] == fmt.Sprint(labels)
	if !isForFleet || newest["labels"] == applied["labels"] || len(s.namedAsNewer(api.NewerLabel)) == 0 {
		return newest
	}
	want := maps.Clone(newest)
	want["labels"] = applied["labels"]
	return want
}

func (s *scenario) namedAsNewer(kind string) (names []string) {
	newer, _ := s.newerData()
	for _, item := range newer {
		if item.Kind == kind {
			names = append(names, item.Name)
		}
	}
	return names
}

// checkValues checks that the values on the disk of h are what the helper answers for it.
func (s *scenario) checkValues(h *host, shown *api.MemberStatus, values map[string]string) {
	values = maps.Clone(values)
	delete(values, rowColumn) // checkRow covers that.

	hasHelper := func(voter *host) bool { return s.helper.voters[voter] }
	if !slices.ContainsFunc(s.voters, hasHelper) {
		if len(values) > 0 && shown.Status == api.Online && s.calmFor(noticeTime, h, s.leader()) && s.leader().IsOK() {
			s.Fatalf("the status is OK, but %s has the values %v, and no voter has their helper", h.Name, values)
		}
		return
	}

	// The leader needs a moment to hear of a new or edited helper. While no voter is chosen, it only warns.
	isKnown := time.Since(s.helper.editedAt) > noticeTime && s.calmFor(noticeTime, s.voters...)
	if len(values) == 0 && !isKnown {
		return
	}

	want := s.helper.valuesFor(shown.ID, shown.Labels)
	want["row"] = values["row"] // Only "pacectl apply" promises the newest row; see applyOn.
	if want["edition"] != values["edition"] && (!isKnown || (!s.isHelperChosen() && !s.leader().IsOK())) {
		want["edition"] = values["edition"]
	}
	if want["labels"] != values["labels"] && len(s.namedAsNewer(api.NewerLabel)) > 0 {
		want["labels"] = values["labels"]
	}
	maps.DeleteFunc(want, func(_, value string) bool { return value == "" })
	s.compare(h, "it has stored", "values", values, want)
}

// checkFormerIDs checks that the status is not OK while a secret selects a replaced machine, but not its successor.
func (s *scenario) checkFormerIDs(leader *host) {
	for h, former := range s.formerIDs {
		m, _ := s.view.Member(h.ID())
		missesIt := func(secret fleet.Secret) bool {
			return secret.Selects(former, m.Labels) && !secret.Selects(m.ID, m.Labels)
		}
		if slices.ContainsFunc(s.view.Secrets(), missesIt) {
			s.compared["former ids"]++
			if leader.IsOK() {
				s.Fatalf("the status is OK, but %s lacks a secret of the machine that it has replaced", h.Name)
			}
		}
	}
}

// spoilVoter gives a voter another state at the same revision, as a snapshot with RAM can. The status must notice.
func (s *scenario) spoilVoter() {
	leader := s.leader()
	i := slices.IndexFunc(s.voters, func(h *host) bool { return h != leader })
	s.note("the status is", leader.Verdict())
	if i < 0 || !leader.IsOK() {
		return
	}

	voter := s.voters[i]
	s.note("the state of", voter.Name, "goes wrong")
	s.troubled[voter] = time.Now()
	voter.Diverge(leader.Machine)
	s.compared["spoiled voters"]++
	s.sleep(sim.NoticeTime + 30*time.Second)
}

// sleep is wait for a fleet at rest. It checks the rules less often, which is faster.
func (s *scenario) sleep(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); s.wait(time.Second) {
		time.Sleep(9 * time.Second)
	}
}
