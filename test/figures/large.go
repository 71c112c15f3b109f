//go:build linux

package main

import (
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"pace-node/test/lab"
)

// The measurements in this file use one process for the leader, and one for all other machines.

// joinCrowd starts the crowd program on host with its state in dir, and waits until all its machines have joined.
func (r *run) joinCrowd(program string, leader *lab.Node, host *lab.Host, dir string, count int) (pid int) {
	leader.Run("--enroll-auto-approve=1h")
	cmd := lab.Command(program, "-dir", dir, "-seed", leader.Endpoint, "-count", strconv.Itoa(count))
	if host != leader.Host { // Only then, because the crowd of an earlier checkout may not know the flag.
		cmd.Args = append(cmd.Args, "-host", host.Addr)
	}
	cmd.Stderr = os.Stderr
	host.Background(cmd)

	r.awaitMetric(leader, learnerCount, count, 100*time.Millisecond)
	leader.AwaitFleet("hears from all machines", func(f lab.Fleet) bool {
		return !slices.ContainsFunc(f.Members, func(m lab.Member) bool { return !m.Arrived })
	})
	return cmd.Process.Pid
}

// awaitCalm waits a while for a busy process, so that earlier work does not count for the next row.
func (r *run) awaitCalm(pid int) {
	for range r.size(15, 0) {
		before := lab.UsageOf(r, pid).CPU
		time.Sleep(time.Second)
		if lab.UsageOf(r, pid).CPU-before < 700*time.Millisecond {
			return
		}
	}
}

// crowd lets machines join from one address, and then provisions them. The largest fleet is also watched when idle.
func crowd(size int) measurement {
	join, provision := fmt.Sprint("one-address-", size), fmt.Sprint("provision-", size)
	provisionRows := []row{
		{provision + "-time", seconds, 0},
		{provision + "-leader-cpu", milliseconds, 3},
		{provision + "-machine-cpu", milliseconds, 3},
	}
	var watchRows []row
	if size == 1000 {
		watchRows = idleRows("leader-of-1000", 1, 0)
	}

	rows := slices.Concat([]row{{join, seconds, 20}}, provisionRows, watchRows)
	return measurement{rows: rows, rounds: 1, measure: func(r *run) {
		count, program := r.size(size, 4), r.compileCrowd()
		host, dir := lab.NewHost(r), lab.TempDir(r)
		host.Mount("tmpfs", dir, "mode=0700") // Real machines do not share one disk.
		leader := r.node(host, "alder", r.helperFlag(host), "--provision-workers=32", "--provision-mode=never").Start()
		leader.Retry("rollout", "pause")

		var pid int
		r.time(join, func() { pid = r.joinCrowd(program, leader, host, dir, count) })
		if slices.ContainsFunc(provisionRows, r.wants) {
			r.awaitCalm(pid)
			r.provision(provision, leader, pid, count)
		}
		if slices.ContainsFunc(watchRows, r.wants) {
			r.watch(time.Minute, map[string]*lab.Node{"leader-of-1000": leader})
		}
	}}
}

// provision resumes the queue, and records the time and both sides' CPU time for each machine.
func (r *run) provision(name string, leader *lab.Node, crowdPID, count int) {
	leaderBefore, crowdBefore := lab.UsageOf(r, leader.PID()).CPU, lab.UsageOf(r, crowdPID).CPU
	r.time(name+"-time", func() {
		leader.Run("rollout", "resume")
		r.awaitMetric(leader, "pace_provision_provisioned_total", count, time.Duration(count)*time.Millisecond/4)
	})
	r.add(name+"-leader-cpu", float64(lab.UsageOf(r, leader.PID()).CPU-leaderBefore)/float64(count))
	r.add(name+"-machine-cpu", float64(lab.UsageOf(r, crowdPID).CPU-crowdBefore)/float64(count))
}

// rollout pushes a bundle of 1 MiB to 200 machines, which all run a real script on one disk.
var rollout = measurement{
	rows: []row{
		{"rollout-time", seconds, 0}, {"rollout-leader-memory", megabytes, 0}, {"rollout-disk-limit", seconds, 0},
	},
	rounds: 1,
	measure: func(r *run) {
		count := r.size(200, 3)
		leader, key := r.trustingFleet(count)

		site := lab.TempDir(r)
		data := make([]byte, 1<<20)
		rand.Read(data)
		lab.BundleFile(r, site+"/data", string(data))
		lab.Script(r, site+"/apply", "test -s data")

		r.time("rollout-time", func() {
			leader.Run("push", site, "--key="+key, "--soak=0")
			leader.AwaitFleet("has rolled out the bundle", lab.Fleet.AllHaveBundle)
		})
		r.add("rollout-leader-memory", float64(lab.UsageOf(r, leader.PID()).PeakMemory))
		r.timeDisk("rollout-disk-limit", data, count)
	},
}

// turn lets one checkout work at a time. Blocked senders get a channel in order, so two checkouts alternate.
var turn = make(chan struct{}, 1)

