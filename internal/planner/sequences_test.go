package planner_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/planner"
)

// step is some commands, and what the fleet looks like after them. See commands_test.go and world.String.
type step struct{ commands, want string }

// String says how the latest command ends, and which push each machine runs. "!" marks a machine that has failed.
func (w *world) String() string {
	machines := map[string][]string{}
	for _, h := range w.hosts {
		name, id := "none", h.id
		if h.good != nil {
			name = h.good.push.name
		}
		if h.failed {
			id += "!"
		}
		machines[name] = append(machines[name], id)
	}

	var groups []string
	for name, ids := range machines {
		groups = append(groups, name+": "+strings.Join(ids, " "))
	}
	slices.Sort(groups)

	verdict := w.plan.Verdict(w.orders[len(w.orders)-1].question)
	results := map[planner.Result]string{
		planner.Unfinished: "waits", planner.Success: "succeeds", planner.Later: "later", planner.Failure: "fails",
	}
	return results[verdict.Result()] + "; " + strings.Join(groups, "; ")
}

// guarded runs a test, and fails it if the world finds a broken promise.
func guarded(t *testing.T, test func()) {
	t.Helper()
	if broken := catch(test); broken.promise != "" {
		t.Fatalf("%s: %s", broken.promise, broken.detail)
	}
}

func want(t *testing.T, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("\n got %v\nwant %v", got, want)
	}
}

