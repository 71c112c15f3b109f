//go:build linux

package main

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"pace-node/test/lab"
)

const (
	// memoryLimit is for all nodes together.
	memoryLimit = 18e9
	// growthLimit is how long one crowd may need to join. After a slower one, the processors can carry no more.
	growthLimit = 5 * time.Minute
)

// wholeFleet grows a fleet of whole nodes as far as this machine allows. The queue provisions each machine as it joins.
// It pushes to the first 500 machines and to all of them, and then restarts the voter.
var wholeFleet = measurement{
	rows: []row{
		{"whole-size", machines, 0}, {"whole-join-time", seconds, 0}, {"whole-memory", megabytes, 0},
		{"whole-push-500-time", seconds, 0}, {"whole-push-500-leader-cpu", milliseconds, 0},
		{"whole-push-time", seconds, 0}, {"whole-push-leader-cpu", milliseconds, 0},
		{"whole-push-cpu-growth", times, 1.5}, {"whole-leader-memory", megabytes, 0},
		{"whole-restart-ready", seconds, 0}, {"whole-restart-reconnected", seconds, 0},
	},
	rounds:    1,
	onRequest: true,
	measure: func(r *run) {
		f := r.newGrowingFleet()
		crowdSize, goal := r.size(500, 2), r.size(r.wholeNodes, 4)

		took := f.grow(crowdSize)
		joinTime := took
		f.push("whole-push-500")
		for f.size < goal && took < growthLimit && f.hasMemoryFor(f.size+crowdSize) {
			took = f.grow(crowdSize)
			joinTime += took
		}
		r.add("whole-size", float64(f.size))
		r.add("whole-join-time", float64(joinTime))

		f.push("whole-push")
		r.add("whole-push-cpu-growth", r.last("whole-push-leader-cpu")/r.last("whole-push-500-leader-cpu"))
		r.add("whole-leader-memory", float64(lab.UsageOf(r, f.leader.PID()).PeakMemory))
		r.add("whole-memory", f.memory())

		f.restartVoter()
	},
}

// growingFleet is one voter, and crowds of learners. Each crowd is one process.
type growingFleet struct {
	r       *run
	leader  *lab.Node
	program string // runs a crowd
	dir     string // has the learners' state; in memory, it would take a third of memoryLimit
	key     string // all machines trust it
	crowds  []int  // process ids
	size    int    // the number of learners

	voterFlags []string
}

func (r *run) newGrowingFleet() *growingFleet {
	host := lab.NewHost(r)
	f := &growingFleet{r: r, program: r.compileCrowd(), dir: lab.TempDir(r), key: host.Dir + "/key"}
	host.Run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", f.key)

	f.voterFlags = []string{r.helperFlag(host), "--provision-workers=32"}
	f.leader = r.node(host, "alder", f.voterFlags...).Start()
	f.leader.Run("trust", f.key+".pub")
	return f
}

// grow starts a crowd, and returns how long its machines needed to join and to get their values.
func (f *growingFleet) grow(count int) time.Duration {
	began := time.Now()
	f.leader.Retry("--enroll-auto-approve=1h")
	f.startCrowd(count)

	f.r.awaitMetric(f.leader, learnerCount, f.size, time.Second)
	f.r.awaitMetric(f.leader, "pace_provision_provisioned_total", f.size+1, time.Second) // with the voter
	took := time.Since(began)
	f.r.Logf("%d machines use %.1f GB; the last %d took %s", f.size, f.memory()/1e9, count, took.Round(time.Second))
	return took
}

// startCrowd starts more learners, and returns at once.
func (f *growingFleet) startCrowd(count int) {
	cmd := lab.Command(f.program, "-dir", f.dir, "-seed", f.leader.Endpoint, "-trust", f.leader.Dir+"/trusted-keys",
		"-first", strconv.Itoa(f.size), "-count", strconv.Itoa(count))
	cmd.Env = append(cmd.Env, "GOGC=40") // as in the service
	cmd.Stderr = os.Stderr
	f.leader.Host.Background(cmd)
	f.crowds = append(f.crowds, cmd.Process.Pid)
	f.size += count
}

// memory returns the bytes that all nodes use.
func (f *growingFleet) memory() (bytes float64) {
	for _, pid := range append([]int{f.leader.PID()}, f.crowds...) {
		bytes += float64(lab.UsageOf(f.r, pid).PrivateMemory)
	}
	return bytes
}

// hasMemoryFor expects memory to grow with the square of the size, because each node holds every member's record.
func (f *growingFleet) hasMemoryFor(size int) bool {
	growth := float64(size) / float64(f.size)
	return f.memory()*growth*growth <= memoryLimit
}

// push records the time of a small push, and the leader's CPU time for each machine.
func (f *growingFleet) push(name string) {
	if len(f.crowds) > 1 { // The newer machines may still be applying the earlier push.
		f.awaitAllUpToDate()
	}
	site := lab.TempDir(f.r)
	lab.BundleFile(f.r, site+"/data", rand.Text())
	lab.Script(f.r, site+"/apply", "test -s data")

	before := lab.UsageOf(f.r, f.leader.PID()).CPU
	f.r.time(name+"-time", func() { f.leader.Run("push", site, "--key="+f.key, "--soak=0") })
	f.r.add(name+"-leader-cpu", float64(lab.UsageOf(f.r, f.leader.PID()).CPU-before)/float64(f.size))
	f.awaitAllUpToDate() // push does not wait for a machine that looks offline.
}

func (f *growingFleet) awaitAllUpToDate() {
	f.r.awaitMetric(f.leader, `pace_rollout_machines{state="up to date"}`, f.size+1, time.Second)
}

// restartVoter kills the voter once it has a snapshot, and waits until all machines are back.
func (f *growingFleet) restartVoter() {
	// raft takes a snapshot every few minutes, but only of a log with thousands of entries.
	f.r.poll("the voter has a snapshot", time.Second, func() bool {
		snapshots, _ := filepath.Glob(f.leader.Dir + "/*/snapshots/*[0-9]/state.bin")
		return len(snapshots) > 0 || f.r.quick
	})

	f.leader.Kill()
	f.r.time("whole-restart-reconnected", func() {
		f.r.time("whole-restart-ready", func() {
			f.leader.Launch()
			f.r.awaitHTTP(f.leader, "/readyz")
		})
		f.r.awaitMetric(f.leader, `pace_sessions{kind="inbound"}`, f.size, time.Second)
	})
	f.awaitAllUpToDate()
}
