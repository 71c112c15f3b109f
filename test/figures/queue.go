//go:build linux

package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"pace-node/test/lab"
)

// queueHelper answers differently each time, so each machine must store its answer. The answer names the helper's
// parent process. The script is cheap, so that it hides no cost of the nodes.
const queueHelper = `cat >/dev/null; echo "{\"configuration\":{\"greeting\":\"$PPID $$\"}}"`

const provisionedCount = "pace_provision_provisioned_total"

// queueOfThreeVoters gives every machine a new answer, several times. All three voters have the helper.
// The founder got it first, so the fleet uses the founder's copy. The founder and another voter lead by turns.
// The machines need minutes to join, so each checkout keeps one fleet, and the two take turns at each round.
var queueOfThreeVoters = measurement{
	rows:       slices.Concat(queueRows("queue-leader"), queueRows("queue-other")),
	rounds:     1,
	sideBySide: true,
	onRequest:  true,
	measure: func(r *run) {
		var f *queueFleet
		inTurn(func() { f = r.newQueueFleet(r.size(r.queueLearners, 4)) })
		defer inTurn(func() {}) // The cleanup must not slow down the other checkout's last round.

		for range r.size(7, 1) {
			inTurn(func() { f.answerAll("queue-leader", f.voters[0]) })
			inTurn(func() { f.answerAll("queue-other", f.voters[1]) })
		}
	},
}

func queueRows(name string) []row {
	return []row{
		{name + "-time", seconds, 0}, {name + "-voters-cpu", milliseconds, 0}, {name + "-machine-cpu", milliseconds, 0},
	}
}

// queueFleet is a growingFleet with two more voters. The founder is the first voter.
type queueFleet struct {
	r        *run
	learners *growingFleet
	voters   []*lab.Node
}

// newQueueFleet returns a fleet whose machines all have their first answer.
func (r *run) newQueueFleet(count int) *queueFleet {
	host, dir := lab.NewHost(r), lab.TempDir(r)
	host.Mount("tmpfs", dir, "mode=0700") // Real learners do not slow down the voters' disks.
	flags := []string{"--provision-helper=" + lab.Script(r, host.Dir+"/helper", queueHelper), "--provision-workers=32"}
	founder := r.node(host, "alder", flags...).Start()
	r.awaitMetric(founder, provisionedCount, 1, 100*time.Millisecond)
	founder.Run("rollout", "pause")
	lab.WriteFile(r, founder.Dir+"/trusted-keys", "") // startCrowd copies this file. The queue needs no key.

	learners := &growingFleet{r: r, leader: founder, program: r.compileCrowd(), dir: dir}
	f := &queueFleet{r: r, learners: learners, voters: []*lab.Node{founder}}
	for _, name := range []string{"birch", "cedar"} {
		f.voters = append(f.voters, r.node(host, name, flags...).Join(founder))
	}

	// The other voters are promoted last, because an election under this load would end auto-approve.
	founder.Run("--enroll-auto-approve=1h")
	for learners.size < count {
		learners.startCrowd(min(r.size(500, 2), count-learners.size))
		r.awaitMetric(founder, learnerCount, f.size()-1, time.Second)
		r.Logf("%d learners have joined", learners.size)
	}
	founder.Run("rollout", "resume")
	f.awaitAll("have their values", func(m lab.Member) bool { return m.Provisioning == "provisioned" })
	founder.Promote(f.voters[1:]...)
	return f
}

func (f *queueFleet) size() int { return len(f.voters) + f.learners.size }

// awaitAll waits until the leader lists all machines, and each meets a condition.
func (f *queueFleet) awaitAll(what string, meets func(lab.Member) bool) {
	f.r.poll("all machines "+what, time.Second, func() bool {
		leader, _ := lab.Leader(f.voters...)
		members := leader.Fleet().Members
		return len(members) == f.size() && !slices.ContainsFunc(members, func(m lab.Member) bool { return !meets(m) })
	})
}

// answerAll lets a voter lead, and records what a new answer for every machine costs.
func (f *queueFleet) answerAll(name string, leader *lab.Node) {
	r := f.r
	if !leader.Status().View.Leads {
		leader.Retry("promote", leader.Name, "--leader")
	}
	f.awaitAll("are online", func(m lab.Member) bool { return m.Status == "online" })
	for _, pid := range f.learners.crowds {
		r.awaitCalm(pid)
	}

	term, goal := leader.Metric("pace_consensus_term"), f.provisioned()+float64(f.size())
	votersBefore, learnersBefore := f.cpu()
	began := time.Now()
	leader.Run("apply", "--all", "--no-wait")
	requested := time.Since(began)
	r.poll("all machines have a new answer", 250*time.Millisecond, func() bool { return f.provisioned() >= goal })
	took := time.Since(began)
	voters, learners := f.cpu()

	if !leader.Status().View.Leads || leader.Metric("pace_consensus_term") != term {
		r.Logf("%s: this round does not count, because there was an election", name)
		return
	}
	r.Logf("%s: all were queued after %.1f s, and done after %.1f s; %s leads, and %s ran the helper",
		name, requested.Seconds(), took.Seconds(), leader.Name, f.helperVoter())
	r.add(name+"-time", float64(took))
	r.add(name+"-voters-cpu", float64(voters-votersBefore)/float64(f.size()))
	r.add(name+"-machine-cpu", float64(learners-learnersBefore)/float64(f.learners.size))
}

// provisioned returns how many answers the machines have stored so far, under any leader.
func (f *queueFleet) provisioned() (total float64) {
	for _, voter := range f.voters {
		total += voter.Metric(provisionedCount)
	}
	return total
}

// cpu returns the CPU time so far of all voters, without their helpers, and of all learners.
func (f *queueFleet) cpu() (voters, learners time.Duration) {
	for _, voter := range f.voters {
		voters += lab.UsageOf(f.r, voter.PID()).CPU
	}
	for _, pid := range f.learners.crowds {
		learners += lab.UsageOf(f.r, pid).CPU
	}
	return voters, learners
}

// helperVoter names the voter whose process has started the helper for the last voter's latest answer.
func (f *queueFleet) helperVoter() string {
	for _, voter := range f.voters {
		if strings.HasPrefix(f.voters[2].Greeting(), fmt.Sprint(voter.PID(), " ")) {
			return voter.Name
		}
	}
	return "an unknown voter"
}
