//go:build crashpoints

package main

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"pace-node/internal/node"
)

// What a test tells this build through the environment. It is in test builds only.
const (
	crashAt    = "PACE_CRASH_AT"    // <point>[@<n>]: exit the n-th time that this failpoint is reached (default 1)
	crashWhen  = "PACE_CRASH_WHEN"  // failpoints count only while this file exists; empty: always
	crashNext  = "PACE_CRASH_NEXT"  // file that names a failpoint; the first process there removes it and exits
	crashTrace = "PACE_CRASH_TRACE" // file that gets a line for each counted failpoint
	crashExit  = 77                 // status of a process that ended at its point
	crashHang  = "PACE_CRASH_HANG"  // not empty: hang at the failpoint instead of exiting
	crashFault = 70                 // status where the build itself is at fault
)

// crashPoint ends the process at the point that the environment names, as a power cut would.
func crashPoint() func(string) {
	at, times, _ := strings.Cut(os.Getenv(crashAt), "@")
	n, err := strconv.Atoi(times)
	if err != nil {
		n = 1
	}
	known := slices.Concat(node.CrashPoints, node.StagePoints)
	if at != "" && !slices.Contains(known, at) {
		fmt.Fprintln(os.Stderr, "no crash point is called", at)
		os.Exit(crashFault)
	}
	var left atomic.Int64
	left.Store(int64(n))
	when, trace, next := os.Getenv(crashWhen), os.Getenv(crashTrace), os.Getenv(crashNext)
	return func(name string) {
		if !slices.Contains(known, name) {
			fmt.Fprintln(os.Stderr, "a crash point that no list names:", name)
			os.Exit(crashFault)
		}
		if when != "" {
			if _, err := os.Stat(when); err != nil {
				return
			}
		}
		if trace != "" {
			if f, err := os.OpenFile(trace, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600); err == nil {
				fmt.Fprintln(f, name)
				f.Close()
			}
		}
		if next != "" {
			if b, err := os.ReadFile(next); err == nil && strings.TrimSpace(string(b)) == name && os.Remove(next) == nil {
				fmt.Fprintln(os.Stderr, "crash point", name)
				os.Exit(crashExit)
			}
		}
		if name == at && left.Add(-1) == 0 {
			fmt.Fprintln(os.Stderr, "crash point", name)
			if os.Getenv(crashHang) != "" {
				select {}
			}
			os.Exit(crashExit)
		}
	}
}
