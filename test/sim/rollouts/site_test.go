// Package rollouts tests how signed bundles reach the machines of a fleet.
package rollouts

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/node"
	"pace-node/internal/planner"
	"pace-node/internal/rollout/upload"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

// site is a fleet with an operator's key.
type site struct {
	*sim.Sim
	hosts  []*host
	key    bundletest.Key
	policy fleet.Policy // of the next push
	serial int64        // of the last signed bundle
	always func()       // checks rules at each tick

	labelSerial int64 // of the last signed label change

	commands []*command // those that have not been seen to exit

	mu      sync.Mutex
	changes map[string]change // by name
	runs    []scriptRun

	onScript func(h *host, script string, c change) // is called before each script, with mu held; may be nil
}

// run runs f on a fleet whose machines all trust the operator's key. The voters come first.
func run(t *testing.T, voters, learners int, f func(*site)) {
	sim.Run(t, func(base *sim.Sim) { f(newSite(base, voters, learners)) })
}

func newEmptySite(base *sim.Sim) *site {
	return &site{
		Sim: base, key: bundletest.NewKey(base.T), policy: fleet.Policy{MaxFailures: 3},
		changes: map[string]change{}, always: func() {},
	}
}

func newSite(base *sim.Sim, voters, learners int) *site {
	s := newEmptySite(base)
	leader := s.trust(s.boot())
	time.Sleep(2 * time.Second) // The older fleet wins.

	for range voters - 1 {
		s.Soon(leader.MakeVoter(s.add().Machine).LedBy(leader.Machine))
	}
	for range learners {
		s.add()
	}
	return s
}

func (s *site) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *site) boot(options ...sim.Option) *host {
	h := &host{site: s, root: s.TempDir()}
	h.Machine = s.New(append(options, h.configure)...)
	s.hosts = append(s.hosts, h)
	h.Start()
	return h
}

// add adds a learner. Earlier learners have been connected for longer, so they go first.
func (s *site) add(options ...sim.Option) *host { return s.enroll(s.trust(s.boot(options...))) }

func (s *site) enroll(h *host) *host {
	s.leader().Enroll(h.Machine)
	return h
}

func (s *site) trust(h *host) *host {
	s.Must(trust.Locate(h.Dir).Trust(s.Context(), s.key.Public))
	return h
}

// leader returns the leader, or the founder if there is none.
func (s *site) leader() *host {
	leads := func(h *host) bool { return h.Running() && h.Leads() && h.FleetID() == s.hosts[0].FleetID() }
	return s.hosts[max(0, slices.IndexFunc(s.hosts, leads))]
}

func (s *site) files(c change) map[string]string {
	s.locked(func() { s.changes[c.name] = c })
	files := map[string]string{}
	bundletest.Pad(files, "data", bundletest.Random(0, c.padding))

	if c.video != "" {
		files["video"] = c.video
	}
	if c.list != nil {
		addList(files, c)
	}
	scripts := map[string]bool{
		"ready": c.ready != nil, "before-files": c.lacksApply, "apply": !c.lacksApply, "undo": true,
		"check": c.check != nil, "facts": c.facts != nil,
	}
	for name, present := range scripts {
		if present {
			files[name] = "#!" + c.name
			files[name+".ps1"] = c.name
		}
	}
	return files
}

func (s *site) signAs(key bundletest.Key, fleetID string, files map[string]string, only ...string) []byte {
	s.serial = signed.NextSerial(time.Now(), s.serial)
	return key.BundleFor(s.T, fleetID, s.serial, only, files)
}

// sign signs a change for the machines that only selects, or for all.
func (s *site) sign(c change, only ...string) []byte {
	return s.signAs(s.key, s.leader().FleetID(), s.files(c), only...)
}

func (s *site) upload(file []byte) error {
	return upload.Bundle(s.Context(), s.leader().API().AsAdmin, file, s.policy, func(int64) {})
}

func (s *site) push(c change, only ...string) []byte {
	s.Helper()
	file := s.sign(c, only...)
	s.Must(s.upload(file))
	return file
}

