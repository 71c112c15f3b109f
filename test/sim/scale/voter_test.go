//go:build unix

// Package scale tests and measures one voter with thousands of learners, over loopback and in real time.
package scale

import (
	"crypto/rand"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/node"
	"pace-node/internal/transport"
	"pace-node/internal/util/version"
	"pace-node/test/sim"
)

// voter is a node with many learners. They run in a child process, so that this process measures only the voter.
type voter struct {
	sim.Node
	tb        testing.TB
	learners  int
	revisions io.Reader // a line for each revision that all learners have
}

// startVoter starts a node with a --provision-mode, and admits the learners.
// It skips fsync, which would measure the disk.
func startVoter(tb testing.TB, learners int, mode string) *voter {
	flags := []string{"--state-dir=" + tb.TempDir() + "/state", "--name=voter", "--provision-mode=" + mode,
		"--discovery=", "--discovery-loopback", "--admin-listen="}
	settings, _, err := config.Parse(flags, func(string) (string, bool) { return "", false }, nil, nil)
	check(tb, err)
	settings.Listen, settings.ListenRaft = "127.0.0.1:0", "127.0.0.1:0"
	n, err := node.Start(node.Config{
		Settings: settings,
		Network:  transport.SystemNetwork{Loopback: true},
		Entropy:  func(b []byte) { rand.Read(b) },
		Random:   mathrand.Float64,
		NoSync:   true,
	})
	check(tb, err)
	tb.Cleanup(n.Stop)

	for i := range learners {
		name := fmt.Sprint("pc-", i)
		member := fleet.NewMember{
			ID: learnerID(i), Key: learnerKey(i).Public(), Name: name, Platform: version.Platform(),
			Version: version.Version, Endpoints: wire.Endpoints{Fleet: "10.1.0.1:6674"}, Format: fleet.Format,
		}
		approve := fleet.Approve{Member: member}
		command := fleet.NewCommand(approve, n.API().Manager.Status().Key.String(), time.Now().Unix())
		_, err := n.API().Manager.Propose(tb.Context(), command)
		check(tb, err)
	}
	return &voter{Node: sim.Node{Node: n}, tb: tb, learners: learners}
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func (v *voter) status() api.NodeStatus {
	status, err := api.GetNode.Call(v.tb.Context(), v.API().AsAdmin, api.None{})
	check(v.tb, err)
	return status
}

// connect starts the learners, and waits until all follow. Closing the result ends them.
func (v *voter) connect() io.Closer {
	// Up to 1,000 learners fetch the whole state, as after a join. For more, that would be gigabytes.
	current, start := v.View().Revision(), uint64(0)
	if v.learners > 1000 {
		start = current
	}
	child := exec.Command(os.Args[0])
	child.Env = []string{fmt.Sprintf("%s=%d %s %d", childVariable, v.learners, v.status().Endpoints.Advertised, start)}
	child.Stderr = os.Stderr
	stdin, err := child.StdinPipe()
	check(v.tb, err)
	v.revisions, err = child.StdoutPipe()
	check(v.tb, err)
	check(v.tb, child.Start())
	v.tb.Cleanup(func() {
		stdin.Close()
		check(v.tb, child.Wait())
	})

	v.awaitRevision(current)
	return stdin
}

func (v *voter) awaitRevision(want uint64) {
	for got := uint64(0); got < want; {
		_, err := fmt.Fscanln(v.revisions, &got)
		check(v.tb, err)
	}
}

// commit makes a change that all learners need, and returns the time until the last one has it.
func (v *voter) commit() time.Duration {
	began := time.Now()
	announce := wire.Announce{Name: "x", Version: fmt.Sprint(v.View().Revision()), Format: fleet.Format}
	result, err := v.Propose(v.tb.Context(), fleet.Command{Payload: fleet.AnnounceOf(learnerID(0), announce)})
	check(v.tb, err)
	v.awaitRevision(result.Revision)
	return time.Since(began)
}

func TestEveryLearnerGetsEveryCommit(t *testing.T) {
	v := startVoter(t, 300, "never")
	learners := v.connect()
	for range 3 {
		v.commit()
	}

	learners.Close()
	for deadline := time.Now().Add(time.Minute); v.status().Peers.Sessions > 0; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the voter keeps sessions of learners that are gone")
		}
	}
}

// BenchmarkLearners measures what learners cost their voter. Each cost should grow linearly. test/figures runs it.
func BenchmarkLearners(b *testing.B) {
	for _, count := range []int{1000, 5000, 10000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			count, period := count, 20*time.Second
			if testing.Short() {
				count, period = count/50, time.Second
			}
			v := startVoter(b, count, "never")
			memoryBefore := liveMemory()
			v.connect()
			memory := liveMemory() - memoryBefore

			cpuBefore := cpuTime(b)
			time.Sleep(period)
			cpu := cpuTime(b) - cpuBefore

			var slowest time.Duration
			for b.Loop() {
				for range 5 {
					slowest = max(slowest, v.commit())
				}
			}
			b.ReportMetric(100*cpu.Seconds()/period.Seconds(), "core-%")
			b.ReportMetric(memory/float64(count), "heap-B/learner")
			b.ReportMetric(float64(slowest), "ns/commit")
		})
	}
}

// liveMemory returns the bytes of heap and stacks. The second collection empties sync.Pools.
func liveMemory() float64 {
	runtime.GC()
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc + stats.StackInuse)
}

func cpuTime(tb testing.TB) time.Duration {
	var usage syscall.Rusage
	check(tb, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
