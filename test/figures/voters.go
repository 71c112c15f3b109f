//go:build linux

package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"pace-node/test/lab"
)

const (
	// catchUpLimit is how long the machines that a push has missed may take to run it, before all voters are killed.
	catchUpLimit = 3 * time.Minute
	// outage is how long the fleet has no voter.
	outage = 5 * time.Second
	// lastWatch includes the leader's query of all machines, which comes once a minute and could repeat a script.
	lastWatch = 90 * time.Second
)

// largeFailover gives three voters many whole learners. It kills the leader in a push, and later all voters.
var largeFailover = measurement{
	rows: []row{
		{"voters-learners", machines, 0}, {"voters-join-time", seconds, 0}, {"voters-join-elections", terms, 0},
		{"voters-kill-after", machines, 0}, {"voters-kill-command", seconds, 0},
		{"voters-push-time", seconds, 0}, {"voters-push-failed", times, mustBeZero},
		{"voters-push-missed", machines, mustBeZero}, {"voters-push-twice", machines, mustBeZero},
		{"voters-push-elections", terms, 0},
		{"voters-leader-memory", megabytes, 0}, {"voters-leader-cpu", milliseconds, 0},
		{"voters-successor-memory", megabytes, 0}, {"voters-successor-cpu", milliseconds, 0},
		{"voters-restart-command", seconds, 0}, {"voters-restart-online", seconds, 0},
		{"voters-restart-elections", terms, 0},
		{"voters-end-missed", machines, mustBeZero}, {"voters-end-twice", machines, mustBeZero},
	},
	rounds:    1,
	onRequest: true,
	measure: func(r *run) {
		f := r.newFailoverFleet()
		f.countElections("voters-join-elections", f.addLearners)

		defer func() { f.recordRuns("voters-end", f.runs()) }() // also after a timeout
		f.countElections("voters-push-elections", f.killLeaderInPush)
		f.countElections("voters-restart-elections", f.restartVoters)
	},
}

// failoverFleet is a growingFleet with two more voters. Any voter may lead, because load alone can cause an election.
type failoverFleet struct {
	r        *run
	learners *growingFleet
	voters   []*lab.Node
	names    []string // of all machines that have joined
	runLog   string   // the pushed script appends its machine's name to this file
}

func (r *run) newFailoverFleet() *failoverFleet {
	learners := r.newGrowingFleet()
	founder := learners.leader
	host := founder.Host
	host.Mount("tmpfs", learners.dir, "mode=0700") // Real learners do not slow down the voters' disks.

	founder.Commit() // An established fleet wins against a new one.
	voters := []*lab.Node{founder}
	for _, name := range []string{"birch", "cedar"} {
		voter := r.node(host, name, learners.voterFlags...).Join(founder)
		voter.Run("trust", learners.key+".pub")
		voters = append(voters, voter)
	}
	founder.Promote(voters[1:]...)

	return &failoverFleet{r: r, learners: learners, voters: voters, runLog: lab.WriteFile(r, host.Dir+"/runs", "")}
}

func (f *failoverFleet) size() int { return len(f.voters) + f.learners.size }

func (f *failoverFleet) leader() *lab.Node {
	leader, _ := lab.Leader(f.voters...)
	return leader
}

// countElections records how far the term rises during a step.
func (f *failoverFleet) countElections(name string, step func()) {
	before := f.term()
	step()
	f.r.add(name, f.term()-before)
}

func (f *failoverFleet) term() (term float64) {
	lab.Until(f.r, "the leader reports its term", func() (bool, any) {
		var err error
		term, err = f.leader().TryMetric("pace_consensus_term")
		return err == nil, err
	})
	return term
}

// addLearners starts one crowd after another. One process for all learners could run out of open files.
func (f *failoverFleet) addLearners() {
	crowdSize, goal := f.r.size(500, 3), f.r.size(f.r.votersLearners, 6)
	f.r.time("voters-join-time", func() {
		for f.learners.size < goal {
			f.addCrowd(min(crowdSize, goal-f.learners.size))
			f.r.Logf("%d learners have joined", f.learners.size)
		}
	})
	f.r.add("voters-learners", float64(f.learners.size))

	for _, m := range f.leader().Fleet().Members {
		f.names = append(f.names, m.Name)
	}
	for _, pid := range f.learners.crowds {
		f.r.awaitCalm(pid)
	}
}

// addCrowd starts more learners, and waits until they have joined and have their values.
func (f *failoverFleet) addCrowd(count int) {
	var approvingTerm float64
	keepApproving := func() {
		if term := f.term(); term != approvingTerm { // An election ends auto-approve.
			f.leader().Retry("--enroll-auto-approve=1h")
			approvingTerm = term
		}
	}

	keepApproving()
	f.learners.startCrowd(count)
	f.r.poll("all machines have their values", time.Second, func() bool {
		keepApproving()
		return f.allMachines(func(m lab.Member) bool { return m.Provisioning == "provisioned" })
	})
}

// allMachines reports whether the leader lists all machines, and each meets a condition.
func (f *failoverFleet) allMachines(meets func(lab.Member) bool) bool {
	members := f.leader().Fleet().Members
	return len(members) == f.size() && !slices.ContainsFunc(members, func(m lab.Member) bool { return !meets(m) })
}