func inTurn(f func()) {
	turn <- struct{}{}
	defer func() { <-turn }()
	f()
}

// smallPush pushes a script and five configuration files to 50 machines, many times over.
// The times of one fleet drift by a fifth within a minute. So two checkouts take turns at each push.
var smallPush = measurement{
	rows:       []row{{"small-push-time", seconds, 0}},
	rounds:     1,
	sideBySide: true,
	measure: func(r *run) {
		var leader *lab.Node
		var key string
		inTurn(func() { leader, key = r.trustingFleet(r.size(50, 3)) })
		defer inTurn(func() {}) // The cleanup must not slow down the other checkout's last push.
		site := lab.TempDir(r)
		lab.Script(r, site+"/apply", "test -s 0.conf")

		for push := range r.size(15, 1) {
			for file := range 5 {
				line := fmt.Sprintf("setting-%d = %d\n", file, push)
				lab.BundleFile(r, fmt.Sprintf("%s/%d.conf", site, file), strings.Repeat(line, 100))
			}
			inTurn(func() {
				r.time("small-push-time", func() {
					leader.Run("push", site, "--key="+key, "--soak=0")
					leader.AwaitFleet("has rolled out the bundle", lab.Fleet.AllHaveBundle)
				})
			})
		}
	},
}

// pushOfManyFiles pushes a script and 5,000 files of 1.4 kB to five machines. Two checkouts take turns.
var pushOfManyFiles = measurement{
	rows:       []row{{"push-5000-first", seconds, 0}, {"push-5000-one", seconds, 0}, {"push-5000-all", seconds, 0}},
	rounds:     2,
	sideBySide: true,
	measure: func(r *run) {
		var leader *lab.Node
		var key string
		inTurn(func() { leader, key = r.trustingFleet(r.size(5, 2)) })
		defer inTurn(func() {}) // The cleanup must not slow down the other checkout's last push.
		site, all := lab.TempDir(r), r.size(5000, 50)
		lab.Script(r, site+"/apply", "test -s 0/0.conf")

		version := 0
		push := func(name string, changed int) {
			version++
			inTurn(func() {
				for file := range changed {
					folder := fmt.Sprint(site, "/", file/100)
					lab.Check(r, os.MkdirAll(folder, 0o755))
					line := fmt.Sprintf("setting-%d = %d\n", file, version)
					lab.BundleFile(r, fmt.Sprint(folder, "/", file, ".conf"), strings.Repeat(line, 80))
				}
				unix.Sync()
				r.time(name, func() { leader.Run("push", site, "--key="+key, "--soak=0") })
			})
		}
		push("push-5000-first", all)
		push("push-5000-one", 1)
		push("push-5000-one", 1)
		push("push-5000-all", all)
	},
}

// stagger keeps the busy phases of two side-by-side benchmarks apart.
var stagger sync.Mutex

// learners runs BenchmarkLearners, whose learners only hold a session and read changes.
func learners(count int) measurement {
	name := fmt.Sprint("learners-", count)
	rows := []row{{name + "-cpu", percent, 0}, {name + "-memory", kilobytes, 0}, {name + "-commit", milliseconds, 0}}
	return measurement{rows: rows, rounds: 1, sideBySide: true, measure: func(r *run) {
		program := r.compileBenchmark()
		stagger.Lock()
		time.AfterFunc(3*time.Second, stagger.Unlock)

		metric := r.benchmark(program, fmt.Sprintf("^BenchmarkLearners$/^%d$", count))
		r.add(name+"-cpu", metric("core-%")/100)
		r.add(name+"-memory", metric("heap-B/learner"))
		r.add(name+"-commit", metric("ns/commit"))
	}}
}

// benchmark runs one benchmark of test/sim/scale. The result returns the value that it has reported in a unit.
func (r *run) benchmark(program, pattern string) func(unit string) float64 {
	out := lab.NewHost(r).Run(program, "-test.run=^$", "-test.bench="+pattern,
		"-test.benchtime=1x", fmt.Sprint("-test.short=", r.quick))
	fields := strings.Fields(out)
	return func(unit string) float64 {
		at := slices.Index(fields, unit)
		if at < 1 {
			r.Fatalf("the benchmark did not report %s:\n%s", unit, out)
		}
		value, err := strconv.ParseFloat(fields[at-1], 64)
		lab.Check(r, err)
		return value
	}
}

