package process

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
)

// TestMain also acts as the programs that the tests run.
func TestMain(m *testing.M) {
	switch role := append(os.Args, "")[1]; role {
	case CtrlCFlag:
		PressCtrlC(os.Args[2:])
	case "clean-up":
		interrupted := make(chan os.Signal, 1)
		signal.Notify(interrupted, os.Interrupt)
		fmt.Println("begun")
		<-interrupted
		time.Sleep(100 * time.Millisecond)
		fmt.Println("cleaned")
	case "install":
		updater := exec.Command(os.Args[0], "sleep")
		updater.SysProcAttr = &syscall.SysProcAttr{
			CreationFlags: windows.CREATE_BREAKAWAY_FROM_JOB | windows.DETACHED_PROCESS,
		}
		if err := updater.Start(); err != nil {
			panic(err)
		}
		fmt.Print(updater.Process.Pid)
	case "sleep":
		time.Sleep(time.Minute)
	default:
		// Some CI systems start a job with Ctrl-C ignored, and all programs of the tests would inherit that.
		_, _, _ = setConsoleCtrlHandler.Call(0, 0)
		m.Run()
	}
}

func command(argv ...string) Command {
	return Command{Argv: argv, Timeout: time.Minute, MergeOutput: true, MaxStderr: 1000, ReportLeftovers: true}
}

// bothWays runs a test with and without a Slot.
func bothWays(t *testing.T, test func(t *testing.T, run func(context.Context, Command) (Result, error))) {
	t.Run("direct", func(t *testing.T) { test(t, Run) })
	t.Run("slot", func(t *testing.T) {
		slot := Slot{Dir: filepath.Join(t.TempDir(), "slot")}
		test(t, func(ctx context.Context, c Command) (Result, error) { return slot.Run(ctx, "apply", c) })
	})
}

func TestProgramCleansUpAndItsBatchFileStops(t *testing.T) {
	bothWays(t, func(t *testing.T, run func(context.Context, Command) (Result, error)) {
		batch := filepath.Join(t.TempDir(), "apply.cmd")
		lines := "@echo off\r\n\"" + os.Args[0] + "\" clean-up\r\necho next line\r\n"
		if err := os.WriteFile(batch, []byte(lines), 0o600); err != nil {
			t.Fatal(err)
		}

		ctx, expire := context.WithCancel(t.Context())
		defer expire()
		c := command("cmd", "/c", batch)
		c.Log = onOutput(expire)
		result, err := run(expiring{ctx}, c)
		if err != nil || result.End == Exited || string(result.Stderr) != "begun\ncleaned\n" {
			t.Errorf("%v: end %d, output %q", err, result.End, result.Stderr)
		}
	})
}

func TestProgramMayBreakAway(t *testing.T) {
	bothWays(t, func(t *testing.T, run func(context.Context, Command) (Result, error)) {
		result, err := run(t.Context(), command(os.Args[0], "install"))
		if err != nil || result.Exit != nil || len(result.Killed) > 0 {
			t.Fatalf("%v, %v: killed %q, output %q", err, result.Exit, result.Killed, result.Stderr)
		}

		pid, _ := strconv.Atoi(string(result.Stderr))
		if _, runs := programName(uint32(pid)); !runs {
			t.Fatal("the program that broke away has ended")
		}
		killProcess(pid)
	})
}

func TestProgramGetsTheCurrentVariables(t *testing.T) {
	key, err := registry.OpenKey(registry.CURRENT_USER, "Environment", registry.SET_VALUE)
	if err != nil {
		t.Fatal(err)
	}
	defer key.Close()
	defer func() { _ = key.DeleteValue("TEST_OF_PACE") }()

	t.Setenv("TEST_OF_PACE", "inherited")
	for _, value := range []string{"first", "second"} {
		if err := key.SetStringValue("TEST_OF_PACE", value); err != nil {
			t.Fatal(err)
		}
		result, err := Run(t.Context(), command("cmd", "/c", "echo", "%TEST_OF_PACE%"))
		if got := strings.TrimSpace(string(result.Stderr)); err != nil || got != value {
			t.Errorf("%v: got %q, want %q", err, got, value)
		}
	}
}

// atDepth calls do below this number of small stack frames.
func atDepth(frames int, do func()) {
	if frames == 0 {
		do()
		return
	}
	atDepth(frames-1, do)
}

// At a few depths, Go moves the stack just before the system call. Windows must still get the buffer's true address.
func TestGroupHasItsMembersAtEveryStackDepth(t *testing.T) {
	program, err := start(exec.Command(os.Args[0], "sleep"), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer program.finish()

	for depth := range 1000 {
		found := make(chan int)
		go atDepth(depth, func() { found <- len(program.group.members()) })
		if <-found == 0 {
			t.Fatalf("the running program is missing at depth %d", depth)
		}
	}
}
