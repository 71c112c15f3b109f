package node

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/bundle"
	"pace-node/internal/bundle/bundletest"
	"pace-node/internal/fleet"
	"pace-node/internal/queue"
	"pace-node/internal/rollout"
	"pace-node/internal/statedir"
	"pace-node/internal/transport"
	"pace-node/internal/version"
	"pace-node/internal/wire"
)

const applyTime = 2 * time.Second

// site is a simulated fleet with an operator's key. A script is a name, followed by the machines that it fails on.
type site struct {
	*sim
	key    bundletest.Key
	serial int64

	mu   sync.Mutex
	runs []scriptRun
}

type scriptRun struct {
	script, machine string
	env             []string
	at              time.Time
}

// simulateSite runs f on a fleet whose machines all trust the operator's key. The voters come first.
func simulateSite(t *testing.T, voters, learners int, f func(*testing.T, *site), tweaks ...tweak) {
	simulate(t, 1300, func(t *testing.T, base *sim) {
		s := &site{sim: base, key: bundletest.NewKey(t)}
		s.voters(voters, append(tweaks, s.fakeScripts)...)
		for range learners {
			s.add()
		}
		for _, n := range s.nodes {
			s.trust(n)
		}
		f(t, s)
	})
}

func (s *site) fakeScripts(c *Config) {
	c.Bundles.Exec = func(ctx context.Context, script string, env []string, _ io.Writer) error {
		text, err := os.ReadFile(script)
		if err != nil {
			return err
		}
		words := strings.Fields(strings.TrimPrefix(string(text), "#!/bin/sh"))
		s.mu.Lock()
		s.runs = append(s.runs, scriptRun{words[0], c.Settings.Name, env, time.Now()})
		s.mu.Unlock()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(applyTime):
		}
		if slices.Contains(words, c.Settings.Name) {
			return errors.New("the script failed")
		}
		return nil
	}
}

func (s *site) leader() *Node {
	if n := s.leading(); n != nil {
		return n
	}
	return s.nodes[slices.IndexFunc(s.nodes, func(n *Node) bool { return n != nil })]
}

// add joins a machine that trusts no key.
func (s *site) add(tweaks ...tweak) *Node {
	n := s.boot(len(s.nodes), append(tweaks, s.fakeScripts)...)
	s.joined(s.leader(), n)
	return n
}

func (s *site) trust(n *Node) { s.must(bundle.Locate(n.dir.Path()).Trust(s.t.Context(), s.key.Public)) }

func (s *site) sign(key bundletest.Key, cluster, script string, padding int) []byte {
	data := make([]byte, padding)
	rand.Read(data)
	s.serial = bundle.NextSerial(time.Now(), s.serial)
	files := map[string]string{"apply": "#!/bin/sh\n" + script, "apply.ps1": script, "data": string(data)}
	return key.Bundle(s.t, cluster, s.serial, files)
}

func (s *site) upload(file []byte, canary string) error {
	for _, r := range rollout.PushRequests(file, canary) {
		payload, _ := json.Marshal(r)
		if _, err := s.leader().Bundle(s.t.Context(), local, wire.VerbPush, payload); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) push(script, canary string) []byte {
	s.t.Helper()
	file := s.sign(s.key, s.leader().View().Cluster(), script, 0)
	s.must(s.upload(file, canary))
	return file
}

func (s *site) steer(op, id string) {
	s.t.Helper()
	_, err := s.leader().Queue(s.t.Context(), local, wire.QueueRequest{Op: op, ID: id})
	s.must(err)
}

func (s *site) runsOf(script string) []scriptRun {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.runs), func(r scriptRun) bool { return r.script != script })
}

// wantRuns checks how often a script has run, after leaving time for more runs.
func (s *site) wantRuns(script string, want int) []scriptRun {
	s.t.Helper()
	s.started(script, want)
	time.Sleep(3 * applyTime)
	runs := s.runsOf(script)
	if len(runs) != want {
		s.t.Fatalf("%s ran %d times, want %d: %v", script, len(runs), want, runs)
	}
	return runs
}

func (s *site) started(script string, times int) {
	s.t.Helper()
	s.want(3*time.Minute, script+" starts", func() bool { return len(s.runsOf(script)) >= times })
}

