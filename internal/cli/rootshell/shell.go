// Package rootshell runs scripts as root on another Unix machine, over one login with the system's ssh, and sudo.
// That machine is called the host. It needs no pace-node.
//
// The host may be hacked. So each answer has a size limit and a time limit, and its text is escaped before it is shown.
// Other accounts on the host can see a script's arguments. So a secret must travel only as a script's standard input.
package rootshell

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/viassh"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/util/display"
)

// commandLoop runs on the host: first in the account's sh, and then in root's. %s is the marker, a random word.
//
// It runs only the lines that start with the marker, and drops all other input. So a password that sudo has not asked
// for is never run or stored. Its answers carry the marker too, which sets them apart from what a login shell prints:
//
//	MARKER ready                                         when the loop starts
//	OUTPUT \n MARKER STATUS \n MESSAGES \n MARKER end    after each command
//
// The function run gives a script exactly $1 bytes of input, and drops what the script does not read.
// XDG_CONFIG_HOME hides any "pacectl use" of the host's accounts, so that pacectl talks to the host's own node.
// PATH ends with the folder of the service's program, which may be anywhere if /usr is read-only.
const commandLoop = `{
marker=%s newline='
'
export PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" LC_ALL=C XDG_CONFIG_HOME=/nonexistent
program=$(sed -n 's/^ExecStart="\(.*\)" .*/\1/p' /etc/systemd/system/pace-node-bundle.service 2>/dev/null)
[ -z "$program" ] || PATH=$PATH:${program%%/*}
cd /; umask 022
run() { head -c "$1" | { (set -e; eval "$2"); status=$?; cat >/dev/null; exit $status; }; }
printf '\n%%s ready\n' "$marker"
while IFS= read -r line; do
	case $line in "$marker "*) ;; *) continue ;; esac
	{ messages=$(eval "${line#* }" 2>&1 >&3 3>&-); } 3>&1
	printf '\n%%s %%s\n%%s\n%%s end\n' "$marker" $? "$messages" "$marker"
done
}
`

const (
	// maxAnswer limits all that is kept in memory: a script's output, its messages, and what a login shell prints.
	maxAnswer = 4 << 20
	// exitTimeout is how long ssh may take to end after its input has ended.
	exitTimeout = time.Second
	// sshFailed is the exit status with which ssh reports its own errors.
	sshFailed = 255
)

// stallTimeout is how long a login or a script may go without progress. It exceeds the two minutes that sshd allows for
// a password. It is a variable for the tests.
var stallTimeout = 3 * time.Minute

// CodeNoShell is the code of the failure that Open returns if the login works, but does not start sh, as on Windows.
const CodeNoShell = "no-shell"

// Shell is a running sh on a host. It runs one script at a time. After any error but a ScriptError, it is closed.
type Shell struct {
	Host string // as the user has typed it for ssh, such as admin@alder

	ctx      context.Context
	marker   string
	ssh      *exec.Cmd
	input    io.WriteCloser
	output   io.ReadCloser
	answers  *bufio.Reader
	messages *viassh.LoginMessages
	close    func()
}

// ScriptError is the error of a script that has ended with a status other than 0.
type ScriptError struct {
	Host     string
	Status   int
	Messages string // the script's standard error, as the host has sent it
}

func (e *ScriptError) Error() string {
	if strings.TrimSpace(e.Messages) == "" {
		return fmt.Sprintf("exit status %d", e.Status)
	}
	return e.Host + " says " + display.Quote(e.Messages)
}

// Open logs in to a host, and starts sh as the login account. The shell lasts until Close, or until ctx ends.
// ssh may ask on the terminal about a new host key, or for a password. So open only one shell at a time.
// stderr gets what ssh prints during the login.
func Open(ctx context.Context, name string, stderr io.Writer) (*Shell, error) {
	var shell *Shell
	messages := viassh.WatchLogin(name, stderr)
	err := viassh.RetryWhileBusy(ctx, messages, func(stderr io.Writer) error {
		shell = &Shell{Host: name, ctx: ctx, marker: rand.Text(), messages: messages}
		return shell.start(stderr)
	})
	messages.End()
	if err != nil {
		return nil, err
	}
	return shell, nil
}

