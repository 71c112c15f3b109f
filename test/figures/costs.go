//go:build linux

package main

import (
	"fmt"
	"os"
	"time"

	"pace-node/test/lab"
)

// The measurements in this file show what large files cost the machines.

// costFleet is a voter and a few learners on one disk, and a folder to push to them.
type costFleet struct {
	*run
	leader      *lab.Node
	key, folder string
	crowdPID    int
}

func (r *run) startCostFleet(learners int) costFleet {
	host := lab.NewHost(r)
	f := costFleet{run: r, leader: r.node(host, "alder").Start(), folder: lab.TempDir(r)}
	f.key, f.crowdPID = r.addTrustingCrowd(f.leader, host, host.Dir, learners)
	return f
}

// push pushes the folder with a new apply script. It returns the CPU time of the voter and of the learners.
func (f costFleet) push(script string) (voter, learners time.Duration) {
	lab.Script(f, f.folder+"/apply", script)
	voter, learners = lab.UsageOf(f, f.leader.PID()).CPU, lab.UsageOf(f, f.crowdPID).CPU
	f.leader.Run("push", f.folder, "--key="+f.key, "--soak=0")
	return lab.UsageOf(f, f.leader.PID()).CPU - voter, lab.UsageOf(f, f.crowdPID).CPU - learners
}

// largeCosts pushes two versions of a file, and then pushes a sparse image.
var largeCosts = measurement{
	rows: []row{
		{"cost-learner-cpu", millisecondsAMebibyte, 0}, {"cost-sparse-writes", megabytes, 10},
	},
	rounds: 1,
	measure: func(r *run) {
		learners, mebibytes := r.size(10, 2), r.size(20, 1)
		f := r.startCostFleet(learners)
		for range 2 {
			r.writeRandom(f.folder+"/data", mebibytes<<20)
			_, cpu := f.push(checkSize("data", mebibytes<<20))
			r.add("cost-learner-cpu", float64(cpu)/float64(learners*mebibytes))
		}

		size := r.size(400e6, 2e6)
		r.writeRandom(f.folder+"/data", 1e6)
		lab.Check(r, os.Truncate(f.folder+"/data", int64(size)))
		lab.Script(r, f.folder+"/apply", checkSize("data", size))
		written := r.written(f.crowdPID)
		f.leader.Run("push", f.folder, "--key="+f.key, "--soak=0", "--only=m0")
		r.add("cost-sparse-writes", r.written(f.crowdPID)-written)
	},
}

// rollbackTraffic pushes two versions of a file, and then rolls back to the first.
var rollbackTraffic = measurement{
	rows:   []row{{"cost-rollback-traffic", copies, 0.1}},
	rounds: 1,
	measure: func(r *run) {
		host, dir := lab.NewHost(r), lab.TempDir(r)
		host.Mount("tmpfs", dir, "mode=0700") // Half of the learner's disk must be free.
		f := costFleet{run: r, leader: r.node(host, "alder").Start(), folder: lab.TempDir(r)}
		f.key, f.crowdPID = r.addTrustingCrowd(f.leader, host, dir, 1)

		size := r.size(10e6, 1e6)
		for range 2 {
			r.writeRandom(f.folder+"/data", size)
			f.push(checkSize("data", size))
		}
		before := r.loopbackBytes(f.leader)
		f.leader.Run("rollback", "1", "--key="+f.key, "--soak=0", "--yes")
		r.add("cost-rollback-traffic", (r.loopbackBytes(f.leader)-before)/float64(size))
	},
}

// lineBesideSmallFiles changes one line beside many small files: first without a large file, and then with one.
var lineBesideSmallFiles = measurement{
	rows:   []row{{"cost-line-cpu", seconds, 0}, {"cost-line-large-cpu", seconds, 0}, {"cost-line-ratio", times, 1.2}},
	rounds: 1,
	measure: func(r *run) {
		f := r.startCostFleet(1)
		r.writeSettings(f.folder, r.size(4000, 3), "plain")
		changeLine := func(name string) {
			f.push("true")
			for line := range r.size(2, 1) {
				voter, learner := f.push(fmt.Sprint("true # ", line))
				r.add(name, float64(voter+learner))
			}
		}

		changeLine("cost-line-cpu")
		r.writeRandom(f.folder+"/data", 65<<10)
		changeLine("cost-line-large-cpu")
		r.add("cost-line-ratio", r.last("cost-line-large-cpu")/r.last("cost-line-cpu"))
	},
}