func (s *site) done() {
	s.t.Helper()
	s.want(3*time.Minute, "the rollout is done", func() bool {
		r := s.leader().View().Rollout()
		return r != nil && r.Newest.Serial == s.serial && r.Done()
	})
}

func (s *site) wantState(n *Node, state string) (status api.MemberStatus) {
	s.t.Helper()
	s.want(3*time.Minute, n.name+" is "+state, func() bool {
		v := s.leader().View()
		m, _ := v.Member(n.id)
		s.leader().addConfiguration(&status, v, m)
		return status.Configuration == state
	})
	return status
}

func (s *site) wantPaused(want bool) {
	s.t.Helper()
	if r := s.leader().rolloutStatus(s.leader().View()); r.Paused != want {
		s.t.Fatalf("want paused = %v: %+v", want, r)
	}
}

func storedBundles(n *Node) int {
	files, _ := os.ReadDir(filepath.Join(n.dir.Path(), statedir.RolloutDir))
	return len(files)
}

func TestSimRolloutCanaryFails(t *testing.T) {
	simulateSite(t, 1, 2, func(t *testing.T, s *site) {
		s.push("good", "")
		s.wantRuns("good", 3)
		good, canary := bundle.Version(s.serial), s.nodes[2]

		s.push("bad m002", canary.id)
		s.wantRuns("bad", 1)
		s.wantPaused(true)
		if back := s.wantRuns("good", 4)[3]; back.machine != canary.name {
			t.Errorf("%s went back", back.machine)
		}
		if got := s.wantState(canary, queue.Failed); got.Bundle != good {
			t.Errorf("the canary shows %+v", got)
		}

		// A voter that starts from a snapshot knows of the failure too.
		state, err := fleet.Restore(s.leader().View().Snapshot())
		s.must(err)
		if m, _ := state.View().Member(canary.id); m.Deployment.Error == "" || state.View().Rollout().Stopped == "" {
			t.Error("the snapshot lost the rollout")
		}

		// Neither a late joiner nor "pacectl apply" spreads the bad bundle.
		late := s.add()
		s.wantState(late, queue.Held)
		s.trust(late)
		s.steer("reprovision", s.nodes[1].id)
		s.wantRuns("good", 6)
		s.wantRuns("bad", 1)

		s.push("fix", "")
		s.wantRuns("fix", 4)
		for _, n := range s.nodes {
			s.wantState(n, queue.UpToDate)
			if got := storedBundles(n); got != 1 {
				t.Errorf("%s keeps %d bundles", n.name, got)
			}
		}
	})
}

func TestSimRolloutThreeFailures(t *testing.T) {
	simulateSite(t, 1, 5, func(t *testing.T, s *site) {
		s.push("two m002 m003", s.nodes[1].id)
		s.wantRuns("two", 6)
		s.steer("reprovision", s.nodes[2].id) // A third failure, but not a third machine.
		s.wantRuns("two", 7)
		s.wantPaused(false)

		s.push("four m002 m003 m004 m005", s.nodes[1].id)
		s.wantRuns("four", 4)
		s.wantPaused(true)
		s.steer("resume", "")
		s.wantRuns("four", 6)
		s.done()
	})
}

func TestSimRolloutOrder(t *testing.T) {
	simulateSite(t, 3, 8, func(t *testing.T, s *site) {
		s.steer("pause", "")
		s.push("v1", "")
		s.wantRuns("v1", 0)
		s.halt(2)
		s.steer("resume", "")
		s.wantRuns("v1", 8) // The voters wait for the missing one.
		s.boot(2)
		runs := s.wantRuns("v1", 11)

		batches := []int{1}
		for i := 1; i < len(runs); i++ {
			if runs[i].at.Sub(runs[i-1].at) >= applyTime {
				batches = append(batches, 0)
			}
			batches[len(batches)-1]++
		}
		if !slices.Equal(batches, []int{1, 2, 2, 2, 1, 1, 1, 1}) {
			t.Errorf("batch sizes %v", batches)
		}
		if max(runs[8].machine, runs[9].machine) > "m002" || runs[10].machine != s.leader().name {
			t.Errorf("the last runs are %v", runs[8:])
		}
	})
}