// rollOut pushes a change that must reach every machine.
func (s *site) rollOut(c change) {
	s.Helper()
	s.push(c)
	s.wantProgress(planner.Done)
	s.wantState(planner.UpToDate, s.hosts...)
}

// do holds or releases one machine.
func (s *site) do(op api.Op[api.HoldRequest, api.Done], h *host) {
	s.Helper()
	s.Must(s.leader().Do(op.With(api.HoldRequest{ID: h.ID()})))
}

// reapply asks one machine to apply again, as "pacectl apply" does.
func (s *site) reapply(h *host) {
	s.Helper()
	s.Must(s.leader().Do(api.Reapply.With(api.ApplyRequest{ID: h.ID()})))
}

// resume ends the pause, or resumes the only stopped change.
// After a restore, it first confirms the voter, unless the test has done that.
func (s *site) resume() {
	s.Helper()
	if leader := s.leader(); leader.API().Manager.CheckRestoreConfirmed() != nil {
		s.Must(leader.Confirm(s.key))
	}
	var request api.ResumeRequest
	if !s.leader().View().Bool(fleet.SettingRolloutPaused) {
		for _, verdict := range planner.FoldStops(s.leader().Fleet().Rollout.Changes) {
			if verdict.Resume != "" {
				request = api.ResumeRequest{Change: verdict.Resume, With: verdict.ResumeWith}
			}
		}
	}
	s.Must(s.leader().Do(api.Resume.With(request)))
}

// wait lets time pass, and hosts reboot.
func (s *site) wait(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(min(time.Second, time.Until(end)))
		for _, h := range s.hosts {
			h.advanceReboot()
		}
		synctest.Wait()
		s.serveCommands()
		s.always()
	}
}

// until waits for a check.
func (s *site) until(limit time.Duration, check sim.Check) {
	s.Helper()
	for start := time.Now(); !check(); s.wait(time.Second) {
		if time.Since(start) > limit {
			status := s.leader().Fleet()
			for _, m := range status.Members {
				s.Log.Write(sim.JSON([]any{m.Name, m.Configuration, m.ConfigurationError, m.Activity}))
			}
			s.Fatalf("still waiting after %s; the rollout is %+v", limit, status.Rollout)
		}
	}
}

// patience covers reverting after a lost network.
const patience = 10 * time.Minute

func (s *site) runsOf(name string) []scriptRun {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.runs), func(r scriptRun) bool { return r.change != name })
}

// waitForStart waits until a change has started count times. It returns that host while its apply runs.
func (s *site) waitForStart(name string, count int) *host {
	s.Helper()
	s.until(patience, func() bool { return len(s.runsOf(name)) >= count })
	return s.runsOf(name)[count-1].host
}

// wantRuns checks how often a change was applied, after leaving time for more runs.
func (s *site) wantRuns(name string, count int) []scriptRun {
	s.Helper()
	if count > 0 {
		s.waitForStart(name, count)
	}
	s.wait(4*applyTime + s.policy.Soak)
	s.Equal(len(s.runsOf(name)), count)
	return s.runsOf(name)
}

// wantProgress waits until the last push has come so far, and returns what the rollout waits for.
func (s *site) wantProgress(progress planner.Progress) (why string) {
	s.Helper()
	s.until(patience, func() bool {
		r := s.leader().Fleet().Rollout
		return s.leader().Running() && r != nil && r.Serial >= s.serial && r.Progress == progress
	})
	return s.leader().Fleet().Rollout.Why
}

// status returns h as the leader's administrator gets it.
func (s *site) status(h *host) api.MemberStatus {
	list := sim.Ask(s.leader().Machine, api.ListFullMachines, api.MachineQuery{Names: []string{h.ID()}, Own: true})
	return session.WithID(list.Members, h.ID())
}

// wantState waits for the state of hosts, and returns the first one's cause.
func (s *site) wantState(state planner.State, hosts ...*host) (cause string) {
	s.Helper()
	for _, h := range hosts {
		s.until(patience, func() bool { return s.status(h).Configuration == state })
	}
	return s.status(hosts[0]).ConfigurationError
}

func joinWith(invite string) sim.Option { return func(c *node.Config) { c.Settings.Join = invite } }
