//go:build linux && packages

package remote

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"time"

	"pace-node/test/packages/kit"
)

// maxMemory is what each of our processes may need for a bundle of any size, in bytes.
const maxMemory = 100_000_000

// pushLargeFile pushes a random file to the machine behind NAT, whose apply verifies the file's checksum.
// PACE_LARGE_MEGABYTES sets its size. That also makes kit/hosts.sh keep the hosts on disk, and not in memory.
func (w *world) pushLargeFile() {
	megabytes, err := strconv.Atoi(cmp.Or(os.Getenv("PACE_LARGE_MEGABYTES"), "5"))
	kit.Must(w.t, err)
	timeout := 3*time.Minute + time.Duration(megabytes)*time.Second/2

	w.does("mkdir large")
	w.workstation.Write("/home/alice/large/apply",
		"#!/bin/sh -e", "openssl sha256 <video >/root/verified", "cmp sum /root/verified")
	create := fmt.Sprintf("head -c %dMB /dev/urandom | tee large/video | openssl sha256 >large/sum", megabytes)
	w.doesWithin(timeout, create, func() {})

	peaks := map[string]int{}
	notePeaks := func() {
		for _, h := range []*kit.Host{w.workstation, w.voter, w.pinned} {
			for name, bytes := range h.PeakMemory() {
				process := fmt.Sprintf("host%d: %s", h.Number, name)
				peaks[process] = max(peaks[process], bytes)
			}
		}
	}
	w.doesWithin(timeout, "pacectl push large --soak=0 --yes --only="+behindNAT, notePeaks)
	w.pinned.Run("cat /root/verified").Prints(w.workstation.Run("cat /home/alice/large/sum").Output)

	if peaks[behindNAT+": pace-node"] == 0 {
		w.t.Errorf("the node's memory was not measured: %v", peaks)
	}
	for _, process := range slices.Sorted(maps.Keys(peaks)) {
		w.t.Logf("%s needed %.1f MB of memory.", process, float64(peaks[process])/1e6)
		if peaks[process] > maxMemory {
			w.t.Errorf("%s needed %d bytes of memory, want at most %d", process, peaks[process], maxMemory)
		}
	}
}

// doesWithin is like times, for a command that may exceed the usual timeout.
// It calls watch every 50 ms, and once more after the command has ended.
func (w *world) doesWithin(timeout time.Duration, command string, watch func()) {
	w.t.Helper()
	began := time.Now()
	w.does("rm -f slow.*; (" + command + "; echo $? >slow.status) >slow.log 2>&1 </dev/null &")

	for ended := false; !ended; time.Sleep(50 * time.Millisecond) {
		status, _ := os.ReadFile(w.workstation.Path("/home/alice/slow.status"))
		ended = len(status) > 0
		watch()
		if time.Since(began) > timeout {
			w.t.Fatalf("timed out waiting for %s\n%s", command, w.try("cat slow.log").Output)
		}
	}

	w.does("cat slow.log; exit $(cat slow.status)")
	w.t.Logf("That took %s.", time.Since(began).Round(time.Millisecond))
}
