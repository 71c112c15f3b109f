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

// awaitPID returns the number that a script writes to a file.
func awaitPID(t *testing.T, path string) int {
	t.Helper()
	for begun := time.Now(); time.Since(begun) < 30*time.Second; time.Sleep(10 * time.Millisecond) {
		content, _ := os.ReadFile(path)
		if pid, err := strconv.Atoi(strings.TrimSpace(string(content))); err == nil {
			return pid
		}
	}
	t.Fatalf("%s was not written", path)
	return 0
}

func TestDaemonMayPrintAfterItsScript(t *testing.T) {
	slot := Slot{Dir: t.TempDir()}
	for name, run := range map[string]func(context.Context, Command) (Result, error){
		"Run":  Run,
		"Slot": func(ctx context.Context, c Command) (Result, error) { return slot.Run(ctx, "apply", c) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			argv := script(t, `setsid sh -c 'for i in $(seq 600); do [ -e go ] || sleep 0.1; done
				seq 100000 && echo $$ >printed' &`)
			result, err := run(t.Context(),
				Command{Argv: argv, Dir: dir, Timeout: time.Minute, MergeOutput: true, ReportLeftovers: true})
			if err != nil || result.Exit != nil || len(result.Killed) > 0 {
				t.Errorf("%+v, %v", result, err)
			}

			if err := os.WriteFile(filepath.Join(dir, "go"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			awaitPID(t, filepath.Join(dir, "printed"))
		})
	}
}

func TestStopEndsOnlyAttachedSessions(t *testing.T) {
	dir := t.TempDir()
	argv := script(t, `setsid sh -c 'echo $$ >redirected; exec sleep 600' >/dev/null 2>&1 &
		setsid -f sh -c 'echo $$ >orphan; exec sleep 600'
		setsid -w sh -c 'echo $$ >attached; exec sleep 600'; true`)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		_, err := Run(ctx, Command{Argv: argv, Dir: dir, Timeout: time.Minute, MergeOutput: true, EndAttached: true})
		done <- err
	}()

	pids := map[string]int{}
	for _, name := range []string{"redirected", "orphan", "attached"} {
		pids[name] = awaitPID(t, filepath.Join(dir, name))
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	for name, pid := range pids {
		lives := running(pid)
		if lives != (name != "attached") {
			t.Errorf("the %s process runs: %t", name, lives)
		}
		if lives {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}