// Each sequence starts with tenMachines, of which w1 and d3 are staging.
func TestSequences(t *testing.T) {
	const production, all = "v1 v2 v3 w2 w3 w4 d1 d2", "v1 v2 v3 w1 w2 w3 w4 d1 d2 d3"
	start := newWorld(tenMachines)

	for name, steps := range map[string][]step{
		"staging and production keep their own pushes": {
			{"push env=staging ok; run", "succeeds; #1: " + production + "; #2: w1 d3"},
			{"push env=prod ok; run", "succeeds; #2: w1 d3; #3: " + production},
			{"push env=staging ok; run", "succeeds; #3: " + production + "; #4: w1 d3"},
			{"join n1 env=prod role=web; run", "succeeds; #3: " + production + " n1; #4: w1 d3"},
		},
		"a rollback stays on its machines": {
			{"push w2 ok; run; push w2 ok; run; repush w2 2; run", "succeeds; #1: v1 v2 v3 w1 w3 w4 d1 d2 d3; #4: w2"},
		},
		"a rollback has a canary": {
			{"push env=staging ok; run; push env=staging ok; run", "succeeds; #1: " + production + "; #3: w1 d3"},
			{"sick env=staging; repush env=staging 2; run", "fails; #1: " + production + "; #3: w1 d3!"},
		},
		"deferred machines keep their canary after another push for staging": {
			{"push env=staging ok; run; notready env=prod", "succeeds; #1: " + production + "; #2: w1 d3"},
			{"repush all 1; run", "later; #1: " + production + "; #3: w1 d3"},
			{"push env=staging ok; run", "succeeds; #1: " + production + "; #4: w1 d3"},
			{"back all; sick env=prod; run", "succeeds; #1: v1 v2 v3 w2 w3 w4 d1! d2; #4: w1 d3"},
		},
		"a failed secret stays stopped after a push and another secret": {
			{"secret a all all; run", "fails; #1: v1 v2 v3 w1 w2 w3 w4 d1! d2 d3"},
			{"push all ok; run", "succeeds; #2: " + all},
			{"secret b all ok; run", "succeeds; #2: " + all},
			{"secret a all ok; run", "succeeds; #2: " + all},
		},
		"a push for staging needs no voter": {
			{"away v3; push env=prod ok; run", "waits; #1: v1 v2 v3 w1 d3; #2: w2 w3 w4 d1 d2"},
			{"push env=staging ok; run", "succeeds; #1: v1 v2 v3; #2: w2 w3 w4 d1 d2; #3: w1 d3"},
		},
		"a push for staging is accepted while all machines are deferred": {
			{"notready all; push all ok; run; push env=staging ok; run", "later; #1: " + all},
			{"back all; run", "succeeds; #2: " + production + "; #3: w1 d3"},
		},
		"a relabelled machine gets the older push of its new labels": {
			{"push env=prod ok; push env=staging ok; run", "succeeds; #2: " + production + "; #3: w1 d3"},
			{"label w1 env=prod; run", "succeeds; #2: v1 v2 v3 w1 w2 w3 w4 d1 d2; #3: d3"},
		},
		"a chosen voter does not wait for the learners of another change": {
			{"label all x=fine; push all ok canary=v2; run", "succeeds; #2: " + all},
		},
		"a chosen canary does not wait for one that is ready to reboot": {
			{"inuse all; secret a all ok; push d1 ok reboot; run", "later; #1: " + all},
			{"push all ok canary=w2; back all; run", "succeeds; #3: " + all},
		},
		"two canaries that are ready to reboot do not wait for each other": {
			{"inuse all; push all ok reboot; run; hold d1; run", "later; #1: " + all},
			{"release d1; back all; run", "succeeds; #2: " + all},
		},
		"a retry does not wait for a canary whose reboot is stopped": {
			{"inuse all; push all ok reboot; run; push all ok; run; hold d1", "later; #1: " + all},
			{"secret b all all; run", "fails; #1: v1 v2 v3 w1 w2 w3 w4 d1 d2! d3"},
			{"release d1; secret b all ok; run", "later; #1: d1; #3: v1 v2 v3 w1 w2 w3 w4 d2 d3"},
		},
		"a voter that is ready to reboot does not wait for the learners behind it": {
			{"away all; back role=ctl; inuse all; push all ok reboot; run", "later; #1: " + all},
			{"back all; run", "succeeds; #2: " + all},
		},
		"a canary that somebody must reboot keeps its secret": {
			{"noreboot all; push all ok reboot; secret a all ok; run; back all; run", "succeeds; #2: " + all},
		},
		"a label that returns to its last value applies again": {
			{"label w1 x=fine; run; label w1 x=other; label w1 x=fine; run", "succeeds; #1: " + all},
		},
		"a failed machine is the first choice as a canary, and an occupied one the last": {
			{"sick w3; push w3 ok; run; back w3; push all ok; tick; pause; run",
				"fails; #1: v1 v2 v3 w1 w2 w4 d1 d2 d3; #3: w3"},
			{"unpause; run; inuse all; back w4; push all ok; tick; pause; run",
				"fails; #3: v1 v2 v3 w1 w2 w3 d1 d2 d3; #4: w4"},
		},
		"a new machine gets the newest push that works, and a relabelled one keeps its push if it can": {
			{"push env=prod all; run; join n1 env=prod role=web; run", "fails; #1: v1 v2 v3 w1 w2 w3 w4 d1! d2 d3 n1"},
			{"push env=staging ok; run; push env=staging all; run; label w2 env=staging; run",
				"succeeds; #1: v1 v2 v3 w2 w3 w4 d1! d2 n1; #3: w1 d3!"},
			{"join n2 env=staging role=web; run", "succeeds; #1: v1 v2 v3 w2 w3 w4 d1! d2 n1; #3: w1 d3! n2"},
		},
		"a stopped label keeps other changes from its machines, and a stopped apply does not": {
			{"label role=web x=bad; run; sick d1; apply role=db; run; back d1; remove failed; push all ok; run",
				"fails; #1: w2 w3 w4; #2: v1 v2 v3 d2 d3"},
		},
		"a late canary stops only its group": {
			{"away role=db; push all role=db; tick; tick; tick; tick; back all; run",
				"fails; #1: d1! d2 d3!; #2: v1 v2 v3 w1 w2 w3 w4"},
		},
		"a voter's failure stops the other voters": {
			{"sick v3; push all ok; run", "fails; #1: v1 v3!; #2: v2 w1 w2 w3 w4 d1 d2 d3"},
		},
		"a machine with a full disk stops nothing, and is replaced as the canary": {
			{"fulldisk d1; push all ok; run", "fails; #1: d1; #2: v1 v2 v3 w1 w2 w3 w4 d2 d3"},
		},
		"a hold replaces a canary that hangs, and otherwise it counts as failed": {
			{"hang d1; push all ok; run", "waits; #1: " + all},
			{"hold d1; run", "succeeds; #1: d1; #2: v1 v2 v3 w1 w2 w3 w4 d2 d3"},
			{"back d1; release d1; run; freeze d1; push all ok; wait", "fails; #2: " + all},
			{"back d1; run", "succeeds; #3: " + all},
		},
		"a local hold does not replace a chosen canary": {
			{"localhold w2; push all ok canary=w2; run", "later; #1: " + all},
			{"hold w2; run", "succeeds; #1: w2; #2: v1 v2 v3 w1 w3 w4 d1 d2 d3"},
		},
		"a secret that fails under a limited key stays stopped for its machines alone": {
			{"push env=staging ok limited; run; sick env=staging; secret a all ok; run",
				"fails; #1: " + production + "; #2: w1 d3!"},
			// d3 also fails with #3 alone, which stops that push.
			{"repush all 1; run", "fails; #1: " + production + "; #2: d3!; #3: w1"},
			{"hold d3; resume #3; run", "succeeds; #2: d3!; #3: v1 v2 v3 w1 w2 w3 w4 d1 d2"},
		},
		"a canary that waits to reboot leaves its push before another machine takes over": {
			{"push env=staging ok reboot; inuse all; run; label d3 env=prod; run", "later; #1: " + all},
		},
		"a canary that waits to reboot counts towards the half of its new group": {
			{"join n1 env=staging role=db; run; inuse all; push d3 ok reboot; run", "later; #1: " + all + " n1"},
			{"back all; label all role=web; push env=staging ok canary=w1; run",
				"succeeds; #1: " + production + "; #3: w1 d3 n1"},
		},
		"a chosen canary that cannot download is named": {
			{"sick d1; push all ok; run; fulldisk d1; push all ok canary=d1; run",
				"waits; #1: v1 v2 v3 w1 w2 w3 w4 d1! d2 d3"},
		},
		"a machine does not wait for its own failure with a label that has come back": {
			{"sick d1; label role=db x=fine; run; label role=db x=other; run",
				"fails; #1: v1 v2 v3 w1 w2 w3 w4 d1! d2 d3"},
			{"back d1; label role=db x=fine; run", "succeeds; #1: " + all},
		},
		"no voter becomes the first canary in place of learners with slow downloads": {
			{"thinlink role=web; thinlink role=db; sick all; push all ok; run",
				"fails; #1: v1 v2 v3 w1 w2 w3 w4 d1! d2 d3"},
		},
		"a large push keeps its canary, although other machines are ready first": {
			{"repush all 1; run; sick all; push role=db ok large; run", "fails; #2: v1 v2 v3 w1 w2 w3 w4 d1! d2 d3"},
		},
		"under a new leader, a large push still has one canary, which is a learner": {
			{"repush all 1; run; sick all; push all ok large; ticks 6; elect; run",
				"fails; #2: v1 v2 v3 w1 w2 w3 w4 d1 d2! d3"},
		},
		"a voter whose group has the files does not wait for ever for the learners' downloads": {
			{"hold v1; push env=prod ok large; run; trickle env=staging; repush all 1; release v1; run",
				"waits; #1: w1 d3; #3: " + production},
		},
		"a download that never ends delays a large push only for a while": {
			{"trickle d1; push all ok large; ticks 15", "waits; #1: " + all},
			{"run", "waits; #1: d1; #2: v1 v2 v3 w1 w2 w3 w4 d2 d3"},
		},
		"a new leader does not wait for ever for the last learner's download": {
			{"trickle w4; hold role=ctl; push all ok large; run; elect; release role=ctl; run",
				"waits; #1: w4; #2: v1 v2 v3 w1 w2 w3 d1 d2 d3"},
		},
		"a slow download delays a small push by seconds": {
			{"trickle d1; push all ok; ticks 4", "waits; #1: v1 v2 v3 w1 w2 w3 w4 d1 d3; #2: d2"},
		},
		"a hotfix does not wait for the downloads of a large push": {
			{"push all ok large; ticks 4; push all ok; ticks 2", "waits; #1: v1 v2 v3 w1 w2 w3 w4 d2 d3; #3: d1"},
			{"run; push env=prod ok large; ticks 2; push env=staging ok; ticks 3",
				"succeeds; #3: " + production + "; #5: w1 d3"},
		},
		"a voter that fails as a canary stops only the changes that it tried first": {
			{"notready role=ctl; back v3; push all ok; run", "later; #1: v1 v2; #2: v3 w1 w2 w3 w4 d1 d2 d3"},
			{"back v2; sick v2; secret a v2 ok; run", "fails; #1: v1 v2!; #2: v3 w1 w2 w3 w4 d1 d2 d3"},
			{"back v1; run", "fails; #1: v2!; #2: v1 v3 w1 w2 w3 w4 d1 d2 d3"},
		},
		"machines that have lost their bundles do not wait for the first of them": {
			{"pause; reset role=web; run; unpause; tick; away busy; run",
				"fails; #1: v1 v2 v3 w2 w3 w4 d1 d2 d3; none: w1"},
		},
		"a secret that has failed with a bad push goes on with the files that it works with": {
			{"hold w1; hold w2; secret a all ok; run; release w1; push all all canary=w1; tick; away w1; run",
				"fails; #1: " + all},
			{"release w2; repush all 2; run; secret b w2 ok; run", "succeeds; #1: w1; #3: v1 v2 v3 w2 w3 w4 d1 d2 d3"},
		},
		"a held machine that refuses the leader after a recovery delays no command": {
			{"deaf d3; recover; hold d3; unpause; run", "succeeds; #1: " + all},
		},
		"a missing voter takes no learner's turn": {
			{"apply v2; tick; away v2; run", "fails; #1: " + all},
			{"apply w1; run", "succeeds; #1: " + all},
		},
		"a group that is stopped and one that waits to reboot end the wait": {
			{"inuse role=web; push all role=db reboot; run", "fails; #1: v1 v2 v3 w1 w2 w3 w4 d1! d2 d3"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := start.clone()
			w.log = t.Logf
			for _, step := range steps {
				guarded(t, func() { w.play(step.commands) })
				want(t, w, step.want)
			}
		})
	}
}

func TestFixIsTriedWithTheSecretThatItsMachineHasFailedWith(t *testing.T) {
	w := newWorld(tenMachines)
	w.wavesOf(t, "label w1 x=bad; secret b w1 ok; run; secret a w1 ok; tick; label w1 x=fine; run")
	want(t, idsOf(w.behind()), []string{})
}

// The executor may hash all large files when an attempt starts. The time of a canary does not include that.
func TestLargeFilesGiveAnAttemptMoreTime(t *testing.T) {
	const usualLimit = 32 * time.Minute
	for options, overdue := range map[string]int{"": 1, " large": 0} {
		w := newWorld(tenMachines)
		w.wavesOf(t, "hang d1; push all ok canary=d1"+options+"; run")
		running := map[string]time.Duration{"d1": usualLimit + time.Second}
		want(t, len(planner.Overdue(w.state.View(), running)), overdue)

		running["d1"] = 2 * usualLimit
		want(t, len(planner.Overdue(w.state.View(), running)), 1)
	}
}
