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

// The measurements in this file give each machine of a fleet new values. The fleet has no bundle.

// valuesOfThousand records the CPU time for each machine's first values, and for "pacectl apply --all".
// That is the time of the leader, the machine and pacectl, without the helper.
var valuesOfThousand = measurement{
	rows:   slices.Concat(valueRows("values-1000-first"), valueRows("values-1000-apply")),
	rounds: 2,
	measure: func(r *run) {
		count, program := r.size(r.valuesLearners, 4), r.compileOnce("crowd", r.compileCrowd)
		host, dir := lab.NewHost(r), lab.TempDir(r)
		host.Mount("tmpfs", dir, "mode=0700") // Real machines do not share one disk.
		helper := "--provision-helper=" + lab.Script(r, host.Dir+"/helper", queueHelper)
		leader := r.node(host, "alder", helper, "--provision-workers=32").Start()
		r.awaitMetric(leader, provisionedCount, 1, 100*time.Millisecond)
		leader.Run("rollout", "pause")
		f := &rowFleet{fleetMeter: &fleetMeter{r: r, leader: leader}}
		f.crowd = r.joinCrowd(program, leader, host, dir, count)

		f.recordValues("values-1000-first", count, func() {
			f.send("rollout resume")
			for i := range count { // A look at the files costs the nodes nothing, unlike a request for the metrics.
				file := fmt.Sprintf("/proc/%d/root%s/m%d/provisioned/current", f.crowd, dir, i)
				r.poll(file+" exists", 100*time.Millisecond, func() bool {
					_, err := os.Stat(file)
					return err == nil
				})
			}
			r.awaitMetric(leader, provisionedCount, 1+count, 100*time.Millisecond)
		})
		for range r.size(2, 1) {
			f.recordValues("values-1000-apply", 1+count, func() { f.send("apply --all") })
		}
	},
}

func valueRows(name string) []row {
	return []row{
		{name + "-cpu", milliseconds, 0}, {name + "-leader", milliseconds, 0}, {name + "-machine", milliseconds, 0},
		{name + "-pacectl", milliseconds, 0}, {name + "-time", seconds, 0},
	}
}

// recordValues records what do costs for each of count machines.
func (f *rowFleet) recordValues(name string, count int, do func()) {
	r := f.r
	r.awaitCalm(f.crowd)
	r.sleep(10 * time.Second) // Learners hear of earlier commits only with the next heartbeat.

	cost := f.costOf(do)
	each := func(cpu time.Duration) float64 { return float64(cpu) / float64(count) }
	r.add(name+"-cpu", each(cost.leader+cost.learners+cost.pacectl))
	r.add(name+"-leader", each(cost.leader))
	r.add(name+"-machine", each(cost.learners))
	r.add(name+"-pacectl", each(cost.pacectl))
	r.add(name+"-time", float64(cost.time))
}

// valueAgainstClush gives each of 50 machines a new value of its own: with pacectl, and with one clush that writes it.
// source is "helper" or "inventory".
func valueAgainstClush(source string) measurement {
	name := "values-50-" + source
	rows := clushRows(name)
	rows[len(rows)-1].goal = 0.25
	rows = append(rows, row{name + "-voter", seconds, 0}, row{name + "-voter-ratio", ofClushTime, 0.25})

	return measurement{rows: rows, rounds: 1, sideBySide: true, measure: func(r *run) {
		if source == "inventory" && !r.has("internal/cli/inventory") {
			r.lacksFeature = true
			return
		}
		var f *clushFleet
		var change valueChange
		inTurn(func() {
			f, change = r.startValueFleet(source)
			f.pacectl(change("first")...) // A machine's first values have one-time costs.
		})
		defer inTurn(func() {}) // The cleanup must not slow down the other checkout's last round.

		for round := range r.size(9, 1) {
			inTurn(func() { f.compareValue(name, fmt.Sprint("v", round), change) })
		}
	}}
}

// valueChange edits a file, so that each machine should have the greeting "VALUE NAME".
// It returns the arguments with which pacectl delivers that.
type valueChange func(value string) (args []string)

func (r *run) startValueFleet(source string) (f *clushFleet, _ valueChange) {
	count, dir := r.size(50, 3), lab.TempDir(r)
	if source == "helper" {
		// The name is the last one in the input that is not inside a string.
		// A shell would read the input byte by byte, which costs as much as the leader's work for that machine.
		script := `{ getline value <"` + dir + `/value"; sub(/.*"name":"/, ""); sub(/".*/, "")` + "\n" +
			`print "{\"configuration\":{\"greeting\":\"" value " " $0 "\"}}" }`
		lab.WriteFile(r, dir+"/value", "none\n")
		f = r.startClushFleet(count, "--provision-helper=awk -f "+lab.WriteFile(r, dir+"/helper.awk", script))
		return f, func(value string) []string {
			lab.WriteFile(r, dir+"/value", value+"\n")
			return []string{"apply", "--all"}
		}
	}

	f = r.startClushFleet(count)
	return f, func(value string) []string {
		var text strings.Builder
		text.WriteString("name,greeting\n")
		for _, n := range f.nodes {
			fmt.Fprintf(&text, "%s,%s %[1]s\n", n.Name, value)
		}
		return []string{"inventory", lab.WriteFile(r, dir+"/hosts.csv", text.String()), "--key=" + f.key, "--yes"}
	}
}

// compareValue gives the machines new values with pacectl over ssh, with clush, and with pacectl on the voter.
func (f *clushFleet) compareValue(name, value string, change valueChange) {
	before := f.settle()
	f.time(name+"-pacectl", func() { f.pacectl(change(value)...) })
	f.checkGreetings(value)
	f.add(name+"-cpu", float64(f.settle()-before))

	f.time(name+"-clush", func() { f.clush("echo " + value + " $USER >greeting") })
	f.add(name+"-ratio", f.last(name+"-pacectl")/f.last(name+"-clush"))

	f.settle()
	f.time(name+"-voter", func() { f.nodes[0].Run(change("other " + value)...) })
	f.checkGreetings("other " + value)
	f.add(name+"-voter-ratio", f.last(name+"-voter")/f.last(name+"-clush"))
}

func (f *clushFleet) checkGreetings(value string) {
	for _, n := range f.nodes {
		if got, want := n.Greeting(), value+" "+n.Name; got != want {
			f.Fatalf("%s has the greeting %q, not %q", n.Name, got, want)
		}
	}
}
