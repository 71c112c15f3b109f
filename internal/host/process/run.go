// Package process runs a helper or a bundle's script, without a shell, and limits its time and output.
// The program gets its own process group (a job object on Windows), so its children end with it.
package process

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"time"
)

// Command is a program to run.
type Command struct {
	Argv        []string
	Dir         string
	Env         []string // nil means Environment(os.Environ())
	Input       []byte
	Timeout     time.Duration
	MaxStdout   int  // a program that prints more bytes is killed; 0 discards stdout
	MaxStderr   int  // bytes to keep from the end of stderr
	MergeOutput bool // sends stdout to stderr, like 1>&2
}

// End is why a program ended.
type End uint8

// The values of End.
const (
	Exited End = iota
	TimedOut
	Canceled
	OutputTooLarge // it exceeded MaxStdout
)

// Result describes a program that has ended.
type Result struct {
	End            End
	Exit           error // with Exited: nil for status 0
	Stdout, Stderr []byte
}

// Run runs a program, and then kills what is left of its group. An error means that the program did not start.
func Run(ctx context.Context, c Command) (Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stdout, stderr := &head{limit: c.MaxStdout, onFull: cancel}, &tail{limit: c.MaxStderr}

	cmd := exec.Command(c.Argv[0], c.Argv[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.Stderr = c.Dir, c.Env, bytes.NewReader(c.Input), stderr
	cmd.WaitDelay = time.Second // A process that left the group may keep the pipes open.
	if c.Env == nil {
		cmd.Env = Environment(os.Environ())
	}
	if c.MergeOutput {
		cmd.Stdout = stderr
	} else if c.MaxStdout > 0 {
		cmd.Stdout = stdout
	}
	prepare(cmd)
	if err := cmd.Start(); err != nil {
		return Result{}, err
	}
	group, err := adopt(cmd)
	if err != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		return Result{}, fmt.Errorf("cannot create a process group: %w", err)
	}
	defer group.close()

	exited := make(chan struct{})
	go func() {
		awaitExit(cmd)
		close(exited)
	}()
	var r Result
	select {
	case <-exited:
	case <-time.After(c.Timeout):
		r.End = TimedOut
	case <-ctx.Done():
		r.End = Canceled
	}
	group.kill() // This must come before Wait, which frees the process id for reuse.
	<-exited
	if err := cmd.Wait(); stdout.full {
		r.End = OutputTooLarge
	} else if r.End == Exited && !errors.Is(err, exec.ErrWaitDelay) {
		r.Exit = err
	}
	r.Stdout, r.Stderr = stdout.data, stderr.data
	return r, nil
}

var privateVariable = regexp.MustCompile(`(?i)^(PACE_|NOTIFY_SOCKET=|WATCHDOG_|LISTEN_|CREDENTIALS_DIRECTORY=)`)

// Environment returns env without the variables of the node and its service manager.
// With them, a program could read the node's secrets, or report to systemd in its name.
func Environment(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), privateVariable.MatchString)
}

// head keeps the first bytes written to it.
type head struct {
	limit  int
	onFull func()
	data   []byte
	full   bool
}

func (h *head) Write(p []byte) (int, error) {
	room := h.limit - len(h.data)
	h.data = append(h.data, p[:min(room, len(p))]...)
	if len(p) > room {
		h.full = true
		h.onFull()
	}
	return len(p), nil
}

// tail keeps the last bytes written to it.
type tail struct {
	limit int
	data  []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.data = append(t.data, p...)
	t.data = t.data[max(len(t.data)-t.limit, 0):]
	return len(p), nil
}
