//go:build linux

// Package lab runs real nodes in network namespaces, for the end-to-end tests, the crash tests and the figures.
// It uses only the command line, JSON and metrics, so it can also run the binary of another checkout. It needs root.
package lab

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Timeout bounds every wait. It is generous, because a busy machine must not fail a test.
var Timeout = 2 * time.Minute

// T is the part of testing.T that the lab uses.
type T interface {
	Helper()
	Cleanup(func())
	Failed() bool
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Source returns the absolute path of a file in this checkout.
func Source(name string) string {
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			break
		}
	}
	return filepath.Join(dir, name)
}

// Built returns the path of a file that make has built. LAB_BUILD selects another build folder.
func Built(name string) string {
	return filepath.Join(cmp.Or(os.Getenv("LAB_BUILD"), Source("build")), name)
}

// Check ends the test if err is not nil.
func Check(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}

// Contains fails the test unless text contains all parts.
func Contains(t T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("missing %q in:\n%s", part, text)
		}
	}
}

// Until polls a condition. After Timeout, it ends the test and prints the last state.
func Until(t T, what string, condition func() (ok bool, state any)) {
	t.Helper()
	deadline := time.Now().Add(Timeout)

	// Most conditions start a process. Back off, so that waiting tests leave the processors to the nodes.
	for pause := 40 * time.Millisecond; ; pause = min(pause*3/2, 500*time.Millisecond) {
		ok, state := condition()
		if ok {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("timeout waiting until %s: %+v", what, state)
		}
		time.Sleep(pause)
	}
}

// TempDir is like testing.T.TempDir, but its path is short enough for a Unix socket.
func TempDir(t T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "pace-lab-")
	Check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// WriteFile writes a private file and returns its path.
func WriteFile(t T, path, text string) string {
	t.Helper()
	Check(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// BundleFile writes a file for a bundle. A push would refuse a private one.
func BundleFile(t T, path, text string) {
	t.Helper()
	Check(t, os.WriteFile(path, []byte(text), 0o644))
}

// Script writes a shell script and returns its path.
func Script(t T, path, commands string) string {
	t.Helper()

	// A process forked during the write would keep the file open, and running it would fail with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	Check(t, os.WriteFile(path, []byte("#!/bin/sh\n"+commands+"\n"), 0o755))
	return path
}
