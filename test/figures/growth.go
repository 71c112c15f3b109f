//go:build linux

package main

import (
	"fmt"
	"time"
)

// mostGrowth is how many times the CPU a command may need for ten times the input.
const mostGrowth = 15

// growth is one thing that can grow, or a pair of such things, and the commands whose cost may depend on it.
type growth struct {
	name     string // such as "files" or "files-secrets"
	usual    int    // a usual size. In a pair, the other thing is large, and stays so.
	commands []string
	// measure builds an input of that size, and returns the CPU time of each command, with the nodes' share.
	measure func(r *run, size int) map[string]time.Duration
}

// measurement has one row for each command: its CPU time at ten times the usual size, divided by that at the usual.
func (g growth) measurement() measurement {
	m := measurement{rounds: 1}
	sizes := unit{fmt.Sprintf("times, from %d to %d", g.usual, 10*g.usual), 1}
	for _, command := range g.commands {
		m.rows = append(m.rows, row{g.rowName(command), sizes, mostGrowth})
	}
	m.measure = func(r *run) {
		usual := g.measure(r, r.size(g.usual, 1))
		r.cleanUp()
		large := g.measure(r, r.size(10*g.usual, 2))
		for command, cpu := range large {
			r.addGrowth(g.rowName(command), usual[command], cpu)
		}
	}
	return m
}

func (g growth) rowName(command string) string { return "grow-" + g.name + "-" + command }

// A row of growth keeps the two CPU times under its name with these endings.
const usualCPU, largeCPU = "/usual", "/large"

// addGrowth records two times and their ratio.
func (r *run) addGrowth(name string, usual, large time.Duration) {
	r.add(name, float64(large)/float64(usual))
	r.add(name+usualCPU, float64(usual))
	r.add(name+largeCPU, float64(large))
}

// cpuTimes returns the two CPU times behind a row of growth, and nothing for any other row.
func (r *run) cpuTimes(name string) string {
	if len(r.values[name+usualCPU]) == 0 {
		return ""
	}
	usual, _ := milliseconds.summarize(r.values[name+usualCPU])
	large, _ := milliseconds.summarize(r.values[name+largeCPU])
	return fmt.Sprintf(": %s to %s ms", number(usual), number(large))
}

func growthMeasurements() (all []measurement) {
	for _, g := range append(growthOfBundles(), growthOfFleets()...) {
		all = append(all, g.measurement())
	}
	return all
}
