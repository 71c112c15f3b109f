package scripts

import (
	"errors"
	"fmt"
	"strings"

	"pace-node/internal/format/clip"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/process"
)

// ExitError is the error of a script that ran and failed.
type ExitError interface {
	error
	ExitCode() int
}

// KilledBySignal is the ExitCode of a script that did not exit.
const KilledBySignal = -1

// AsksForReboot reports whether a script's exit status means "succeeded, but needs a reboot".
func AsksForReboot(err error) bool {
	exit, exited := errors.AsType[ExitError](err)
	return exited && exit.ExitCode() == exitRebootRequired
}

// ErrLeftRunning is the error of a script or command that exited with 0 while its background processes still ran.
func ErrLeftRunning(killed []string) error {
	return fmt.Errorf("its background processes were killed: %s; wait for them, or start them as services",
		listProcesses(killed))
}

// LeftoverNotice returns a line for a program's output that names its killed background processes. It may be "".
func LeftoverNotice(result process.Result) string {
	if len(result.Killed) == 0 {
		return ""
	}
	return fmt.Sprintf("[killed what still ran in the background: %s]\n", listProcesses(result.Killed))
}

// listProcesses joins names into one line.
// It uses only a quarter of clip.MaxError, so that the rest of an error still fits.
func listProcesses(names []string) string {
	return clip.Head(signed.OneLine(strings.Join(names, ", ")), clip.MaxError/4)
}
