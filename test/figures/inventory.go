//go:build linux

package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"pace-node/test/lab"
	"pace-node/test/madeup"
)

// hostsFile describes an inventory. Its last row has the label tier.
type hostsFile struct {
	names   []string
	columns int // of values

	version   int    // is in one value of each row
	edits     int    // is in one value of the last row
	relabels  int    // is in the label of the last row
	ownLabels bool   // each row has its name as its label
	tiers     int    // if not 0, the rows share that many labels
	tail      string // follows the rows
}

// usualColumns is the number of values in a row, unless those grow.
const usualColumns = 10

// write puts the file where the word HOSTS names it.
func (h *hostsFile) write(f *fleetMeter) {
	var text strings.Builder
	fmt.Fprintln(&text, "name,labels.tier,"+strings.Join(madeup.Words("column%d", h.columns), ","))
	for i, name := range h.names {
		edits, tier := 0, ""
		if i == len(h.names)-1 {
			edits, tier = h.edits, fmt.Sprint("t", h.relabels)
		}
		if h.tiers > 0 {
			tier = fmt.Sprint("t", i%h.tiers)
		}
		if h.ownLabels {
			tier = name
		}
		fmt.Fprintf(&text, "%s,%s,%d.%d%s\n", name, tier, h.version, edits, strings.Repeat(","+name, h.columns-1))
	}
	f.words["HOSTS"] = []string{lab.WriteFile(f.r, lab.TempDir(f.r)+"/hosts.csv", text.String()+h.tail)}
}

const storeHosts = "inventory HOSTS KEY --yes"

// inventoryGrowth measures the commands of an inventory. Its learners are only records, so the fleet is paused.
// shape returns the rows and columns for a size.
func inventoryGrowth(name string, usual int, shape func(size int) (rows, columns int)) growth {
	var file hostsFile
	prepare := func(f *fleetMeter, size int) {
		rows, columns := shape(size)
		f.editRecords(fmt.Sprint("-add=", rows))
		f.send("rollout pause")
		file = hostsFile{names: madeup.Words("pc-%d", rows), columns: columns}
		file.write(f)
	}
	changes := func(row string, edit func()) step {
		s := reads(row, storeHosts, 1, 75)
		s.before = func(f *fleetMeter) {
			edit()
			file.write(f)
		}
		return s
	}
	labels := changes("labels", func() { file.ownLabels = true })
	labels.repeats = 1

	return fleetGrowth(name, usual, prepare,
		once("first", storeHosts, 1, 75),
		reads("unchanged", storeHosts, 1, 75),
		reads("dry-run", "inventory HOSTS --dry-run", 3),
		changes("one", func() { file.edits++ }),
		changes("all", func() { file.version++ }),
		labels,
		step{row: "json", repeats: repeats, do: func(f *fleetMeter) { // No exit status above shows what is stored.
			if stored := strings.Count(f.send("inventory --json"), `"tier":"pc-`); stored != len(file.names) {
				f.r.Fatalf("%d of %d rows have their label", stored, len(file.names))
			}
		}},
	)
}

func growthOfRows() growth {
	return inventoryGrowth("rows", 200, func(size int) (int, int) { return size, usualColumns })
}

func growthOfColumns() growth {
	return inventoryGrowth("columns", 30, func(size int) (int, int) { return 200, size })
}

// growthOfFirstRows measures a first inventory with labels, in a fleet that has a bundle, and what shows it.
// The leader plans while the batches arrive. That cost shows only if they take seconds, so the sizes are large.
func growthOfFirstRows() growth {
	prepare := func(f *fleetMeter, size int) {
		f.addRecords(size)
		f.editRecords("-succeed")
		f.send("rollout pause")
		file := hostsFile{names: madeup.Words("pc-%d", size), columns: usualColumns, tiers: 10}
		file.write(f)
		f.words["ID"] = f.id("pc-0")
	}
	return fleetGrowth("rows-bundle", 1000, prepare,
		once("first", storeHosts, 1, 75),
		reads("list", "inventory"),
		reads("status", "status"),
		reads("queue", "queue --all"),
		signIn, pageState,
		reads("page-list", "/api/machines?first=30&labels"),
		reads("page-machine", "/api/machine?id= ID"),
	)
}

// rowFleet is a fleet of whole nodes that all have a row.
type rowFleet struct {
	*fleetMeter
	file  hostsFile
	crowd int // the learners' process
}