func TestSimRolloutLeaderChange(t *testing.T) {
	simulateSite(t, 3, 2, func(t *testing.T, s *site) {
		s.must(s.upload(s.sign(s.key, s.leader().View().Cluster(), "v1", 2*rollout.PartSize), ""))
		s.started("v1", 1)
		s.cut(between(0))
		s.halt(0)
		s.wantState(s.nodes[3], queue.UpToDate)
		s.wantState(s.nodes[4], queue.UpToDate)
		s.cut(nil)
		s.boot(0)
		s.done()
		s.wantRuns("v1", 5) // The canary was asked by two leaders, and ran once.
	})
}

func TestSimRolloutRestartsEveryNode(t *testing.T) {
	for _, voters := range []int{1, 3} {
		simulateSite(t, voters, 1, func(t *testing.T, s *site) {
			s.push("v1", "")
			for turn := range s.nodes { // An interrupted script starts over, so each machine runs twice.
				s.started("v1", 2*turn+1)
				name := s.runsOf("v1")[2*turn].machine
				i := slices.IndexFunc(s.nodes, func(n *Node) bool { return n.name == name })
				s.halt(i)
				time.Sleep(2 * applyTime)
				s.wantState(s.boot(i), queue.UpToDate)
			}
			s.done()
			s.wantRuns("v1", 2*len(s.nodes))
		})
	}
}

func TestSimRolloutSkipsOfflineAndHeld(t *testing.T) {
	simulateSite(t, 1, 2, func(t *testing.T, s *site) {
		offline, held, untrusting := s.nodes[1], s.nodes[2], s.add()
		s.steer("hold", held.id)
		s.cut(between(1)) // Its session is still open.
		s.push("v1", "")
		s.done()
		s.wantRuns("v1", 1)
		s.wantState(offline, queue.Outdated)
		s.wantState(held, queue.Held)
		s.wantState(untrusting, queue.Held)

		s.cut(nil)
		s.wantState(offline, queue.UpToDate)
		s.steer("release", held.id)
		s.wantState(held, queue.UpToDate)
		s.trust(untrusting)
		s.wantState(untrusting, queue.UpToDate)
	})
}

func TestSimRolloutCanaryIsCutOff(t *testing.T) {
	simulateSite(t, 1, 1, func(t *testing.T, s *site) {
		s.expect = append(s.expect, "consensus-leader-silent")
		s.push("good", "")
		s.done()
		s.push("firewall", "")
		s.started("firewall", 1)
		s.cut(between(1))
		time.Sleep(11 * time.Minute)
		s.wantRuns("good", 3) // It went back by itself.
		s.wantState(s.nodes[1], queue.Failed)
		s.wantPaused(true)
		s.wantRuns("firewall", 1)
	})
}

func TestSimRolloutWithHelper(t *testing.T) {
	answer := filepath.Join(t.TempDir(), "answer.json")
	wantVersion := func(v string) {
		if err := os.WriteFile(answer, []byte(`{"configuration":{"a":"b"},"upgrade":"`+v+`"}`), 0o600); err != nil {
			t.Error(err)
		}
	}
	wantVersion(version.Version)
	simulateSite(t, 1, 1, func(t *testing.T, s *site) {
		s.push("v1", "")
		s.wantRuns("v1", 2)
		s.wantState(s.nodes[1], queue.UpToDate)

		wantVersion("99.0")
		s.steer("reprovision", s.nodes[1].id)
		if run := s.wantRuns("v1", 3)[2]; !slices.Contains(run.env, "PACE_UPGRADE=99.0") {
			t.Errorf("apply got %v", run.env)
		}
		m, _ := s.leader().View().Member(s.nodes[1].id)
		if !slices.ContainsFunc(m.Provision.Outcomes, func(o fleet.Outcome) bool { return o.Result == "upgraded" }) {
			t.Errorf("outcomes %+v", m.Provision.Outcomes)
		}
		s.wantState(s.nodes[1], queue.Failed) // The version has not changed.
		wantVersion(version.Version)
		s.wantState(s.nodes[1], queue.UpToDate)
		s.wantRuns("v1", 3)
	}, func(c *Config) { c.Settings.Provision.Default = answer })
}