// killLeaderInPush kills the leader when a third of the machines have run a push, and waits for the others.
func (f *failoverFleet) killLeaderInPush() {
	ended := f.startPush()
	for len(ended) == 0 && f.runs().reached < f.size()/3 { // The push ends after lab.Timeout at the latest.
		time.Sleep(20 * time.Millisecond)
	}

	leader, others := lab.Leader(f.voters...)
	f.recordUsage("voters-leader", leader)
	f.r.time("voters-kill-command", func() {
		leader.Kill()
		f.r.add("voters-kill-after", float64(f.runs().reached))
		f.awaitCommand(others[0], 1)
	})
	leader.Start()
	f.r.Logf("the leader %s was killed, and has started again", leader.Name)

	f.recordPush(<-ended)
	if !happensWithin(catchUpLimit, time.Second, func() bool { return len(f.runs().missed) == 0 }) {
		f.r.Logf("%d machines still lack the push after %s", len(f.runs().missed), catchUpLimit)
	}
	f.recordUsage("voters-successor", f.leader())
}

// recordUsage records a voter's peak memory since its start, and its CPU time for each machine.
func (f *failoverFleet) recordUsage(name string, voter *lab.Node) {
	usage := lab.UsageOf(f.r, voter.PID())
	f.r.add(name+"-memory", float64(usage.PeakMemory))
	f.r.add(name+"-cpu", float64(usage.CPU)/float64(f.size()))
}

// pushResult describes the moment at which pacectl push has ended.
type pushResult struct {
	took time.Duration
	runs scriptRuns
	err  error
}

// startPush pushes through a voter that does not lead, so that the command can outlive the leader.
func (f *failoverFleet) startPush() <-chan pushResult {
	site := lab.TempDir(f.r)
	lab.Script(f.r, site+"/apply", fmt.Sprintf(`echo "$PACE_NAME" >>'%s'`, f.runLog))
	_, others := lab.Leader(f.voters...)

	ended := make(chan pushResult, 1)
	go func() {
		began := time.Now()
		_, err := others[0].Try("push", site, "--key="+f.learners.key, "--soak=0")
		ended <- pushResult{took: time.Since(began), runs: f.runs(), err: err}
	}()
	return ended
}

// recordPush lets the measurement continue after a failed push, because the other rows show what the failure cost.
func (f *failoverFleet) recordPush(push pushResult) {
	var failures float64
	if push.err != nil {
		failures = 1
		f.r.Errorf("the push failed:")
		fmt.Fprintln(os.Stderr, push.err) // Errorf could cut off the last lines, which have the reason.
	}
	f.r.add("voters-push-failed", failures)
	f.r.add("voters-push-time", float64(push.took))
	f.recordRuns("voters-push", push.runs)
}

// restartVoters kills all voters, starts them again, and waits until all machines are back.
func (f *failoverFleet) restartVoters() {
	for _, voter := range f.voters {
		voter.Kill()
	}
	f.r.Logf("all voters were killed")
	f.r.sleep(outage)

	f.r.time("voters-restart-online", func() {
		f.r.time("voters-restart-command", func() {
			for _, voter := range f.voters {
				voter.Launch()
			}
			f.awaitCommand(f.voters[0], 2)
		})
		f.r.poll("all machines are online", time.Second, func() bool {
			return f.allMachines(func(m lab.Member) bool { return m.Status == "online" })
		})
	})
	f.r.sleep(lastWatch)
}

// awaitCommand waits until a voter has committed a new value for a setting that has no effect on loopback.
func (f *failoverFleet) awaitCommand(voter *lab.Node, value int) {
	f.r.poll("a command works on "+voter.Name, 100*time.Millisecond, func() bool {
		_, err := voter.Try("set", fmt.Sprint(lab.Setting, "=", value))
		return err == nil
	})
}

// scriptRuns says how often the machines have run the pushed script.
type scriptRuns struct {
	reached int      // how many ran it at least once
	missed  []string // never ran it
	twice   []string // ran it more than once
}

func (f *failoverFleet) runs() (runs scriptRuns) {
	log, _ := os.ReadFile(f.runLog) // Without the file, every machine counts as missed.
	counts := map[string]int{}
	for name := range strings.FieldsSeq(string(log)) {
		counts[name]++
	}

	for _, name := range f.names {
		switch {
		case counts[name] == 0:
			runs.missed = append(runs.missed, name)
		case counts[name] > 1:
			runs.twice = append(runs.twice, name)
		}
	}
	runs.reached = len(f.names) - len(runs.missed)
	return runs
}

// recordRuns records the rows name-missed and name-twice, and logs those machines.
func (f *failoverFleet) recordRuns(name string, runs scriptRuns) {
	f.r.add(name+"-missed", float64(len(runs.missed)))
	f.r.add(name+"-twice", float64(len(runs.twice)))
	f.r.Logf("%s-missed: %v", name, runs.missed)
	f.r.Logf("%s-twice: %v", name, runs.twice)
}
