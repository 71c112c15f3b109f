//go:build e2e

// Package endurance keeps a fleet of real nodes busy, and looks for leaks. To run it, use "make endurance".
package endurance

import (
	"flag"
	"slices"
	"testing"
	"time"

	"pace-node/test/lab"
)

var duration = flag.Duration("duration", 10*time.Minute, "how long the fleet works, at least")

const (
	// windows is how many parts the run has. The first only warms up, because nodes open some things at the first use.
	windows = 5

	// After each round of work, the fleet rests for these samples.
	samples     = 20
	samplePause = 500 * time.Millisecond
)

// gauges are the metrics that must not keep growing.
var gauges = []string{"go_goroutines", "process_open_fds"}

// series names one gauge of one node.
type series struct{ node, gauge string }

// floors has each series' lowest level in one window. Work in progress raises some samples, but a leak raises all.
type floors map[series]int

func TestABusyFleetLeaksNothing(t *testing.T) {
	lab.Timeout = 5 * time.Minute // Even on an idle computer, the next renewal can be more than a minute away.
	f := newFleet(t)
	began := time.Now()

	var history []floors
	for window := 1; window <= windows; window++ {
		history = append(history, f.workUntil(began.Add(*duration/windows*time.Duration(window))))
		t.Logf("after %s: %d rounds, %d renewals, and %s leads",
			time.Since(began).Round(time.Second), f.rounds, f.renewals, f.leader().Name)
	}

	for _, n := range f.nodes {
		for _, gauge := range gauges {
			var values []int
			for _, lowest := range history {
				values = append(values, lowest[series{n.Name, gauge}])
			}

			t.Logf("lowest %s of %s in each window: %v", gauge, n.Name, values)
			if keepsGrowing(values[1:]) {
				t.Errorf("%s of %s keeps growing", gauge, n.Name)
			}
		}
	}
}

// keepsGrowing reports whether each value is above the one before.
// A single rise is no leak. For example, a voter needs more of everything once it becomes the leader.
func keepsGrowing(values []int) bool {
	for i := 1; i < len(values); i++ {
		if values[i] <= values[i-1] {
			return false
		}
	}
	return true
}

// workUntil runs one window. However slow the computer is, a window has a round, and then a renewal on each machine.
// So every kind of work happens between the first samples of two windows.
func (f *fleet) workUntil(end time.Time) floors {
	lowest := floors{}
	f.round()
	f.rest(lowest)
	certificates := f.certificateEnds()

	for time.Now().Before(end) {
		f.round()
		f.rest(lowest)
	}
	f.awaitCertificatesAfter(certificates)
	return lowest
}

// rest samples the gauges for a while, and lowers the floors.
func (f *fleet) rest(lowest floors) {
	sampled := map[series][]int{}
	for range samples {
		time.Sleep(samplePause)
		for _, n := range f.nodes {
			for _, gauge := range gauges {
				key := series{n.Name, gauge}
				sampled[key] = append(sampled[key], int(n.Metric(gauge)))
			}
		}
	}
	f.countRenewals()

	// Ignore the lowest quarter. A scrape counts its own goroutines, and now and then it has fewer than usual.
	for key, values := range sampled {
		slices.Sort(values)
		level := values[samples/4]
		if floor, ok := lowest[key]; !ok || level < floor {
			lowest[key] = level
		}
	}
}
