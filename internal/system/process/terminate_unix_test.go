//go:build unix

package process

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestProgramCleansUpBeforeItIsKilled(t *testing.T) {
	t.Parallel()

	// Each way ends the program once it has printed something.
	ways := map[string]func(*testing.T, Command) (Result, error){
		"stopped": func(t *testing.T, c Command) (Result, error) {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			c.Log = onOutput(stop)
			return Run(ctx, c)
		},
		"timed out in a slot": func(t *testing.T, c Command) (Result, error) {
			ctx, expire := context.WithCancel(t.Context())
			defer expire()
			c.Log = onOutput(expire)
			return Slot{Dir: t.TempDir()}.Run(expiring{ctx}, "apply", c)
		},
		"timed out after a restart of the node": func(t *testing.T, c Command) (Result, error) {
			slot := Slot{Dir: t.TempDir()}
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			c.Log = onOutput(stop)
			if _, err := slot.Run(ctx, "apply", c); err != nil {
				return Result{}, err
			}
			return slot.Run(expiring{ctx}, "apply", c)
		},
	}

	// The cleanup starts a program and prints, so it needs time and its output.
	const worker = `trap "sleep 0.1 && echo cleaned; exit 0" TERM; echo begun; while :; do sleep 0.1; done`
	programs := map[string]string{
		"the script":                    worker,
		"a child":                       `sh -c '` + worker + `'; true`,
		"a child in a group of its own": `bash -c 'set -m; sh -c "$0" & wait' '` + worker + `'; true`,
	}

	for way, run := range ways {
		for name, body := range programs {
			t.Run(way+"/"+name, func(t *testing.T) {
				c := Command{Argv: script(t, body), Timeout: time.Hour, MergeOutput: true, MaxStderr: 1000}
				result, err := run(t, c)
				if err != nil || strings.Count(string(result.Stderr), "cleaned") != 1 {
					t.Errorf("%v: it did not clean up once: %q", err, result.Stderr)
				}
				if result.End == Exited {
					t.Error("the exit from its trap counts as its result")
				}
			})
		}
	}
}

func TestLeftoverCleansUpBeforeItIsKilled(t *testing.T) {
	t.Parallel()
	trace := filepath.Join(t.TempDir(), "trace")
	if err := syscall.Mkfifo(trace+".begun", 0o600); err != nil {
		t.Fatal(err)
	}
	argv := script(t, `(trap ': >"$1"; exit' TERM; : >"$1.begun"; while :; do sleep 0.1; done) 2>&- & cat "$1.begun"`)

	if _, err := Run(t.Context(), Command{Argv: append(argv, trace), Timeout: time.Hour}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(trace); err != nil {
		t.Errorf("it did not clean up: %v", err)
	}
}

func TestProgramThatIgnoresTheRequestIsKilled(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	const stubborn = `trap "" TERM; echo $$; exec sleep 600`
	argv := script(t, `exec bash -c 'set -m; sh -c "$0" & wait' '`+stubborn+`'`)

	result, err := Run(ctx, Command{
		Argv: argv, Timeout: time.Hour, MergeOutput: true, MaxStderr: 100, Log: onOutput(stop),
	})
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(result.Stderr)))
	if err != nil {
		t.Fatal(err)
	}
	for begun := time.Now(); running(pid); time.Sleep(5 * time.Millisecond) {
		if time.Since(begun) > 10*time.Second {
			_ = syscall.Kill(pid, syscall.SIGKILL)
			t.Fatal("it still runs")
		}
	}
}
