// Command fuzz runs all fuzz targets of some packages. go test can run only one at a time.
//
//	go run ./test/fuzz -time 30s ./internal/...
package main

import (
	"bytes"
	"flag"
	"fmt"
	"log"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

type target struct{ pkg, name string }

func main() {
	each := flag.Duration("time", 30*time.Second, "how long each target runs")
	flag.Parse()
	log.SetFlags(0)

	targets, err := findTargets(flag.Args())
	if err != nil {
		log.Fatal(err)
	}
	if len(targets) == 0 {
		log.Fatal("no fuzz target found")
	}

	// Run two targets per core, with one worker each.
	slots := make(chan struct{}, 2*runtime.NumCPU())
	var running sync.WaitGroup
	var failed atomic.Int32
	for _, t := range targets {
		slots <- struct{}{}
		running.Go(func() {
			if !t.run(*each) {
				failed.Add(1)
			}
			<-slots
		})
	}
	running.Wait()

	if failed.Load() > 0 {
		log.Fatalf("%d of %d fuzz targets failed", failed.Load(), len(targets))
	}
}

func findTargets(patterns []string) (targets []target, err error) {
	packages, err := exec.Command("go", append([]string{"list"}, patterns...)...).Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}

	for _, pkg := range strings.Fields(string(packages)) {
		list, err := exec.Command("go", "test", "-list", "^Fuzz", pkg).Output()
		if err != nil {
			return nil, fmt.Errorf("list the fuzz targets of %s: %w\n%s", pkg, err, list)
		}
		for _, name := range strings.Fields(string(list)) {
			if strings.HasPrefix(name, "Fuzz") {
				targets = append(targets, target{pkg: pkg, name: name})
			}
		}
	}
	return targets, nil
}

// run fuzzes the target, and prints the result.
func (t target) run(each time.Duration) (passed bool) {
	out, err := fuzzOne(t.pkg, t.name, each)
	if err != nil && deadlineOnly(out) {
		out, err = fuzzOne(t.pkg, t.name, each)
	}
	if err != nil {
		fmt.Printf("FAIL %s %s\n%s\n", t.pkg, t.name, out)
		return false
	}

	var lastProgress string
	for line := range strings.Lines(string(out)) {
		if strings.Contains(line, "execs:") {
			lastProgress = strings.TrimSpace(line)
		}
	}
	fmt.Printf("ok   %s %s %s\n", t.pkg, t.name, lastProgress)
	return true
}

func fuzzOne(pkg, name string, each time.Duration) ([]byte, error) {
	// Limit minimizing by count, because a time limit could use up a short run.
	return exec.Command("go", "test", "-run", "^$", "-fuzz", "^"+name+"$", "-fuzztime", each.String(),
		"-fuzzminimizetime", "10x", "-parallel", "1", pkg).CombinedOutput()
}

// deadlineOnly reports whether fuzzing failed only because a worker was busy at the deadline (golang/go#48591).
func deadlineOnly(out []byte) bool {
	return bytes.Contains(out, []byte("context deadline exceeded")) &&
		!bytes.Contains(out, []byte("Failing input written"))
}