func (s *Shell) start(stderr io.Writer) error {
	s.ssh = viassh.Command(s.ctx, s.Host, "sh") // Every login shell understands that, also fish and csh.
	s.ssh.Stderr = stderr
	var inputErr, outputErr error
	s.input, inputErr = s.ssh.StdinPipe()
	s.output, outputErr = s.ssh.StdoutPipe()
	if err := errors.Join(inputErr, outputErr); err != nil {
		return err
	}
	if err := s.ssh.Start(); err != nil {
		return host.WithFix(err, "cannot start ssh: "+err.Error(), "Install the OpenSSH client.")
	}
	s.answers = bufio.NewReaderSize(s.output, 64<<10)
	s.close = sync.OnceFunc(func() {
		s.input.Close()
		s.output.Close()
		killTimer := time.AfterFunc(exitTimeout, func() { _ = s.ssh.Process.Kill() })
		defer killTimer.Stop()
		_ = s.ssh.Wait() // The script that was running reports the failure.
	})

	var printed limitedBuffer
	err := s.exchange(strings.NewReader(s.loop()), func(func()) error {
		_, err := s.readToMarker(&printed)
		return err
	})
	if err == nil || s.ctx.Err() != nil {
		return err
	}

	failure := &api.Failure{Code: api.CodeNoAnswer, Exit: config.ExitNoAnswer,
		Reason: "cannot log in to " + s.Host + " over ssh",
		Remedy: "Check that this works: ssh " + display.Argument(s.Host) + " sh -c id"}
	if status := s.ssh.ProcessState.ExitCode(); status >= 0 && status != sshFailed {
		failure.Code = CodeNoShell
		failure.Reason = "the login on " + s.Host + " does not start sh"
	}
	if len(printed.data) > 0 {
		failure.Reason += ". It printed " + display.Quote(string(printed.data))
	}
	return failure
}

func (s *Shell) loop() string { return fmt.Sprintf(commandLoop, s.marker) }

// Close ends the login. A script that is still running loses its input, and is not killed. Close may be called again.
func (s *Shell) Close() { s.close() }

// Run runs a script with "set -e", and returns its standard output, even after a ScriptError.
// input is the script's standard input. Put every value into a script with host.ShellQuote.
func (s *Shell) Run(script, input string) ([]byte, error) {
	var output limitedBuffer
	// Output does not count as progress here, or a host could send one byte a minute for ever.
	err := s.run(script, strings.NewReader(input), int64(len(input)), func(func()) io.Writer { return &output })
	return output.data, err
}

// Stream is Run for data of any size. input must have exactly size bytes. The caller must limit what output accepts.
// If output is nil, the script's output is dropped, and has the limits of Run.
func (s *Shell) Stream(script string, input io.Reader, size int64, output io.Writer) error {
	if output == nil {
		return s.run(script, input, size, func(func()) io.Writer { return &limitedBuffer{} })
	}
	return s.run(script, input, size, func(progress func()) io.Writer { return progressWriter{output, progress} })
}

func (s *Shell) run(script string, input io.Reader, size int64, output func(progress func()) io.Writer) error {
	command := s.commandLine(fmt.Sprintf("run %d %s", size, quoteOnOneLine(script)))
	var result *ScriptError
	err := s.exchange(io.MultiReader(command, &exactReader{input, size}), func(progress func()) error {
		status, err := s.readToMarker(output(progress))
		if err == nil {
			result, err = s.readResult(status)
		}
		return err
	})
	if err == nil && result != nil {
		return result
	}
	return err
}

// commandLine returns the input that makes commandLoop run a command. Its first newline ends any line of stray input.
func (s *Shell) commandLine(command string) io.Reader {
	return strings.NewReader("\n" + s.marker + " " + command + "\n")
}

