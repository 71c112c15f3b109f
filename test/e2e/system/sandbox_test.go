//go:build e2e

package system

import (
	"testing"
	"time"

	"pace-node/test/lab"
)

// The service's unit has ProcSubset=pid, which hides all of /proc but the processes.
func TestProcessMetricsWithoutMostOfProc(t *testing.T) {
	t.Parallel()
	n := lab.NewLAN(t).Host().Node("alder")
	n.Host.Mount("proc", "/proc", "subset=pid,hidepid=invisible")
	before := time.Now()
	n.Start()

	started := time.UnixMilli(int64(n.Metric("process_start_time_seconds") * 1000))
	if started.Before(before.Add(-time.Second)) || started.After(time.Now()) {
		t.Errorf("the node has started at %v, but reports %v", before, started)
	}
	for _, name := range []string{"process_resident_memory_bytes", "process_open_fds", "process_max_fds"} {
		n.AwaitMetric(name, 1)
	}
}
