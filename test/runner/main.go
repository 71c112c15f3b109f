// Command runner runs tests and fuzz targets. It prints one line per package, all failures, and all skips.
// In CI, it fails on a skip that test/allowed-skips.txt does not list.
//
//	go run ./test/runner test [go test flags and packages]
//	go run ./test/runner fuzz -time 30s ./internal/...
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"
)

func main() {
	if len(os.Args) < 2 {
		fatal(errors.New("usage: runner test|fuzz …"))
	}
	var err error
	switch os.Args[1] {
	case "test":
		err = runTests(os.Args[2:])
	case "fuzz":
		err = runFuzz(os.Args[2:])
	default:
		err = fmt.Errorf("unknown command %q; use test or fuzz", os.Args[1])
	}
	if err != nil {
		fatal(err)
	}
}

func fatal(err error) {
	fmt.Fprintln(os.Stderr, "runner:", err)
	os.Exit(1)
}

// event is a line of go test -json.
type event struct {
	Action, Package, Test, Output, ImportPath string
	Elapsed                                   float64
}

type key struct{ pkg, test string }

func runTests(args []string) error {
	allowed, err := allowedSkips(findUpwards("test/allowed-skips.txt"))
	if err != nil {
		return err
	}
	cmd := exec.Command("go", append([]string{"test", "-json"}, args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	passed, failed, skips, scanErr := report(out, os.Stdout)
	runErr := cmd.Wait()
	if scanErr != nil {
		return scanErr
	}
	bad := 0
	for _, s := range skips {
		why, ok := allowed[s.test]
		switch {
		case ok && why != "":
			fmt.Printf("skipped %s: %s (allowed: %s)\n", s.test, s.reason, why)
		case os.Getenv("CI") != "":
			fmt.Printf("SKIPPED %s: %s: not in test/allowed-skips.txt\n", s.test, s.reason)
			bad++
		default:
			fmt.Printf("skipped %s: %s\n", s.test, s.reason)
		}
	}
	fmt.Printf("%d passed, %d failed, %d skipped\n", passed, failed, len(skips))
	switch {
	case failed > 0:
		return fmt.Errorf("%d failed", failed)
	case runErr != nil:
		return runErr
	case bad > 0:
		return fmt.Errorf("%d unexpected skips", bad)
	case passed == 0:
		return errors.New("no test ran")
	}
	return nil
}

type skip struct{ test, reason string }

// report summarizes the events of go test -json.
func report(r io.Reader, w io.Writer) (passed, failed int, skips []skip, err error) {
	kept := map[key][]string{}
	sc := bufio.NewScanner(r)
	sc.Buffer(make([]byte, 1<<20), 16<<20)
	for sc.Scan() {
		var e event
		if json.Unmarshal(sc.Bytes(), &e) != nil {
			fmt.Fprintln(w, sc.Text())
			continue
		}
		k := key{e.Package, e.Test}
		switch e.Action {
		case "output":
			kept[k] = append(kept[k], e.Output)
		case "build-output":
			fmt.Fprint(w, e.Output)
		case "pass":
			if e.Test == "" {
				fmt.Fprintf(w, "ok   %s (%.1fs)\n", e.Package, e.Elapsed)
			} else {
				passed++
			}
			delete(kept, k)
		case "skip":
			if e.Test != "" {
				skips = append(skips, skip{e.Package + "." + e.Test, reason(kept[k])})
			}
			delete(kept, k)
		case "fail":
			if e.Test == "" {
				for _, t := range unfinished(kept, e.Package) { // after a crash, their output has the cause
					fmt.Fprintf(w, "%s of %s did not finish:\n%s",
						t, e.Package, strings.Join(kept[key{e.Package, t}], ""))
					delete(kept, key{e.Package, t})
				}
				fmt.Fprintf(w, "FAIL %s (%.1fs)\n%s", e.Package, e.Elapsed, strings.Join(kept[k], ""))
				if strings.Join(kept[k], "") != "" &&
					!slices.ContainsFunc(kept[k], func(s string) bool { return strings.HasPrefix(s, "FAIL") }) {
					failed++
				}
			} else {
				failed++
				fmt.Fprint(w, strings.Join(kept[k], ""))
			}
			delete(kept, k)
		}
	}
	return passed, failed, skips, sc.Err()
}

// unfinished returns a package's tests that have output but no result.
func unfinished(kept map[key][]string, pkg string) (tests []string) {
	for k := range kept {
		if k.pkg == pkg && k.test != "" {
			tests = append(tests, k.test)
		}
	}
	slices.Sort(tests)
	return tests
}

var skipLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.*)$`)

func reason(output []string) string {
	for _, line := range output {
		if m := skipLine.FindStringSubmatch(strings.TrimRight(line, "\n")); m != nil {
			return m[1]
		}
	}
	return "no reason given"
}

// findUpwards looks for a file in the current folder and its parents.
func findUpwards(path string) string {
	for range 4 {
		if _, err := os.Stat(path); err == nil {
			break
		}
		path = filepath.Join("..", path)
	}
	return path
}

// allowedSkips reads lines of the form "package.Test # reason".
func allowedSkips(path string) (map[string]string, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	out := map[string]string{}
	for i, line := range strings.Split(string(b), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		name, why, _ := strings.Cut(line, "#")
		if strings.TrimSpace(why) == "" {
			return nil, fmt.Errorf("%s:%d: %q has no reason: write name # reason", path, i+1, line)
		}
		out[strings.TrimSpace(name)] = strings.TrimSpace(why)
	}
	return out, nil
}

func runFuzz(args []string) error {
	flags := flag.NewFlagSet("fuzz", flag.ExitOnError)
	each := flags.Duration("time", 30*time.Second, "how long each target runs")
	if err := flags.Parse(args); err != nil {
		return err
	}
	pkgs, err := exec.Command("go", append([]string{"list"}, flags.Args()...)...).Output()
	if err != nil {
		return fmt.Errorf("go list: %w", err)
	}
	type target struct{ pkg, name string }
	var all []target
	for _, p := range strings.Fields(string(pkgs)) {
		list, err := exec.Command("go", "test", "-list", "^Fuzz", p).Output()
		if err != nil {
			return fmt.Errorf("list the fuzz targets of %s: %w\n%s", p, err, list)
		}
		for _, line := range strings.Fields(string(list)) {
			if strings.HasPrefix(line, "Fuzz") {
				all = append(all, target{p, line})
			}
		}
	}
	if len(all) == 0 {
		return errors.New("no fuzz target found")
	}
	// Run two targets per core, with one worker each.
	type result struct {
		target
		out []byte
		err error
	}
	work, done := make(chan target), make(chan result)
	for range 2 * runtime.NumCPU() {
		go func() {
			for t := range work {
				out, err := fuzzOne(t.pkg, t.name, *each)
				if err != nil && deadlineOnly(out) {
					out, err = fuzzOne(t.pkg, t.name, *each)
				}
				done <- result{t, out, err}
			}
		}()
	}
	go func() {
		for _, t := range all {
			work <- t
		}
		close(work)
	}()
	failed := 0
	for range all {
		r := <-done
		if r.err != nil {
			failed++
			fmt.Printf("FAIL %s %s\n%s\n", r.pkg, r.name, r.out)
			continue
		}
		lines := bytes.Split(bytes.TrimSpace(r.out), []byte("\n"))
		last := ""
		for _, l := range lines {
			if bytes.Contains(l, []byte("execs:")) {
				last = string(l)
			}
		}
		fmt.Printf("ok   %s %s %s\n", r.pkg, r.name, strings.TrimSpace(last))
	}
	fmt.Printf("%d passed, %d failed\n", len(all)-failed, failed)
	if failed > 0 {
		return fmt.Errorf("%d fuzz targets failed", failed)
	}
	return nil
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
