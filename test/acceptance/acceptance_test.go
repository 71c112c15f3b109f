//go:build packages

package acceptance

import (
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var (
	disposable = flag.Bool("disposable", false, "confirm that the test may install and remove a service here")
	underWine  = flag.Bool("wine", false, "leave out what Wine lacks")
)

// TestThisMachine uses the files that build.sh puts beside it. The leader is a second node on this machine.
func TestThisMachine(t *testing.T) {
	if !*disposable {
		t.Fatal("this test changes the system; on a disposable machine, run it as an administrator with -disposable")
	}
	test := Test{Seed: "127.0.0.1:16674", Old: input(t, "old.*"), New: input(t, "new.*"), Wine: *underWine}
	if _, err := os.Stat(systems[filepath.Ext(test.Old)].node); err == nil {
		t.Fatal("pace-node is already installed; use a fresh machine")
	}
	if filepath.Ext(test.Old) == ".msi" {
		test.Example = input(t, "upgrade.cmd")
	}

	program := input(t, "leader*")
	stateDir := "--state-dir=" + filepath.Join(t.TempDir(), "state")
	leader := exec.CommandContext(t.Context(), program, stateDir, "--name=leader", "--log-level=warn",
		"--listen=:16674", "--listen-raft=:16680",
		"--admin-listen=", "--discovery=", "--provision-default="+Answer)
	leader.Stderr = t.Output()
	if err := leader.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = leader.Wait() })

	test.Target = thisMachine(func(args []string) *exec.Cmd { return exec.Command(args[0], args[1:]...) })
	test.Leader = thisMachine(func(args []string) *exec.Cmd {
		return &exec.Cmd{Path: program, Args: append([]string{"pacectl", stateDir}, args...)}
	})
	test.Run(t)
}

func thisMachine(command func(args []string) *exec.Cmd) Machine {
	run := func(cmd *exec.Cmd) (string, bool) {
		cmd.WaitDelay = time.Second // A service that the command starts may keep its output open.
		output, err := cmd.CombinedOutput()
		if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
			return string(output) + err.Error(), false
		}
		return string(output), true
	}
	return Machine{
		Download: os.ReadFile,
		Upload:   func(path string) string { return path },
		Exec:     func(args ...string) (string, bool) { return run(command(args)) },
		ExecWithInput: func(input string, args ...string) (string, bool) {
			cmd := command(args)
			cmd.Stdin = strings.NewReader(input + "\n")
			return run(cmd)
		},
	}
}

// input returns the one file beside this program that matches a pattern.
func input(t *testing.T, pattern string) string {
	self, err := os.Executable()
	found, _ := filepath.Glob(filepath.Join(filepath.Dir(self), pattern))
	if err != nil || len(found) != 1 {
		t.Fatalf("%d files beside %s match %s; copy the whole folder of make acceptance", len(found), self, pattern)
	}
	return found[0]
}
