package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"pace-node/internal/config"
	"pace-node/internal/host/process"
)

const (
	maxAnswer = 1 << 20
	maxStderr = 4 << 10
)

// The labels of pace_provision_helper_errors_total.
const (
	reasonStart   = "start"
	reasonTimeout = "timeout"
	reasonExit    = "exit"
	reasonOutput  = "output"  // not one JSON document
	reasonInvalid = "invalid" // JSON with the wrong content
)

var errNoHelper = errors.New("there is no helper: set --provision-helper or --provision-default")

// helperError is a helper run without a usable answer. Its text never quotes the helper's output.
type helperError struct {
	reason, text string
	stderr       string // see run.stderr
}

func (e *helperError) Error() string { return e.text }

func helperErrorf(reason, format string, args ...any) error {
	return &helperError{reason: reason, text: fmt.Sprintf(format, args...)}
}

// helper produces answers, from a program or from --provision-default.
type helper struct {
	argv     []string // nil without a program
	timeout  time.Duration
	fallback string // an answer, or the path of one
}

func newHelper(o config.ProvisionConfig) (h helper, err error) {
	h = helper{timeout: o.HelperTimeout, fallback: o.Default}
	if o.Helper != "" {
		if h.argv, err = process.Split(o.Helper, runtime.GOOS == "windows"); err != nil {
			return h, fmt.Errorf("--provision-helper: %w", err)
		}
	}
	if o.Default != "" {
		_, err = h.readDefault()
	}
	return h, err
}

// check returns why run cannot succeed now, or nil.
func (h helper) check() (err error) {
	if h.argv == nil {
		_, err = h.readDefault()
	} else if _, err = exec.LookPath(h.argv[0]); err != nil {
		err = fmt.Errorf("the helper %q cannot be run: %w", h.argv[0], errors.Unwrap(err))
	}
	return err
}

// readDefault reads the default answer. It is not cached, so an operator can edit the file.
func (h helper) readDefault() (*answer, error) {
	if h.fallback == "" {
		return nil, errNoHelper
	}
	text := []byte(h.fallback)
	if !strings.HasPrefix(strings.TrimSpace(h.fallback), "{") {
		f, err := os.Open(h.fallback)
		if err == nil {
			defer f.Close()
			text, err = io.ReadAll(io.LimitReader(f, maxAnswer+1))
		}
		if err != nil {
			return nil, fmt.Errorf("cannot read --provision-default: %w", err)
		}
	}
	a, err := parseAnswer(text)
	if err != nil { // Not wrapped: it must not count as a failure of the helper program.
		return nil, fmt.Errorf("invalid --provision-default: %v", err)
	}
	return a, nil
}

// run returns the answer for one machine.
func (h helper) run(ctx context.Context, input []byte) (a *answer, err error) {
	if h.argv == nil {
		return h.readDefault()
	}
	result, err := process.Run(ctx, process.Command{
		Argv: h.argv, Input: input, Timeout: h.timeout, MaxStdout: maxAnswer, MaxStderr: maxStderr,
	})
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		err = helperErrorf(reasonStart, "%s", cmp.Or(scriptProblem(h.argv[0], err), err.Error()))
	case result.End == process.TimedOut:
		err = helperErrorf(reasonTimeout, "it timed out after %s", h.timeout)
	case result.End == process.OutputTooLarge:
		err = helperErrorf(reasonOutput, "it printed more than 1 MiB")
	case result.Exit != nil: // A script with "#!/usr/bin/env sh\r" starts, and then fails.
		exit := strings.Replace(result.Exit.Error(), "exit status", "exit code", 1)
		err = helperErrorf(reasonExit, "%s", cmp.Or(scriptProblem(h.argv[0], result.Exit), exit))
	default:
		a, err = parseAnswer(result.Stdout)
	}
	if failure, ok := errors.AsType[*helperError](err); ok {
		failure.text = fmt.Sprintf("the helper %q failed: %s", h.argv[0], failure.text)
		if stderr := strings.TrimSpace(process.Redact(string(result.Stderr))); stderr != "" {
			failure.stderr = fmt.Sprintf("; its stderr: %q", oneLine.Replace(stderr))
		}
	}
	return a, err
}

// oneLine keeps a traceback readable when it is quoted.
var oneLine = strings.NewReplacer("\r\n", " / ", "\n", " / ", `"`, "'")
