//go:build e2e

package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

// TestQuick runs the whole command on small numbers: every benchmark is found, every process does what is waited for.
func TestQuick(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("processes are measured through Linux's /proc")
	}
	dir := t.TempDir()
	binary := filepath.Join(dir, "pace-node")
	build := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-ldflags=-s -w", "-o", binary, "pace-node/cmd/pace-node")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	page := filepath.Join(dir, "figures.md")
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	if err := run(ctx, options{binary: binary, out: page, quick: true}); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(b), "not measured") || !strings.Contains(string(b), "-quick`") {
		t.Errorf("%s", b)
	}
}