// force acts as a hacked machine: it serves any file, and orders the victim to apply it.
func (s *site) force(attacker, victim *Node, file []byte) error {
	b, dir := rollout.Identify(file), filepath.Join(s.leader().dir.Path(), statedir.RolloutDir)
	s.must(os.MkdirAll(dir, 0o700))
	s.must(os.WriteFile(filepath.Join(dir, b.Digest), file, 0o600))
	var reply struct{ Error string }
	order := map[string]any{"op": "apply", "bundle": b, "turn": rand.Text()}
	if err := attacker.callMember(s.t.Context(), victim.id, wire.VerbBundleOrder, order, &reply); err != nil {
		return err
	}
	if reply.Error != "" {
		return errors.New(reply.Error)
	}
	return nil
}

func TestSimThreatStrangersBundle(t *testing.T) {
	simulateSite(t, 1, 0, func(t *testing.T, s *site) {
		stranger, victim := s.nodes[0], s.add()
		file := s.push("evil", victim.id)
		s.wantState(victim, queue.Held)
		if s.force(stranger, victim, file) == nil || storedBundles(victim) != 0 {
			t.Error("the victim took the bundle")
		}
		s.wantRuns("evil", 0)

		s.trust(victim) // control
		s.wantState(victim, queue.UpToDate)
	})
}

func TestSimThreatHackedLeadersBundle(t *testing.T) {
	simulateSite(t, 1, 1, func(t *testing.T, s *site) {
		leader, victim := s.nodes[0], s.nodes[1]
		cluster := leader.View().Cluster()
		older := s.sign(s.key, cluster, "evil", 0)
		s.must(s.force(leader, victim, s.sign(s.key, cluster, "honest", 0))) // control
		s.wantRuns("honest", 1)

		whole := s.sign(s.key, cluster, "evil", 0)
		changed := slices.Clone(whole)
		changed[len(changed)-20] ^= 1
		for _, attack := range []struct {
			file []byte
			want error
		}{
			{s.sign(bundletest.NewKey(t), cluster, "evil", 0), bundle.ErrUntrusted},
			{s.sign(s.key, strings.Repeat("0", 32), "evil", 0), bundle.ErrFleet},
			{older, bundle.ErrOlder},
			{changed, bundle.ErrDamaged},
			{whole[:len(whole)-1], bundle.ErrDamaged},
			{[]byte("#!/bin/sh\nevil"), bundle.ErrDamaged},
		} {
			err := s.force(leader, victim, attack.file)
			if err == nil || !strings.Contains(err.Error(), attack.want.Error()) {
				t.Errorf("got %v, want %v", err, attack.want)
			}
		}
		s.wantRuns("evil", 0)
	})
}

// A learner that claims a role gets that role's treatment, and no power over other machines.
func TestSimThreatLyingLabels(t *testing.T) {
	simulateSite(t, 1, 1, func(t *testing.T, s *site) {
		leader := s.nodes[0]
		liar := s.add(func(c *Config) { c.Settings.Labels = map[string]string{"role": "db"} })
		s.trust(liar)
		file := s.push("v1", "")
		for _, run := range s.wantRuns("v1", 3) {
			if slices.Contains(run.env, "PACE_LABEL_role=db") != (run.machine == liar.name) {
				t.Errorf("%s got %v", run.machine, run.env)
			}
		}

		read := func(b fleet.Bundle) error {
			return liar.callMember(t.Context(), leader.id, wire.VerbBundlePart, map[string]any{"bundle": b}, nil)
		}
		s.must(read(rollout.Identify(file))) // Any member can read a bundle.
		key, err := os.Stat(filepath.Join(leader.dir.Path(), statedir.KeyFile))
		s.must(err)
		if read(fleet.Bundle{Digest: "../" + statedir.KeyFile, Size: key.Size()}) == nil {
			t.Error("a learner read the leader's key")
		}
		next := s.sign(s.key, leader.View().Cluster(), "v2", 0)
		if liar.callMember(t.Context(), leader.id, wire.VerbPush, rollout.PushRequests(next, "")[0], nil) == nil {
			t.Error("a learner pushed")
		}
		if s.force(liar, leader, next) == nil {
			t.Error("a learner gave an order")
		}
		s.must(s.upload(next, "")) // control
	})
}

