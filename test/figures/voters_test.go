//go:build e2e

package main

import (
	"slices"
	"testing"

	"pace-node/test/lab"
)

// The log has as many lines as the fleet has machines, so a plain total would show no fault.
func TestRepeatedScriptsDoNotHideMissedMachines(t *testing.T) {
	r := &run{checkout: &checkout{}, values: map[string][]float64{}}
	f := &failoverFleet{
		r:      r,
		names:  []string{"alder", "m1", "m2", "m3", "m10", "m11"},
		runLog: lab.WriteFile(t, t.TempDir()+"/runs", "m10\nm2\nm10\nm11\nm2\nm10\n"),
	}

	f.recordRuns("end", f.runs())

	for name, want := range map[string]float64{"end-missed": 3, "end-twice": 2} {
		if got := r.values[name]; !slices.Equal(got, []float64{want}) {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
}
