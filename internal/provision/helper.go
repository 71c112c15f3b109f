package provision

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"runtime"
	"time"

	"pace-node/internal/process"
)

// RunHelper runs a helper for one machine: input on stdin, one document from stdout. It returns when the helper itself
// has ended; whatever it left in its group is ended with it, and a process that left the group and holds the pipe is not
// waited for. At the deadline the whole group is ended. A cancelled ctx ends it at once.
func RunHelper(ctx context.Context, command string, timeout time.Duration, input []byte) (*Answer, *Failure) {
	argv, err := process.Split(command, runtime.GOOS == "windows")
	if err != nil {
		return nil, fail(ReasonMissing, fmt.Sprintf("the helper cannot be run: %v; fix --provision-helper", err))
	}
	stdout, stderr, failure := runProcess(ctx, argv, timeout, input)
	if failure != nil {
		return nil, failure
	}
	answer, failure := ParseAnswer(stdout)
	if failure != nil {
		failure.Text = "the helper " + quote(argv[0]) + " gave no usable answer: " + failure.Text
		failure.Output = stderrText(stderr)
		return nil, failure
	}
	return answer, nil
}

func runProcess(ctx context.Context, argv []string, timeout time.Duration, input []byte) (stdout, stderr []byte, failure *Failure) {
	name := "the helper " + quote(argv[0])
	if ctx.Err() != nil {
		return nil, nil, fail(ReasonCancelled, name+" was cancelled before it started")
	}
	r, err := process.Run(ctx, process.Command{Argv: argv, Input: input, Timeout: timeout, MaxStdout: MaxStdout, MaxStderr: MaxStderr})
	stdout, stderr = r.Stdout, r.Stderr
	switch {
	case err != nil:
		failure = startFailure(name, argv[0], err)
	case r.End == process.EndTimeout:
		failure = fail(ReasonTimeout, fmt.Sprintf("%s timed out after %s", name, timeout))
		failure.Output = stderrText(stderr)
	case r.End == process.EndCancelled:
		failure = fail(ReasonCancelled, name+" was cancelled")
	case r.End == process.EndTooMuch:
		failure = fail(ReasonTooLarge, name+" printed more than 1 MiB on stdout")
		failure.Output = stderrText(stderr)
	case r.Exit != nil:
		failure = fail(ReasonExit,
			fmt.Sprintf("%s ended with %s; its stdout was not used", name, process.ExitText(r.Exit)))
		if problem := scriptProblem(argv[0], r.Exit); problem != "" { // "#!/usr/bin/env sh\r" starts, then fails
			failure.Text += "; " + problem
		}
		failure.Output = stderrText(stderr)
	}
	return stdout, stderr, failure
}

func startFailure(name, program string, err error) *Failure {
	if problem := scriptProblem(program, err); problem != "" {
		return fail(ReasonStart, name+" cannot be run: "+problem)
	}
	reason := ReasonStart
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		reason = ReasonMissing
	}
	return fail(reason, fmt.Sprintf("%s cannot be run (%v): set --provision-helper to a program that exists here and that this service may run", name, cause(err)))
}