func quoteOnOneLine(text string) string {
	return strings.ReplaceAll(host.ShellQuote(text), "\n", `'"$newline"'`)
}

// exchange sends input while receive reads the answer. It fails if neither makes progress for stallTimeout.
func (s *Shell) exchange(input io.Reader, receive func(progress func()) error) error {
	var stalled atomic.Bool
	timer := time.AfterFunc(stallTimeout, func() {
		stalled.Store(true)
		s.Close() // Only closing the pipes ends a blocked read or write.
	})
	defer timer.Stop()
	progress := func() { timer.Reset(stallTimeout) }
	stopWatching := context.AfterFunc(s.ctx, s.Close)
	defer stopWatching()

	sent := make(chan error, 1)
	go func() {
		_, err := io.Copy(progressWriter{s.input, progress}, input)
		if err != nil {
			s.input.Close() // The host would wait for the rest.
		}
		sent <- err
	}()
	receiveErr := receive(progress)
	if receiveErr != nil {
		s.Close()
	}
	sendErr := <-sent
	if receiveErr == nil && sendErr == nil {
		return nil
	}

	s.Close()
	failure := &api.Failure{Code: api.CodeNoAnswer, Exit: config.ExitNoAnswer, Remedy: "Run the command again."}
	switch {
	case s.ctx.Err() != nil:
		failure.Code = api.CodeInterrupted
		failure.Exit = config.ExitFailed
		failure.Reason = "interrupted"
	case stalled.Load():
		failure.Reason = s.Host + " has not answered for " + display.Span(stallTimeout)
	case errors.Is(sendErr, errInput):
		return sendErr
	case errors.Is(receiveErr, errInvalidAnswer):
		failure.Reason = s.Host + " has sent " + receiveErr.Error()
	case receiveErr != nil && !errors.Is(receiveErr, errDisconnected):
		return receiveErr // The caller's output has failed.
	default:
		failure.Reason = "the ssh connection to " + s.Host + " has ended"
		if last := s.messages.LastLine(); last != "" {
			failure.Reason += ": " + display.Quote(last)
		}
	}
	return failure
}

var (
	errDisconnected  = errors.New("disconnected")
	errInvalidAnswer = errors.New("an answer that is invalid or too large")
	errInput         = errors.New("cannot read what to send")
)

// readToMarker copies the host's output up to the next marker, and returns the word after that marker.
func (s *Shell) readToMarker(output io.Writer) (word string, err error) {
	marker := []byte("\n" + s.marker + " ")
	for {
		_, readErr := s.answers.Peek(len(marker))
		window, _ := s.answers.Peek(s.answers.Buffered())
		before, _, found := bytes.Cut(window, marker)
		if !found && readErr == nil {
			before = window[:len(window)-len(marker)+1] // The rest may be the start of a marker.
		}
		if _, err := output.Write(before); err != nil {
			return "", err
		}
		if readErr != nil {
			return "", errDisconnected
		}

		_, _ = s.answers.Discard(len(before)) // These bytes are in the buffer, so that cannot fail.
		if found {
			break
		}
	}

	_, _ = s.answers.Discard(len(marker))
	line, err := s.answers.ReadSlice('\n')
	if err != nil {
		return "", errDisconnected
	}
	return strings.TrimSpace(string(line)), nil
}

// readResult reads the rest of an answer, after the marker with the exit status. failure is nil for the status 0.
func (s *Shell) readResult(statusWord string) (failure *ScriptError, err error) {
	status, err := strconv.Atoi(statusWord)
	if err != nil {
		return nil, errInvalidAnswer
	}
	var messages limitedBuffer
	if _, err := s.readToMarker(&messages); err != nil || status == 0 {
		return nil, err
	}
	return &ScriptError{Host: s.Host, Status: status, Messages: string(messages.data)}, nil
}
