package planner_test

import (
	"strings"
	"testing"
)

// gate says what each machine that lacks a change is doing, or why it waits.
func (w *world) gate() string {
	var words []string
	for _, h := range w.behind() {
		switch {
		case h.attempt != 0:
			words = append(words, h.id+" applies")
		case h.rebootDue:
			words = append(words, h.id+" must reboot")
		case w.plan.Wait(h.id) != "":
			words = append(words, h.id+" "+w.plan.Wait(h.id))
		}
	}
	return strings.Join(words, ", ")
}

// docs/design/planner.md explains the first two examples. The world needs a "v" in front of the voter oak.
func TestExamplesOfTheDesign(t *testing.T) {
	start := newWorld(`join voak role=ctl; join alder role=web; join birch role=web; join cedar role=web
		;join elm role=db; join fir role=db; push all ok batch=3; run`)
	allBehind := func(whom string, names ...string) string {
		return strings.Join(names, " behind "+whom+", ") + " behind " + whom
	}

	for name, steps := range map[string][]step{
		"a bad secret, and then a push": {
			{"secret token all all; tick", "voak behind alder, alder applies, " +
				allBehind("alder", "birch", "cedar", "elm", "fir")},
			{"tick", ""},
			{"push all ok batch=3; tick; tick", "voak behind alder, alder applies, " +
				allBehind("alder", "birch", "cedar", "elm", "fir")},
			{"tick", "voak after learners, birch behind elm, cedar behind elm, elm applies, fir behind elm"},
			{"tick", "voak after learners, birch applies, cedar group full, fir applies"},
			{"tick", "voak after learners, cedar applies"},
			{"tick", "voak applies"},
		},
		"a reboot, a second change, and a hold": {
			{"inuse all; back voak; push all ok reboot batch=3; run", "voak behind alder, alder must reboot, " +
				allBehind("alder", "birch", "cedar", "elm", "fir")},
			{"secret token all ok; tick", "voak behind alder, alder applies, " +
				allBehind("alder", "birch", "cedar", "elm", "fir")},
			{"run; hold alder; run", "voak behind birch, alder must reboot, birch must reboot, " +
				allBehind("birch", "cedar", "elm", "fir")},
			{"back birch; tick; tick",
				"voak after learners, alder must reboot, cedar behind elm, elm applies, fir behind elm"},
			{"tick", "voak after learners, alder must reboot, cedar applies, elm must reboot, fir behind elm"},
			{"tick", "voak applies, alder must reboot, cedar must reboot, elm must reboot, fir behind elm"},
		},
		"a chosen canary that is offline": {
			{"away fir; push all ok canary=fir batch=3; label role=web rack=bad; run",
				allBehind("fir", "voak", "alder", "birch", "cedar", "elm")},
			{"back fir; tick; tick",
				"voak after learners, alder applies, " + allBehind("alder", "birch", "cedar", "elm")},
			{"run", ""},
			{"label role=web rack=8; tick", "alder applies, birch behind alder, cedar behind alder"},
			{"tick", "voak after learners, birch unprepared, cedar group full, elm applies"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := start.clone()
			for _, step := range steps {
				guarded(t, func() { w.play(step.commands) })
				if got := w.gate(); got != step.want {
					t.Errorf("after %q:\n got %s\nwant %s", step.commands, got, step.want)
				}
			}
		})
	}
}
