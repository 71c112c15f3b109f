//go:build e2e

// Package crash ends real nodes at their failpoints, restarts them, and checks that they finish what they were doing.
//
// Each scenario first runs without a crash, to trace the failpoints that it passes. Then it runs once for each of them.
// So a new failpoint needs no change here.
package crash

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"pace-node/test/lab"
)

// crashStatus is the exit status of a process that reached its failpoint.
const crashStatus = 77

// pair is two machines on a host of their own. birch asks to join alder's fleet.
type pair struct {
	t            *testing.T
	alder, birch *lab.Node
	dir          string
}

func newPair(t *testing.T) *pair {
	host := lab.NewHost(t)
	p := &pair{t: t, dir: host.Dir}
	p.alder = host.LoopbackNode("alder", "--discovery=", "--provision-helper=cat "+p.dir+"/answer")
	p.birch = host.LoopbackNode("birch", "--discovery=", "--fleet-seed="+p.alder.Endpoint)
	p.setGreeting("old")
	return p
}

// setGreeting makes the helper put a text into two files.
func (p *pair) setGreeting(text string) {
	answer := fmt.Sprintf(`{"configuration":{"greeting":%q},"pace":{"files":{"motd":{"text":%[1]q}}}}`, text)
	lab.Check(p.t, os.Rename(lab.WriteFile(p.t, p.dir+"/next", answer), p.dir+"/answer"))
}

// scenario is one change to a machine's durable state.
type scenario struct {
	// prepare runs once. Every trial starts with a copy of the state directories that it leaves.
	prepare func(*pair)
	// run makes the change, and checks the result.
	run func(*trial)
}

// trial is one run of a scenario.
type trial struct {
	*pair
	failpoint string // as NAME@N, for the Nth time that the victim passes it; empty for none
	victim    *lab.Node
	crashed   bool
}

// test crashes the victim at each failpoint of the scenario.
func (s scenario) test(t *testing.T) {
	t.Parallel()
	template := newPair(t)
	if s.prepare != nil {
		s.prepare(template)
		template.birch.Stop()
		template.alder.Stop()
	}
	try := func(t *testing.T, failpoint string) *trial {
		r := &trial{pair: newPair(t), failpoint: failpoint}
		if s.prepare != nil {
			r.alder.Host.Run("cp", "-a", template.alder.Dir, r.alder.Dir)
			r.birch.Host.Run("cp", "-a", template.birch.Dir, r.birch.Dir)
		}
		s.run(r)
		return r
	}

	// Timing decides whether a run passes some failpoints, so a single trial may miss its crash.
	var started, crashes atomic.Int32
	t.Cleanup(func() {
		t.Logf("%d crashes in %d trials", crashes.Load(), started.Load())
		if crashes.Load() == 0 {
			t.Error("no trial reached its failpoint")
		}
	})
	for _, failpoint := range try(t, "").tracedFailpoints() {
		t.Run(failpoint, func(t *testing.T) {
			t.Parallel()
			started.Add(1)
			if try(t, failpoint).crashed {
				crashes.Add(1)
			}
		})
	}
}

// tracedFailpoints returns the first pass of each failpoint, and every pass of those in the state directory.
// It skips those named *.before, where the disk looks as it did after the previous step.
func (r *trial) tracedFailpoints() (failpoints []string) {
	r.alder.Kill()
	r.birch.Kill()
	trace, err := os.ReadFile(r.dir + "/trace")
	lab.Check(r.t, err)

	passes := map[string]int{}
	for _, name := range strings.Fields(string(trace)) {
		passes[name]++
		if (passes[name] == 1 || strings.HasPrefix(name, "statedir.")) && !strings.HasSuffix(name, ".before") {
			failpoints = append(failpoints, fmt.Sprint(name, "@", passes[name]))
		}
	}
	return failpoints
}

// choose makes a node the victim. Call it before the node starts.
func (r *trial) choose(victim *lab.Node) *lab.Node {
	r.victim = victim
	victim.Binary = lab.Built("pace-node-crash")
	victim.Env = []string{
		"PACE_CRASH_AT=" + r.failpoint, "PACE_CRASH_WHEN=" + r.dir + "/armed", "PACE_CRASH_TRACE=" + r.dir + "/trace",
	}
	return victim
}

// change enables the failpoints, and repeats an action until the victim's state meets the goal.
// The action may fail: after a crash, an administrator would also just try again.
// On return, the victim has restarted at least once, still meets the goal, and has kept its identity.
func (r *trial) change(action func(), goal func(lab.Fleet) bool) {
	r.t.Helper()
	var before lab.Status
	lab.WriteFile(r.t, r.dir+"/armed", "")
	if r.victim.Running() {
		before, _ = lab.Query[lab.Status](r.victim, "--print-identity")
	} else {
		r.victim.Launch()
	}

	// The action runs in the background, because it may wait for the crashed victim's vote.
	var acting sync.Mutex
	act := func() {
		if acting.TryLock() {
			go func() {
				defer acting.Unlock()
				action()
			}()
		}
	}
	act()
	lab.Until(r.t, "the change is complete", func() (bool, any) {
		if !r.victim.Running() {
			r.restart(crashStatus)
		}
		fleet, err := lab.Query[lab.Fleet](r.victim, "--cluster-status")
		if err != nil {
			return false, err
		}
		if goal(fleet) {
			return acting.TryLock(), "the action is still running"
		}
		act()
		return false, fleet
	})

	// A node may delay some writes until it stops.
	r.victim.Terminate()
	r.restart(0, crashStatus)
	after := r.victim.AwaitFleet("keeps the change after a restart", goal).Member(r.victim.Name)
	if before.ID != "" && (after.ID != before.ID || after.Key != before.Key) {
		r.t.Errorf("the identity changed from %+v to %+v", before, after)
	}
}

// restart waits for the victim to exit with an expected status, and starts it without failpoints.
func (r *trial) restart(expected ...int) {
	r.t.Helper()
	status := r.victim.Wait()
	if !slices.Contains(expected, status) {
		r.t.Fatalf("%s exited with status %d", r.victim.Name, status)
	}
	r.crashed = r.crashed || status == crashStatus

	motd, _ := os.ReadFile(r.victim.Provisioned("files/motd"))
	if greeting := r.victim.Greeting(); greeting != string(motd) {
		r.t.Errorf("the configuration mixes %q and %q", greeting, motd)
	}
	r.victim.Env = nil
	r.victim.Launch()
}