func (r *run) newRowFleet(size int) *rowFleet {
	f := &rowFleet{fleetMeter: r.newFleetMeter()}
	program := r.compileOnce("crowd", r.compileCrowd)
	learners := growingFleet{r: r, leader: f.leader, program: program, dir: f.leader.Host.Dir}
	f.send("approve --all-for=1h")
	learners.startCrowd(size - 1)
	f.crowd = learners.crowds[0]
	r.awaitMetric(f.leader, `pace_sessions{kind="inbound"}`, size-1, time.Second)

	f.file = hostsFile{names: append([]string{f.leader.Name}, madeup.Words("m%d", size-1)...), columns: usualColumns}
	f.file.write(f.fleetMeter)
	f.send(storeHosts)
	return f
}

// rowCost is the CPU time of each part of a fleet during some time.
type rowCost struct{ pacectl, leader, learners, time time.Duration }

func (f *rowFleet) costOf(do func()) rowCost {
	cpu := func(pid int) time.Duration { return lab.UsageOf(f.r, pid).CPU }
	typing, leader, learners := f.typing, cpu(f.leader.PID()), cpu(f.crowd)
	began := time.Now()
	do()
	took := time.Since(began)
	return rowCost{f.typing - typing, cpu(f.leader.PID()) - leader, cpu(f.crowd) - learners, took}
}

// store edits the file, and runs the command. That exits with 0 only after the machine has its row.
func (f *rowFleet) store(edit func(*hostsFile), statuses ...int) rowCost {
	edit(&f.file)
	f.file.write(f.fleetMeter)
	f.awaitCalm()
	return f.costOf(func() { f.send(storeHosts, statuses...) })
}

// read returns the CPU time in which pacectl starts and reads the file. An invalid last line keeps it from doing more.
func (f *rowFleet) read() time.Duration {
	defer func() { f.file.tail = "" }()
	return f.store(func(h *hostsFile) { h.tail = "short\n" }, 2).pacectl
}

func editValue(h *hostsFile) { h.edits++ }
func editLabel(h *hostsFile) { h.relabels++ }

// oneRow compares the cost of one changed row among 100 and 1,000 machines. The two fleets take turns.
var oneRow = measurement{
	rows: slices.Concat(
		[]row{{"row-read", tenfold, 0}}, oneRowRows("row-value"),
		[]row{{"row-10s-idle", tenfold, 0}, {"row-10s-value", tenfold, 0}},
		oneRowRows("row-label"), oneRowRows("row-bundle"),
	),
	rounds: 1,
	measure: func(r *run) {
		small, large := r.newRowFleet(r.size(100, 2)), r.newRowFleet(r.size(1000, 4))
		r.awaitCalm(large.crowd)
		r.compareRows("row-value", small, large, editValue)
		r.compareHeartbeats(small, large)
		r.compareRows("row-label", small, large, editLabel)

		small.send("push SITE KEY --soak=0")
		large.send("push SITE KEY --soak=0")
		r.awaitCalm(large.crowd)
		r.compareRows("row-bundle", small, large, editValue)
	},
}

var tenfold = unit{"times, from 100 to 1000", 1}

func oneRowRows(name string) []row {
	return []row{
		{name + "-cpu", tenfold, 1.5}, {name + "-pacectl", tenfold, 0}, {name + "-leader", tenfold, 0},
		{name + "-learners", tenfold, 0}, {name + "-time", tenfold, 0},
	}
}

func (r *run) compareRows(name string, small, large *rowFleet, edit func(*hostsFile)) {
	for range r.size(15, 1) {
		smallRead, largeRead := small.read(), large.read()
		r.addGrowth("row-read", smallRead, largeRead)

		s, l := small.store(edit), large.store(edit)
		r.addGrowth(name+"-cpu", s.pacectl+s.leader, l.pacectl+l.leader-(largeRead-smallRead))
		r.addGrowth(name+"-pacectl", s.pacectl, l.pacectl)
		r.addGrowth(name+"-leader", s.leader, l.leader)
		r.addGrowth(name+"-learners", s.learners, l.learners)
		r.addGrowth(name+"-time", s.time, l.time)
	}
}

// compareHeartbeats records the CPU time of all nodes in the interval of their heartbeats, without and with an edit.
// The other learners hear the new revision only after the command has exited, but within that interval.
func (r *run) compareHeartbeats(small, large *rowFleet) {
	record := func(name string, do func(*rowFleet)) {
		var l rowCost
		s := small.costOf(func() {
			l = large.costOf(func() {
				end := time.After(10 * time.Second / time.Duration(r.size(1, 100)))
				do(small)
				do(large)
				<-end
			})
		})
		r.addGrowth(name, s.leader+s.learners, l.leader+l.learners)
	}

	for range r.size(3, 1) {
		r.sleep(10 * time.Second) // for what the earlier edits still cause
		record("row-10s-idle", func(*rowFleet) {})
		record("row-10s-value", func(f *rowFleet) { f.store(editValue) })
	}
}
