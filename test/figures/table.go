//go:build linux

package main

import (
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"
)

// unit converts recorded values for printing.
type unit struct {
	name string
	size float64
}

var (
	seconds      = unit{"s", 1e9}
	milliseconds = unit{"ms", 1e6}
	microseconds = unit{"µs", 1e3}
	megabytes    = unit{"MB", 1e6}
	kilobytes    = unit{"kB", 1e3}
	percent      = unit{"% of a core", 0.01}
	ratio        = unit{"of ssh's time", 1}
	perSecond    = unit{"a second", 1}

	times      = unit{"times", 1}
	copies     = unit{"copies", 1}
	fileCount  = unit{"files", 1}
	machines   = unit{"machines", 1}
	terms      = unit{"terms", 1}
	ofCopyTime = unit{"of the time for one copy each", 1}
	ofSCPTime  = unit{"of scp's time", 1}
	ofTCPTime  = unit{"of the TCP copy's time", 1}

	ofStartTime = unit{"of the time to start", 1}

	millisecondsAMebibyte = unit{"ms a MiB", 1e6}
	megabytesAMinute      = unit{"MB a minute", 1e6}
	megabytesAMonth       = unit{"MB a month", 1e6}
)

// row is one line of the table. Less is always better.
type row struct {
	name string
	unit unit
	goal float64 // in the row's unit; 0 for none
}

// mustBeZero is the goal of a row that counts faults.
const mustBeZero = -1

// measurements returns everything that can be measured, in the table's order.
// The measurements in the background take six minutes. Those above them run meanwhile, so a little other work must not
// change their values. Those below them have the machine to themselves.
func measurements() []measurement {
	return append([]measurement{
		largeChange, failover, idle, watchTraffic, thinLink,
		isolatedSite, idleTraffic, offline, idleWithFiles, // in the background
		largeSite, fastLink, starting, joining, powerOn(30), powerOn(100),
		smallPush, pushOfManyFiles, rollout, smallChange, listedFiles(50, 5), listedFiles(1000, 50), rendering,
		largeCosts, rollbackTraffic, lineBesideSmallFiles, joinCosts, backupCosts,
		pushAgainstClush, runAgainstSSH, loginAgainstJump, runOnMany,
		crowd(100), crowd(400), crowd(1000), learners(1000), learners(5000), learners(10000), commands,
		valuesOfThousand, valueAgainstClush("helper"), valueAgainstClush("inventory"),
		oneRow, wholeFleet, largeFailover, largestFleet, queueOfThreeVoters,
	}, growthMeasurements()...)
}

func printHeader(out io.Writer, checkouts []*checkout) {
	load, _ := os.ReadFile("/proc/loadavg")
	fmt.Fprintf(out, "Measured on %s with %d cores, starting at a load of %.4s.\n\n",
		time.Now().Format(time.DateOnly), runtime.NumCPU(), load)

	cells := []string{"Row", "Unit", "At " + checkouts[0].commit, "Goal"}
	if len(checkouts) == 2 {
		cells = slices.Replace(cells, 2, 3, "Before, "+checkouts[0].commit, "After, "+checkouts[1].commit, "Ratio")
	}
	printCells(out, cells)
	printCells(out, slices.Repeat([]string{"---"}, len(cells)))
}

// print prints each checkout's median and range, their ratio, and whether the last one meets the goal.
func (r row) print(out io.Writer, runs []*run) {
	cells := []string{r.name, r.unit.name}
	var medians []float64
	for _, run := range runs {
		median, text := r.unit.summarize(run.values[r.name])
		if run.lacksFeature {
			text = "none"
		}
		medians, cells = append(medians, median), append(cells, text+run.cpuTimes(r.name))
	}
	if len(medians) == 2 {
		cells = append(cells, strings.TrimPrefix(fmt.Sprintf("%.2f", medians[1]/medians[0]), "NaN"))
	}

	goal := ""
	if r.goal != 0 {
		most := max(r.goal, 0)
		goal = fmt.Sprint("≤ ", most)
		if medians[len(medians)-1] > most {
			goal += ", **missed**"
		}
	}
	printCells(out, append(cells, goal))
}

func (u unit) summarize(values []float64) (median float64, text string) {
	n := len(values)
	if n == 0 {
		return math.NaN(), "**failed**"
	}
	slices.Sort(values)
	median = (values[(n-1)/2] + values[n/2]) / 2 / u.size
	if n == 1 {
		return median, number(median)
	}
	return median, fmt.Sprintf("%s (%s–%s)", number(median), number(values[0]/u.size), number(values[n-1]/u.size))
}

func number(x float64) string {
	if x >= 100 {
		return fmt.Sprintf("%.0f", x)
	}
	return fmt.Sprintf("%.3g", x)
}

func printCells(out io.Writer, cells []string) {
	fmt.Fprintln(out, "|", strings.Join(cells, " | "), "|")
}
