package bundle

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"pace-node/internal/host/process"
)

// slotDir, in Home.Dir, belongs to the script that is running.
const slotDir = "running"

// exitError is the error of a script that ran and failed.
type exitError interface {
	error
	ExitCode() int
}

// killedBySignal is the ExitCode of a script that did not exit.
const killedBySignal = -1

var errNoInterpreter = errors.New(
	"its interpreter was not found; use a first line such as #!/bin/sh, and Unix line endings")

// slot holds the script that may outlive this process, under its path.
func (a *applier) slot() process.Slot {
	return process.Slot{Dir: filepath.Join(a.home.Dir, slotDir), Boot: a.Power.BootID()}
}

// execute runs a script in its folder. Processes that the script leaves in the background are killed,
// after they have had the time to pass on its output.
// If the node stops, apply and undo keep running, and the same call in the next node returns their result.
func (a *applier) execute(ctx context.Context, script string, env []string, out io.Writer) error {
	if err := a.home.CheckMount(); err != nil {
		return err
	}
	argv, err := commandLine(script)
	if err != nil {
		return err
	}
	command := process.Command{
		Argv:        argv,
		Dir:         filepath.Dir(script),
		Env:         env,
		Timeout:     math.MaxInt64, // ctx has the deadline
		MergeOutput: true,
		Log:         out,
	}

	// The root unit outlives the node anyway, and an old result of check proves nothing.
	var result process.Result
	if a.home.RootUnit || strings.HasPrefix(filepath.Base(script), checkScript) {
		result, err = process.Run(ctx, command)
	} else {
		result, err = a.slot().Run(ctx, script, command)
	}
	if err != nil {
		return err
	}

	switch result.End {
	case process.Exited:
		return result.Exit
	case process.OutputTooLarge:
		return errors.New("it printed too much, and was killed")
	default:
		return ctx.Err()
	}
}

// commandLine returns the command that runs a script from within its folder.
func commandLine(script string) ([]string, error) {
	name := filepath.Base(script)
	system := filepath.Join(os.Getenv("SystemRoot"), "System32")
	switch filepath.Ext(name) {
	case ".ps1":
		return powerShell(filepath.Join(system, "WindowsPowerShell", "v1.0", "powershell.exe"), name), nil
	case ".cmd":
		return []string{filepath.Join(system, "cmd.exe"), "/d", "/c", `.\` + name}, nil
	}

	// A child forked during unpacking holds the script open until it calls exec, so wait for it: go.dev/issue/22315.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()

	// The service's own umask may be 077, which would hide every file that the script installs.
	return []string{"/bin/sh", "-c", `umask 022 && exec "$0"`, script}, checkInterpreter(script)
}

// powerShell returns a command that fails if a cmdlet fails, or the script's last program. -File ignores both.
func powerShell(program, script string) []string {
	statements := []string{
		"$ErrorActionPreference = 'Stop'",
		"$ProgressPreference = 'SilentlyContinue'",
		"try { [Console]::OutputEncoding = [Text.UTF8Encoding]::new() } catch {}",
		// The status shows the last line. In PowerShell's own report, that is only the error's id.
		"try { ./" + script + " } catch { $_.InvocationInfo.PositionMessage; $_.ToString(); exit 1 }",
		"exit $LASTEXITCODE",
	}
	return []string{
		program, "-NoProfile", "-NonInteractive", "-ExecutionPolicy", "Bypass",
		"-Command", strings.Join(statements, "; "),
	}
}

// checkInterpreter refuses a text file that names no existing interpreter. The shell would guess, and run it itself.
func checkInterpreter(script string) error {
	content, err := os.ReadFile(script)
	if err != nil {
		return err
	}
	if isBinary := bytes.IndexByte(content, 0) >= 0; isBinary {
		return nil
	}

	firstLine, _, _ := strings.Cut(string(content), "\n")
	command, hasShebang := strings.CutPrefix(firstLine, "#!")
	words := strings.Fields(command)
	if !hasShebang || len(words) == 0 || strings.HasSuffix(firstLine, "\r") {
		return errNoInterpreter
	}
	if _, err := os.Stat(words[0]); err != nil && filepath.IsAbs(words[0]) {
		return errNoInterpreter
	}
	return nil
}
