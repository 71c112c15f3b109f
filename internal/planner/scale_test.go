package planner_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// These tests need more machines, or more time, than the simulator has.

// add lets machines join. Their ids are a prefix and a number.
func (w *world) add(count int, prefix, labels string) *world {
	for n := range count {
		w.play(fmt.Sprintf("join %s%03d %s", prefix, n, labels))
	}
	return w
}

// fleetOf returns a voter and learners in one group, which have applied a push.
func fleetOf(learners int, pushOptions string) *world {
	w := newWorld("join v1 role=web").add(learners, "m", "role=web")
	w.play("push all ok " + pushOptions + "; run")
	return w
}

var fourHundred = sync.OnceValue(func() *world { return fleetOf(399, "") })

// wavesOf returns how many machines start in each wave after some commands.
func (w *world) wavesOf(t *testing.T, commands string) []int {
	t.Helper()
	w.waves = nil
	guarded(t, func() { w.play(commands) })
	return w.waves
}

func (w *world) failures() int { return len(w.choose("failed")) }

func TestWavesDoubleUpToATenth(t *testing.T) {
	doubling := slices.Concat([]int{1, 2, 4, 8, 16, 32}, slices.Repeat([]int{40}, 8), []int{16, 1})
	want(t, fourHundred().waves, doubling)
	want(t, fourHundred().clone().wavesOf(t, "secret a all ok; run"), doubling)
}

func TestATenthOfTheFleetAndHalfOfAGroup(t *testing.T) {
	w := newWorld("join v1 role=ctl").add(5, "d", "role=db").add(1, "m", "role=mail").add(44, "w", "role=web")
	w.play("push all ok")
	for _, wave := range []string{
		"map[db:1]", "map[mail:1 web:1]", "map[db:2 web:2]", "map[db:2 web:4]", "map[web:6]",
	} {
		w.play("tick")
		roles := map[string]int{}
		for _, h := range w.choose("busy") {
			roles[h.labels["role"]]++
		}
		want(t, roles, wave)
	}
}

func TestLatecomersWidenFromTheStart(t *testing.T) {
	w := fleetOf(79, "").add(20, "n", "role=web")
	want(t, w.wavesOf(t, "run"), []int{1, 2, 4, 8, 5})
}

func TestManyMachinesAndCommandsTakeFewWaves(t *testing.T) {
	const few = 20
	w := fleetOf(0, "").add(400, "m", "role=web")
	guarded(t, func() {
		require(len(w.wavesOf(t, "run")) <= few, "(f) 400 new machines are slow", w.waves)
		for _, label := range []string{"x=fine", "rack=%d", "rack=bad%d"} {
			for n, h := range w.hosts {
				w.play("label " + h.id + " " + strings.Replace(label, "%d", fmt.Sprint(n), 1))
			}
			require(len(w.wavesOf(t, "run")) <= few, "(f) 400 label commands are slow", label, w.waves)
		}
	})
	want(t, w.failures(), limit)
}

func TestBadSecretBreaksOneOfFourHundredMachines(t *testing.T) {
	for name, commands := range map[string]string{
		"during a push":          "push all ok; tick; tick; tick; tick; tick; tick; tick; secret a all all; run",
		"after a good one":       "secret a all ok; run; secret a site=oslo all; run",
		"before other changes":   "secret a all all; run; push all ok; secret b all ok; run",
		"when its canary leaves": "secret a all all; run; remove failed; push all ok; run",
	} {
		t.Run(name, func(t *testing.T) {
			w := fourHundred().clone().add(30, "o", "role=web site=oslo")
			w.wavesOf(t, "run;"+commands)
			for _, s := range w.failedRuns {
				want(t, s.id, w.failedRuns[0].id)
			}
			want(t, w.resumable(), []string{"secret:a"})
		})
	}
}

func TestChangeThatOnlyTheCanarySurvivesReachesFewMachines(t *testing.T) {
	for _, change := range []string{"push all ok", "secret a all ok", "label all x=fine", "apply all"} {
		w := fourHundred().clone()
		want(t, w.wavesOf(t, "sick all; back m000;"+change+"; run"), []int{1, 2, 2})
		want(t, len(w.resumable()), 1)
	}
}

// "pacectl apply --all" asks one machine after another, while the first may already fail.
func TestRequestsThatArriveOneByOneShareACanary(t *testing.T) {
	w := fleetOf(20, "")
	w.play("sick all")
	for _, h := range w.hosts[1:] {
		w.commit(fleet.Reapply{ID: h.id, Change: fleet.Change{Kind: fleet.OfApply, Number: 1}})
		w.tick(true)
	}
	want(t, w.failures(), 1)
}

func TestFailedApplyDoesNotStopTheNextCommand(t *testing.T) {
	w := fleetOf(2, "")
	want(t, w.wavesOf(t, "sick m000; apply m000; run; apply m001; run"), []int{1, 1})
}

func TestEachDistributionAndProcessorHasACanary(t *testing.T) {
	w := fleetOf(39, "")
	for id, system := range map[string][2]string{"m001": {"linux/arm64", ""}, "m002": {"linux/amd64", "fedora"}} {
		w.commit(fleet.Announce{ID: id, Platform: system[0], Distribution: system[1]})
	}
	want(t, w.wavesOf(t, "push all ok; run")[:3], []int{1, 2, 2})
}

