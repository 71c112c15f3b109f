//go:build crashpoints

package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"

	"pace-node/internal/machine/host"
)

// failpoints returns the function that the program calls at each failpoint. A failpoint is a named place between two
// steps of a write, where a test can make the program crash. test/crash controls the function through the environment:
//
//	PACE_CRASH_AT=NAME[@N]  exit with status 77 the first, or Nth, time that the failpoint is reached
//	PACE_CRASH_WHEN=FILE    ignore failpoints unless the file exists
//	PACE_CRASH_TRACE=FILE   append the name of each failpoint to the file
func failpoints() func(string) {
	target, nthText, _ := strings.Cut(os.Getenv("PACE_CRASH_AT"), "@")
	nth, _ := strconv.ParseInt(nthText, 10, 64) // 0 without "@N"
	when := os.Getenv("PACE_CRASH_WHEN")
	trace := os.Getenv("PACE_CRASH_TRACE")

	var reached atomic.Int64
	return func(name string) {
		if when != "" && !host.Exists(when) {
			return
		}
		// Without PACE_CRASH_TRACE, the path is empty. OpenFile then fails, and nothing is traced.
		if f, err := os.OpenFile(trace, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600); err == nil {
			fmt.Fprintln(f, name)
			f.Close()
		}
		if name != target {
			return
		}
		if count := reached.Add(1); count == max(nth, 1) {
			fmt.Fprintln(os.Stderr, "exiting at failpoint", name)
			os.Exit(77) // test/crash recognizes a planned crash by this status.
		}
	}
}
