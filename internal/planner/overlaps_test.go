package planner_test

import (
	"strings"
	"testing"
)

// This file is about changes that come while machines still apply earlier ones.

// Each case starts with tenMachines, and names the machines whose attempts are open at the end.
func TestBusyMachineKeepsItsPlace(t *testing.T) {
	const (
		badPush   = "hang all; push all all; run;"
		wideBatch = "push all ok batch=5; run; hang all;"
	)
	start := newWorld(tenMachines)

	for name, test := range map[string]step{
		"three pushes":           {"hang all;" + strings.Repeat("push role=web all; run;", 3), "w1"},
		"the same files":         {badPush + "repush all 1; run", "d1"},
		"other groups":           {strings.Repeat(badPush, 3), "d1"},
		"only voters are left":   {"away role=web; away d2; away d3;" + badPush + badPush, "d1"},
		"a wider push":           {"hang all; push w2 all; run;" + badPush, "w2"},
		"a secret in between":    {badPush + "secret a all ok; run;" + badPush, "d1"},
		"two values of a secret": {wideBatch + "secret a all all; run; secret a all all; run", "d1"},
		"two values of a label":  {wideBatch + "label all x=bad1; run; label all x=bad2; run", "d1"},
		"two apply commands":     {wideBatch + "apply all; run; apply all; run", "d1"},
		"a canary that is gone":  {badPush + "away d1; run;" + badPush, "d1"},
		"an overdue canary":      {badPush + "freeze d1; wait; push all all; run", "d1"},
		"half of a group":        {"away w1; hang w3; push role=web ok; run; hang all; push role=web ok; run", "w3"},
		"a repeated rollback":    {wideBatch + "repush all 2 restores=1; run; repush all 1 restores=1; run", "d1"},

		"nobody waits for a held canary":     {badPush + "push all ok; run; hold d1; run", "d1 d2"},
		"nor for a held one that is gone":    {badPush + "away d1; run; hold d1; push all ok; run", "d1 d2"},
		"nor if the push is for others":      {"hang all; push w2 ok; run; push w3 ok; run", "w2 w3"},
		"nor for another kind of change":     {"hang all; apply w2; run; push all ok; run", "w2 d1"},
		"nor for a limited key's canary":     {"hang all; push env=staging ok limited; run; push all ok; run", "d1 d3"},
		"nor with the earlier push":          {"hang w1; push all ok; run; hang all; repush all 2; run", "w1 d1"},
		"nor with that push, beside a voter": {"hang v2; push all ok; run; hang all; repush all 2; run", "v2 d1"},
		"nor with a rollback":                {wideBatch + "push w2 ok; run; repush all 3 restores=1; run", "w2 d1"},
		"the batch stays with its push":      {"hang w3; push all ok; run; hang all; push all ok; run", "w3 d1"},
		"staging goes on": {
			"order env=staging; hang d1; push all ok; run; push all ok; run; hang all; push all ok; run", "d1 d3",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := start.clone()
			guarded(t, func() { w.play(test.commands) })
			want(t, strings.Join(idsOf(w.choose("busy")), " "), test.want)
		})
	}
}
