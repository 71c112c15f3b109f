// Package rollouts tests how signed bundles reach the machines of a fleet.
package rollouts

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pace-node/internal/node"
	"pace-node/internal/rollout"
	"pace-node/internal/rollout/bundle"
	"pace-node/internal/statedir"
	"pace-node/internal/wire"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

const applyTime = 2 * time.Second

// site is a fleet with an operator's key. A script is a name, followed by the machines that it fails on.
type site struct {
	*sim.Sim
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

// run runs f on a fleet whose machines all trust the operator's key. The voters come first.
func run(t *testing.T, voters, learners int, f func(*site)) {
	sim.Run(t, func(base *sim.Sim) {
		s := &site{Sim: base, key: bundletest.NewKey(t)}
		leader := s.trust(s.Founder(s.fakeScripts))
		for range voters - 1 {
			leader.MakeVoter(s.trust(s.add()))
		}
		for range learners {
			s.trust(s.add())
		}
		f(s)
	})
}

func (s *site) fakeScripts(c *node.Config) {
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

// leader returns the leader, or any running machine during an election.
func (s *site) leader() *sim.Machine {
	running := s.Running()
	return running[max(0, slices.IndexFunc(running, (*sim.Machine).Leads))]
}

// add adds a learner that trusts no key.
func (s *site) add(options ...sim.Option) *sim.Machine {
	return s.leader().AddLearner(append(options, s.fakeScripts)...)
}

func (s *site) trust(m *sim.Machine) *sim.Machine {
	s.Must(bundle.Locate(m.Dir).Trust(s.Context(), s.key.Public))
	return m
}

func (s *site) signAs(key bundletest.Key, fleetID, script string, padding int) []byte {
	data := make([]byte, padding)
	rand.NewChaCha8([32]byte{}).Read(data)
	s.serial = bundle.NextSerial(time.Now(), s.serial)
	files := map[string]string{"apply": "#!/bin/sh\n" + script, "apply.ps1": script, "data": string(data)}
	return key.Bundle(s.T, fleetID, s.serial, files)
}

func (s *site) sign(script string) []byte { return s.signAs(s.key, s.leader().FleetID(), script, 0) }

func (s *site) upload(file []byte, canary string) []byte {
	s.Helper()
	for _, request := range rollout.PushRequests(file, canary) {
		_, err := s.leader().API().Bundle(s.Context(), sim.Admin, wire.VerbPush, sim.JSON(request))
		s.Must(err)
	}
	return file
}

func (s *site) push(script, canary string) []byte {
	s.Helper()
	return s.upload(s.sign(script), canary)
}

func (s *site) runsOf(script string) []scriptRun {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.runs), func(r scriptRun) bool { return r.script != script })
}

// waitForStart waits until a script has started count times. It returns while that run lasts.
func (s *site) waitForStart(script string, count int) {
	s.Helper()
	for start := time.Now(); len(s.runsOf(script)) < count; time.Sleep(applyTime / 10) {
		if time.Since(start) > 3*time.Minute {
			s.Fatalf("%s ran %d times, want %d", script, len(s.runsOf(script)), count)
		}
	}
}

// wantRuns checks how often a script has run, after leaving time for more runs.
func (s *site) wantRuns(script string, count int) []scriptRun {
	s.Helper()
	s.waitForStart(script, count)
	time.Sleep(3 * applyTime)
	s.Equal(len(s.runsOf(script)), count)
	return s.runsOf(script)
}

func (s *site) wantDone() {
	s.Helper()
	s.Within(3*time.Minute, func() bool {
		r := s.leader().View().Rollout()
		return r != nil && r.Newest.Serial == s.serial && r.Done()
	})
}

func (s *site) wantState(state string, machines ...*sim.Machine) {
	s.Helper()
	for _, m := range machines {
		s.Within(3*time.Minute, func() bool { return s.leader().StatusOf(m).Configuration == state })
	}
}

func (s *site) paused() bool { return s.leader().Fleet().Rollout.Paused }

func storedBundles(m *sim.Machine) int {
	files, _ := os.ReadDir(m.Path(statedir.RolloutDir))
	return len(files)
}
