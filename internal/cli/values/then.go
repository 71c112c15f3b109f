package values

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"time"

	"pace-node/internal/system/process"
)

// thenTimeout ends a command that hangs, because no new values are copied while it runs.
const thenTimeout = 10 * time.Minute

// RunInShell runs a command as a bundle's "then" does: in sh -e, or in PowerShell on Windows.
func RunInShell(ctx context.Context, command string, output io.Writer) error {
	argv := []string{"/bin/sh", "-ec", command}
	if runtime.GOOS == "windows" {
		argv = process.PowerShell(process.WindowsPowerShell(),
			"try { "+command+"\n} catch { $_.ToString(); $LASTEXITCODE = 1 }")
	}

	result, err := process.Run(ctx, process.Command{
		Argv: argv, Timeout: thenTimeout, MergeOutput: true, Log: lossy{output},
	})
	switch {
	case err != nil:
		return err
	case result.End == process.TimedOut:
		return fmt.Errorf("it has not ended within %.0f minutes", thenTimeout.Minutes())
	case result.End != process.Exited:
		return process.ErrInterrupted
	}
	return result.Exit
}

// lossy drops what it cannot write, so that a closed log does not fail the command.
type lossy struct{ io.Writer }

func (w lossy) Write(p []byte) (int, error) {
	_, _ = w.Writer.Write(p)
	return len(p), nil
}
