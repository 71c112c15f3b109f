//go:build linux && packages

// Package kit runs Debian containers and Wine in private namespaces, for the tests of the packages.
// Run test/packages/prepare.sh first.
package kit

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The versions that prepare.sh builds.
const (
	Old  = "0.0.1" // is compressed like a release, so it installs more slowly than the others
	New  = "0.0.2"
	Next = "0.0.3" // has one more state change than the others
)

// timeout bounds each command and each wait. It is generous, so that a busy machine fails no test.
const timeout = 6 * time.Minute

// Root is the repository's root, relative to a test package.
const Root = "../../../"

// Prepared returns the one output of prepare.sh that matches a pattern.
func Prepared(t *testing.T, pattern string) string {
	t.Helper()
	pattern, err := filepath.Abs(Root + "build/testhosts/" + pattern)
	Must(t, err)
	found, _ := filepath.Glob(pattern)
	if len(found) != 1 {
		t.Fatalf("%d files match %s; run test/packages/prepare.sh", len(found), pattern)
	}
	return found[0]
}

// Must stops the test if err is not nil.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Poll calls check until it succeeds. On timeout it reports the last output.
func Poll(t *testing.T, what string, check func() (output string, ok bool)) string {
	t.Helper()
	deadline := time.Now().Add(timeout)

	// Each check starts several processes. Back off, so that waiting tests leave the processors to the others.
	for pause := 100 * time.Millisecond; ; pause = min(pause*5/4, time.Second) {
		output, ok := check()
		if ok {
			return output
		}
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s\n%s", what, output)
		}
		time.Sleep(pause)
	}
}

// Result is a finished command. Its checks return it, so they can be chained.
type Result struct {
	Output string // stdout and stderr, trimmed
	Status int

	t       *testing.T
	command string
}

// Exec runs a program on this machine. If env is nil, the program inherits the environment.
func Exec(t *testing.T, env []string, args ...string) Result {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	// Use a file, because a daemon that the program starts would hold a pipe open.
	file, err := os.CreateTemp("", "pace-output-")
	Must(t, err)
	defer os.Remove(file.Name())
	defer file.Close()

	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = env, file, file
	runErr := cmd.Run()
	output, err := os.ReadFile(file.Name())
	Must(t, err)
	if cmd.ProcessState == nil || ctx.Err() != nil {
		t.Fatalf("%q: %v\n%s", args, errors.Join(runErr, ctx.Err()), output)
	}

	text := strings.TrimSpace(strings.ReplaceAll(string(output), "\r\n", "\n"))
	return Result{text, cmd.ProcessState.ExitCode(), t, strings.Join(args, " ")}
}

// Exits stops the test unless the command had this exit status.
func (r Result) Exits(status int) Result {
	r.t.Helper()
	if r.Status != status {
		r.t.Fatalf("%s: status %d, want %d\n%s", r.command, r.Status, status, r.Output)
	}
	return r
}

// Fails stops the test if the command succeeded.
func (r Result) Fails() Result {
	r.t.Helper()
	if r.Status == 0 {
		r.t.Fatalf("%s: succeeded, want an error\n%s", r.command, r.Output)
	}
	return r
}

// Prints checks that the output is exactly these lines.
func (r Result) Prints(lines ...string) Result {
	r.t.Helper()
	if want := strings.Join(lines, "\n"); r.Output != want {
		r.t.Errorf("%s printed:\n%s\nwant:\n%s", r.command, r.Output, want)
	}
	return r
}

// Contains checks that the output contains each part.
func (r Result) Contains(parts ...string) Result {
	r.t.Helper()
	for _, part := range parts {
		if !strings.Contains(r.Output, part) {
			r.t.Errorf("%s: missing %q in:\n%s", r.command, part, r.Output)
		}
	}
	return r
}

// Omits checks that the output does not contain part.
func (r Result) Omits(part string) Result {
	r.t.Helper()
	if strings.Contains(r.Output, part) {
		r.t.Errorf("%s: unexpected %q in:\n%s", r.command, part, r.Output)
	}
	return r
}

// Field keeps only the values of the lines "name value".
func (r Result) Field(name string) Result {
	var values []string
	for line := range strings.Lines(r.Output) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(line), name+" "); ok {
			values = append(values, value)
		}
	}
	r.Output = strings.Join(values, "\n")
	return r
}

// Changes checks the changes that --install-service or --uninstall-service reported.
func (r Result) Changes(changes ...string) Result {
	r.t.Helper()
	r.Field("changed").Prints(changes...)
	return r
}

// onlyChild returns the process id of a process's only child, or "" if it has none.
func onlyChild(pid string) string {
	child, _ := os.ReadFile("/proc/" + pid + "/task/" + pid + "/children")
	return strings.TrimSpace(string(child))
}

func needRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
}