// commands runs BenchmarkCommands, and compares what status and show cost at 500 and at 10,000 members.
var commands = measurement{
	rows: []row{
		{"status-500-cpu", milliseconds, 0}, {"status-10000-cpu", milliseconds, 0},
		{"status-500-bytes", kilobytes, 0}, {"status-10000-bytes", kilobytes, 0}, {"status-bytes-growth", times, 2},
		{"show-500-cpu", microseconds, 0}, {"show-10000-cpu", microseconds, 0}, {"show-cpu-growth", times, 2},
		{"show-500-bytes", kilobytes, 0}, {"show-10000-bytes", kilobytes, 0},
	},
	rounds: 1,
	measure: func(r *run) {
		program := r.compileBenchmark()
		small := r.benchmark(program, "^BenchmarkCommands$/^500$")
		large := r.benchmark(program, "^BenchmarkCommands$/^10000$")
		for _, command := range []string{"status", "show"} {
			r.add(command+"-500-cpu", small(command+"-ns"))
			r.add(command+"-10000-cpu", large(command+"-ns"))
			r.add(command+"-500-bytes", small(command+"-B"))
			r.add(command+"-10000-bytes", large(command+"-B"))
		}
		r.add("status-bytes-growth", large("status-B")/small("status-B"))
		r.add("show-cpu-growth", large("show-ns")/small("show-ns"))
	},
}

// smallChange pushes 20 MB to 50 machines on one disk, and then again with one changed line.
var smallChange = measurement{
	rows: []row{
		{"change-first-time", seconds, 0}, {"change-first-traffic", megabytes, 0}, {"change-voter-sends", copies, 5},
		{"change-small-time", seconds, 0}, {"change-small-traffic", megabytes, 10},
		{"change-small-sends", megabytes, 5}, {"change-small-writes", megabytes, 5},
		{"change-small-voter-writes", megabytes, 5}, {"change-disk-limit", seconds, 0},
	},
	rounds: 1,
	measure: func(r *run) {
		const files = 20
		count := r.size(50, 3)
		host := lab.NewHost(r)
		leader := r.node(host, "alder").Start()
		key, crowdPID := r.addTrustingCrowd(leader, host, host.Dir, count-1)

		site := lab.TempDir(r)
		data := make([]byte, r.size(20e6, files))
		rand.Read(data)
		for i, content := range slices.Collect(slices.Chunk(data, len(data)/files)) {
			lab.BundleFile(r, fmt.Sprint(site, "/data", i), string(content))
		}

		_, port, _ := net.SplitHostPort(leader.Endpoint)
		sent := leader.Host.Count("output", "tcp sport "+port)

		pushAs := func(name string) {
			lab.Script(r, site+"/apply", checkSize("data0", len(data)/files)+" # "+name)
			before := r.loopbackBytes(leader)
			r.time(name+"-time", func() { leader.Run("push", site, "--key="+key, "--soak=0") })
			r.add(name+"-traffic", r.loopbackBytes(leader)-before)
		}
		pushAs("change-first")

		voterWrote, learnersWrote := r.written(leader.PID()), r.written(crowdPID)
		pushAs("change-small")
		r.add("change-small-sends", r.last("change-small-traffic")/float64(count))
		r.add("change-small-writes", (r.written(crowdPID)-learnersWrote)/float64(count-1))
		r.add("change-small-voter-writes", r.written(leader.PID())-voterWrote)

		r.add("change-voter-sends", float64(sent())/float64(len(data)))
		r.timeDisk("change-disk-limit", data, count)
	},
}

// loopbackBytes returns all traffic in a node's network so far, in both directions.
func (r *run) loopbackBytes(n *lab.Node) (bytes float64) {
	table, err := os.ReadFile(fmt.Sprint("/proc/", n.PID(), "/net/dev"))
	lab.Check(r, err)
	_, counters, _ := strings.Cut(string(table), "lo:")
	_, err = fmt.Sscan(counters, &bytes)
	lab.Check(r, err)
	return bytes
}

// trustingFleet starts a calm fleet on one disk, and returns its leader and the key that all machines trust.
func (r *run) trustingFleet(count int) (leader *lab.Node, key string) {
	host := lab.NewHost(r)
	return r.trustingFleetIn(host, host.Dir, count)
}

// trustingFleetIn is trustingFleet with the learners' state in dir.
func (r *run) trustingFleetIn(host *lab.Host, dir string, count int) (leader *lab.Node, key string) {
	leader = r.node(host, "alder").Start()
	key, _ = r.addTrustingCrowd(leader, host, dir, count-1)
	return leader, key
}

// addTrustingCrowd adds learners on host, and makes the whole fleet trust a new key.
// pid is the learners' process.
func (r *run) addTrustingCrowd(leader *lab.Node, host *lab.Host, dir string, learners int) (key string, pid int) {
	pid = r.joinCrowd(r.compileCrowd(), leader, host, dir, learners)

	key = host.Dir + "/key"
	host.Run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	leader.Run("trust", key+".pub")
	for i := range learners {
		host.Run("cp", leader.Dir+"/trusted-keys", fmt.Sprint(dir, "/m", i))
	}

	r.awaitCalm(pid)
	return key, pid
}

// timeDisk measures how long the disk needs for count durable copies of data.
func (r *run) timeDisk(name string, data []byte, count int) {
	write := r.syncedWriter(data)
	r.time(name, func() {
		for range count {
			lab.Check(r, write())
		}
	})
}