func TestDeferredMachinesNeedNoCommit(t *testing.T) {
	w := fleetOf(39, "")
	w.play("notready all; push all ok; run")
	before := w.state.View().Revision()
	w.play("tick")
	want(t, w.state.View().Revision(), before)
	want(t, len(w.plan.Ask), 40)
	want(t, w.wavesOf(t, "back all; run")[:3], []int{1, 2, 4})
}

func TestFailuresAlsoStopDeferredReboots(t *testing.T) {
	w := fleetOf(39, "")
	w.play("inuse all; back m000; push all ok reboot; run; back all; sick all; run")
	if w.failures() < limit || w.failures() > 2*limit {
		t.Fatalf("%d machines have failed", w.failures())
	}
	w.play("back all; resume; run")
	want(t, len(w.behind()), 0)
}

// startsDuring plays some commands every two minutes. It returns the minutes at which machines have started.
func (w *world) startsDuring(t *testing.T, d time.Duration, commands string) (minutes []int) {
	for began, minute := w.now, 0; minute < int(d.Minutes()); minute += 2 {
		w.now = began + int64(minute)*60
		w.waves = nil
		w.play(commands)
		for range 4 { // All in the same second.
			w.now -= tickSeconds
			w.tick(true)
		}
		for _, size := range w.waves {
			minutes = append(minutes, slices.Repeat([]int{minute}, size)...)
		}
	}
	return minutes
}

func TestFailuresAndRepairsShareOneSchedule(t *testing.T) {
	schedule := []int{0, 2, 12, 72, 432, 1392}
	for name, c := range map[string]struct {
		learners       int
		options        string
		once, everyNow string
		want           []int
	}{
		"a failure":            {2, "", "sick m001; push all ok; tick", "", schedule},
		"a limit of 1":         {2, "", "sick m001; push all ok failures=1; tick", "", []int{0}},
		"a limit of 2":         {2, "", "sick m001; push all ok failures=2; tick", "", schedule},
		"a failed canary":      {2, "", "sick m000; push all ok", "", []int{0}},
		"a lost bundle":        {1, "", "", "lose m000", schedule},
		"drift without repair": {1, "", "", "drift m000", nil},
		"drift that returns":   {1, "repair", "", "drift m000", schedule},
		"a repair that fails":  {1, "repair", "sick m000", "drift m000", schedule},
		"edits without repair": {1, "", "", "edit m000", nil},
		"edits all day":        {1, "repair", "", "edit m000", schedule},
		"an edit and a hold":   {1, "repair", "hold m000", "edit m000", nil},
	} {
		t.Run(name, func(t *testing.T) {
			w := fleetOf(c.learners, c.options)
			w.play("hold v1;" + c.once)
			want(t, w.startsDuring(t, 30*time.Hour, c.everyNow), c.want)
		})
	}
}

func TestRepairsEndWhenTheyFailOnSeveralMachines(t *testing.T) {
	w := fleetOf(40, "repair")
	w.play("hold v1; sick all; drift all; wait")
	want(t, w.failures(), limit)
	want(t, w.resumable(), []string{})
}

func TestUnhealthyCanaryStopsItsPushAndIsNotRepaired(t *testing.T) {
	w := fleetOf(5, "repair")
	w.play("push all ok repair; tick; pause; tick; drift m000; tick; unpause")
	want(t, w.wavesOf(t, "wait"), []int{})
	want(t, w.resumable(), []string{"#2"})

	w.play("back m000; run")
	want(t, len(w.behind()), 0)
}

func TestEditsChangeNothingAboutARollout(t *testing.T) {
	waves := func(commands string) []int {
		w := fleetOf(20, "")
		w.play("push all ok; tick; tick;" + commands)
		defer func() { want(t, w, "succeeds; #2: "+strings.Join(idsOf(w.hosts), " ")) }()
		return w.wavesOf(t, "run")
	}
	want(t, waves("edit all"), waves(""))
}

// BenchmarkStep measures what the leader computes for one step and its status.
func BenchmarkStep(b *testing.B) {
	const machines = 10000
	start := newWorld("join v1 role=ctl")
	for _, role := range []string{"web", "db", "lab"} {
		start.add(machines/3, role, "env=prod role="+role)
	}
	start.play("push all ok; run")

	// prepare plays commands until no more than behind machines lack the push. It returns a function that times a plan.
	prepare := func(commands string, behind int) func() time.Duration {
		w := start.clone()
		w.play(commands)
		for len(w.behind()) > behind {
			w.tick(true)
		}

		observed := w.observe()
		return func() time.Duration {
			began := time.Now()
			planner.FoldStops(planner.New(w.state.View(), observed).Changes())
			return time.Since(began)
		}
	}

	idle := prepare("", machines)
	b.Run("idle", func(b *testing.B) {
		for b.Loop() {
			idle()
		}
	})

	for _, c := range []struct {
		name   string
		behind int
	}{{"start", machines}, {"mid-push", machines / 2}} {
		plain := prepare("push all ok", c.behind)
		staged := prepare("order role=lab role=db; push all ok", c.behind)

		// The two take turns, because a machine's speed can change by more than their difference.
		b.Run(c.name, func(b *testing.B) {
			var plainTime, stagedTime time.Duration
			for b.Loop() {
				plainTime += plain()
				stagedTime += staged()
			}
			b.ReportMetric(float64(plainTime)/float64(b.N), "ns/op")
			b.ReportMetric(float64(stagedTime)/float64(plainTime), "times-with-stages")
		})
	}
}