func TestSimModeNeverRefusesBundles(t *testing.T) {
	simulateSite(t, 1, 1, func(t *testing.T, s *site) {
		frozen := s.add(func(c *Config) { c.Settings.Provision.Mode = "never" })
		s.trust(frozen)
		file := s.push("v1", "")
		s.wantRuns("v1", 2) // control: the other two machines
		s.wantState(frozen, queue.Held)
		if s.force(s.leader(), frozen, file) == nil {
			t.Error("the leader overrode the mode")
		}
	})
}

func TestSimThreatOutsiderGetsNoBundle(t *testing.T) {
	simulateSite(t, 1, 1, func(t *testing.T, s *site) {
		leader, member, outsider := s.nodes[0], s.nodes[1], s.boot(2)
		request := map[string]any{"op": "copy", "bundle": rollout.Identify(s.push("v1", ""))}
		send := func(verb wire.Verb) error {
			session, err := outsider.hub.Dial(t.Context(), leader.fcEndpoint(), nil)
			s.must(err)
			defer session.Close(errReleased)
			payload, _ := json.Marshal(request)
			_, err = transport.Call(t.Context(), session, verb, payload)
			return err
		}
		for _, verb := range []wire.Verb{wire.VerbBundlePart, wire.VerbBundleOrder, wire.VerbPush} {
			if code := refusalCode(t, send(verb)); code != wire.CodeNotMember {
				t.Errorf("%v ended with %v", verb, code)
			}
		}
		s.must(member.callMember(t.Context(), leader.id, wire.VerbBundlePart, request, nil)) // control
	})
}

func TestSimThreatLearnerStallsRolloutUntilHeld(t *testing.T) {
	simulateSite(t, 1, 0, func(t *testing.T, s *site) {
		staller := s.boot(1, func(c *Config) {
			c.Bundles.Exec = func(ctx context.Context, _ string, _ []string, _ io.Writer) error {
				<-ctx.Done()
				return ctx.Err()
			}
		})
		s.joined(s.nodes[0], staller)
		s.trust(staller)
		s.push("v1", "")
		s.wantState(staller, queue.Applying)
		s.wantRuns("v1", 0)
		s.steer("hold", staller.id)
		s.wantRuns("v1", 1)
	})
}

func TestSimStoppedRolloutWarns(t *testing.T) {
	simulateSite(t, 3, 1, func(_ *testing.T, s *site) {
		s.push("bad m003", "")
		first := s.leader()
		s.wantCondition(first, "provisioning-paused", "")
		s.halt(slices.Index(s.nodes, first))
		s.want(time.Minute, "another leader", func() bool { return s.leading() != nil })
		s.wantCondition(s.leader(), "provisioning-paused", "")
		s.push("fix", "")
		s.wantCleared(s.leader(), "provisioning-paused")
	})
}

func TestSimPauseOnAWaitingMachineKeepsItsJoinRequest(t *testing.T) {
	simulateSite(t, 1, 1, func(t *testing.T, s *site) {
		leader := s.leader()
		joiner := s.boot(len(s.nodes))
		s.want(time.Minute, "a join request", func() bool { return s.waits(leader, joiner) })
		if _, err := joiner.Queue(t.Context(), local, wire.QueueRequest{Op: "pause"}); err == nil {
			t.Error("a waiting machine paused its own fleet")
		}
		s.joined(leader, joiner)
	})
}

// pacectl push waits while any machine is applying, so a held learner must not count.
func TestSimRolloutShowsAHangingLearnerAsHeld(t *testing.T) {
	simulateSite(t, 1, 0, func(_ *testing.T, s *site) {
		learner := s.boot(1, func(c *Config) {
			c.Bundles.Exec = func(ctx context.Context, _ string, _ []string, _ io.Writer) error {
				<-ctx.Done()
				return ctx.Err()
			}
		})
		s.joined(s.nodes[0], learner)
		s.trust(learner)
		s.push("hangs", learner.id)
		s.wantState(learner, queue.Applying)
		s.steer("hold", learner.id)
		s.wantState(learner, queue.Held)
	})
}
