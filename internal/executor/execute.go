package executor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"pace-node/internal/format/signed"
	"pace-node/internal/system/process"
)

// slotDir, in Home.Dir, holds the files of the script that is running. See process.Slot.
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

// slot returns the process.Slot, which runs a script so that it survives a restart of this process.
// The next process can then collect the script's result. The slot identifies the script by its path.
func (a *applier) slot() process.Slot {
	return process.Slot{Dir: filepath.Join(a.home.Dir, slotDir), Boot: a.Power.BootID()}
}

// execute runs a script in its folder. Processes that the script leaves in the background are killed after a few
// seconds. If that happens to apply or undo, the script counts as failed, because its work is unfinished.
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

		ReportLeftovers: true,
		ReportDaemons:   a.ownCgroup, // In a shared cgroup, other programs would look like the script's daemons.
	}

	// Only the standard output of the facts script counts. Otherwise a warning would be read as an invalid fact.
	isFacts := strings.HasPrefix(filepath.Base(script), signed.FactsScript)
	if isFacts {
		command.MergeOutput = false
		command.MaxStdout = maxFactsStdout
	}

	// The slot lets a script outlive the node. Under systemd, this code runs in the root unit, a separate service that
	// runs the scripts as root. That service keeps running when the node restarts, so it needs no slot.
	// check, ready and facts need no slot either: after a restart, an old result would prove nothing.
	var result process.Result
	isReadOnly := onlyLooks(filepath.Base(script))
	if a.home.RootUnit || isReadOnly {
		result, err = process.Run(ctx, command)
	} else {
		result, err = a.slot().Run(ctx, script, command)
	}
	if err != nil {
		return err
	}

	// runScript returns only the end that the recorder keeps, and endWith replaces that end with the standard output.
	// The call is deferred, so that the leftoverNotice below does not become part of the facts.
	if log, isRecorder := out.(*recorder); isRecorder && isFacts {
		defer log.endWith(result.Stdout)
	}

	switch {
	case result.End == process.OutputTooLarge:
		return errors.New("it printed too much, and was killed")
	case result.End != process.Exited: // ctx has timed out or was cancelled.
		return ctx.Err()
	case result.Exit != nil && !asksForReboot(result.Exit):
		return result.Exit // Add no notice, because the last line of the output is the script's error message.
	case len(result.Killed) > 0 && !isReadOnly:
		return errLeftRunning(result.Killed)
	}
	fmt.Fprint(out, leftoverNotice(result))
	return result.Exit // nil, or the exit status that asks for a reboot
}

// asksForReboot reports whether a script's exit status means "succeeded, but needs a reboot".
func asksForReboot(err error) bool {
	exit, exited := errors.AsType[exitError](err)
	return exited && exit.ExitCode() == exitRebootRequired
}

// errLeftRunning is the error of a script or command that exited with 0 while its background processes still ran.
func errLeftRunning(killed []string) error {
	return fmt.Errorf("its background processes were killed: %s; wait for them, or start them as services",
		listProcesses(killed))
}

// leftoverNotice returns lines for a program's output that name the processes which it left behind. It may be "".
func leftoverNotice(result process.Result) (notice string) {
	if len(result.Killed) > 0 {
		notice += fmt.Sprintf("[killed what still ran in the background: %s]\n", listProcesses(result.Killed))
	}
	if len(result.Daemons) > 0 {
		notice += fmt.Sprintf("[still running, and will be killed: %s; to keep a daemon, start it as a service]\n",
			listProcesses(result.Daemons))
	}
	return notice
}

// listProcesses joins names into one line. It uses only a quarter of maxError, so that the rest of an error still fits.
func listProcesses(names []string) string {
	return head(signed.OneLine(strings.Join(names, ", ")), maxError/4)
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

	// Another goroutine may have forked a child while the script was being unpacked. That child holds the script open
	// for writing until it calls exec, and running the script would fail meanwhile (go.dev/issue/22315).
	// Taking ForkLock waits for such forks. Only the wait matters: the lock protects nothing below.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()

	// The service's own umask may be 077, which would hide every file that the script installs.
	return []string{"/bin/sh", "-c", `umask 022 && exec "$0"`, script}, checkInterpreter(script)
}

// checkInterpreter refuses a text file that names no existing interpreter. The shell would guess, and run it itself.
func checkInterpreter(script string) error {
	file, err := os.Open(script)
	if err != nil {
		return err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, signed.MaxSmallFile)) // A script may be a program of any size.
	if err != nil {
		return err
	}
	if bytes.IndexByte(content, 0) >= 0 { // a binary
		return nil
	}

	firstLine, _, _ := strings.Cut(string(content), "\n")
	command, hasShebang := strings.CutPrefix(firstLine, "#!")
	words := strings.Fields(command)
	if !hasShebang || len(words) == 0 {
		return errNoInterpreter
	}
	if strings.HasSuffix(firstLine, "\r") { // a line ending of Windows
		return errNoInterpreter
	}

	// A relative path is not checked. It starts at the script's folder, which is not the current folder here.
	interpreter := words[0]
	if _, err := os.Stat(interpreter); err != nil && filepath.IsAbs(interpreter) {
		return errNoInterpreter
	}
	return nil
}
