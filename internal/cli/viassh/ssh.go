// Package viassh reaches pacectl on another machine over ssh, for --via and for the hosts of "pacectl use".
// That machine is called the host. The package either runs a whole command on the host, or sends single requests
// through a relay. The relay is "pacectl relay" on the host, which passes each request to the host's node.
package viassh

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"

	"pace-node/internal/api"
	"pace-node/internal/cli/ui"
	"pace-node/internal/machine/config"
	"pace-node/internal/system/process"
	"pace-node/internal/util/display"
)

const (
	shellErrors     = 126 // an exit status of 126 or more comes from the shell or from ssh, and not from pacectl
	commandNotFound = 127
	sshFailed       = 255

	// macPacectl needs its full path, because macOS gives a command over ssh only the system's own folders.
	macPacectl = "/opt/pace-node/bin/pacectl"

	// encodedPrefix marks an argument that travels in base64. See encodeArguments.
	encodedPrefix = "--encoded="
)

// Link is the workstation's way to a host. It connects when it is first used.
// Several requests of its Caller may run at once, but nothing else may run beside them.
type Link struct {
	Host    string   // empty if the command does not use ssh; with several Hosts, connecting may change it
	Hosts   []string // the voters that "pacectl use" has saved; Host is one of them
	FleetID string   // of the fleet that those voters belong to
	FromUse bool     // Host came from "pacectl use", so hints need no --via
	Flags   []string // flags that name the node on the host
	Stderr  io.Writer
	// OnScreen says that the output of Run goes to a terminal, which the host must not control.
	OnScreen bool

	connecting sync.Mutex // lets one of several concurrent requests connect
	relay      *relay     // nil until the first request
}

// Copy returns a link with the same settings, which is not connected yet.
func (l *Link) Copy() *Link {
	return &Link{Host: l.Host, Hosts: l.Hosts, FleetID: l.FleetID, FromUse: l.FromUse, Flags: l.Flags, Stderr: l.Stderr}
}

// plainArgument matches the words that mean the same to sh, cmd.exe and PowerShell.
// Such a word is a lone "-", or starts with "--", a letter, a digit, "_" or "/". The rest has no special character.
var plainArgument = regexp.MustCompile(`^(-|(--|[\w/])[\w./:@+=-]*)$`)

// encodeArguments returns a command line for an unknown shell. No quoting works in all of them, so it uses base64.
func encodeArguments(args []string) string {
	words := slices.Clone(args)
	for i, word := range words {
		if !plainArgument.MatchString(word) || strings.HasPrefix(word, encodedPrefix) {
			words[i] = encodedPrefix + base64.RawURLEncoding.EncodeToString([]byte(word))
		}
	}
	return strings.Join(words, " ")
}

// DecodeArguments undoes encodeArguments on the --via host. Invalid base64 stays, and fails as an unknown flag.
func DecodeArguments(words []string) []string {
	args := slices.Clone(words)
	for i, word := range words {
		encoded, isEncoded := strings.CutPrefix(word, encodedPrefix)
		if !isEncoded {
			continue
		}
		if decoded, err := base64.RawURLEncoding.DecodeString(encoded); err == nil {
			args[i] = string(decoded)
		}
	}

	// Decode only a command that pacectl has sent over ssh. In a typed command, a pasted machine name such as
	// "--encoded=…" could turn into any flag.
	// This check comes after the decoding, because the argument that it looks for may itself be encoded.
	if !CameOverSSH(args) {
		return words
	}
	return args
}

// CameOverSSH reports whether these are the decoded arguments of a command that another pacectl has sent.
func CameOverSSH(args []string) bool {
	return len(args) > 0 && strings.HasPrefix(args[0], "--reached-via=")
}

// errOnlyRelay is for a login whose forced command is the relay, as in docs/recipes/ci.md.
var errOnlyRelay = errors.New(`it is limited to "pacectl relay"`)

// runner starts ssh with a command line for the host. It returns ssh's exit status and error.
type runner func(command string, stderr io.Writer) (status int, err error)

// Run runs pacectl with args on the host, without a terminal. stdout gets only what that pacectl prints.
// If that pacectl fails, the error is a ui.ExitStatus.
func (l *Link) Run(ctx context.Context, stdout io.Writer, args ...string) error {
	return l.RunWithInput(ctx, "", stdout, args...)
}

// RunWithInput is like Run, and gives that pacectl a standard input.
func (l *Link) RunWithInput(ctx context.Context, input string, stdout io.Writer, args ...string) error {
	if err := l.ChooseHost(ctx); err != nil {
		return err
	}

	shared := &sharedWriter{to: l.Stderr}
	stopNote := noteSlowLogin(l.Host, shared)
	defer stopNote()
	messages := &commandOutput{to: shared}
	defer messages.flush()
	if l.OnScreen {
		screen := &commandOutput{to: stdout}
		defer screen.flush()
		stdout = screen
	}

	marker := rand.Text()
	args = slices.Concat([]string{markerFlag + marker}, l.Flags, args)
	return l.tryPacectl(ctx, args, messages, func(command string, stderr io.Writer) (int, error) {
		ssh := Command(ctx, l.Host, command)
		ssh.Stdin = strings.NewReader(input)
		ssh.Stderr = stderr
		output := &markedOutput{to: stdout, marker: []byte(marker), started: stopNote}
		status, err := runInto(ctx, ssh, output)
		err = cmp.Or(err, output.flush())
		if output.markersSeen > 0 || status == sshFailed || status < 0 {
			return status, err
		}

		// The exit status is not pacectl's. csh reports a missing program with 1, and a forced command may exit with 0.
		printed := strings.TrimSpace(string(output.before))
		if strings.HasSuffix(printed, relayGreeting) {
			return config.ExitRefused, errOnlyRelay
		}
		if printed != "" {
			return commandNotFound, fmt.Errorf("the login did not start it, and printed %s", display.Quote(printed))
		}
		return commandNotFound, errors.New("the login did not start it")
	})
}

// RunInTerminal runs pacectl with args on the host, and gives it a terminal there, so that it can ask questions.
// A person reads the output, so the login shell's own output stays in it.
// If that pacectl fails, the error is a ui.ExitStatus.
func (l *Link) RunInTerminal(ctx context.Context, terminal io.Reader, stdout io.Writer, args ...string) error {
	if err := l.ChooseHost(ctx); err != nil {
		return err
	}

	if err := process.DiscardTyped(terminal); err != nil { // ssh would send it to the host.
		return err
	}

	messages := &commandOutput{to: l.Stderr}
	defer messages.flush()
	args = slices.Concat(l.Flags, args)
	return l.tryPacectl(ctx, args, messages, func(command string, stderr io.Writer) (int, error) {
		// With a terminal, ssh would end each command with "Connection closed", unless it logs only errors.
		ssh := login(ctx, withTerminal, l.Host, command, "-oLogLevel=ERROR")
		ssh.Stdin = terminal
		ssh.Stderr = stderr
		return runInto(ctx, ssh, stdout)
	})
}

// runInto runs ssh, and copies all of its output. Cmd.Run would cut off a slow reader, such as a pager, at WaitDelay.
// The status is -1 if ssh could not start, or if a signal has ended it.
func runInto(ctx context.Context, ssh *exec.Cmd, stdout io.Writer) (status int, err error) {
	output, err := ssh.StdoutPipe()
	if err == nil {
		err = ssh.Start()
	}
	if err != nil {
		return -1, err
	}

	stopWatching := context.AfterFunc(ctx, func() { output.Close() })
	defer stopWatching()
	_, copyErr := io.Copy(stdout, output)
	output.Close()

	if err = ssh.Wait(); errors.Is(err, exec.ErrWaitDelay) {
		err = nil
	}
	return ssh.ProcessState.ExitCode(), cmp.Or(err, copyErr)
}

// ChooseHost sets l.Host to a host that works. A whole command needs that first: when ssh fails, nobody knows whether
// the command has run, so it cannot be retried on the next host. The command then opens an ssh connection of its own.
func (l *Link) ChooseHost(ctx context.Context) error {
	if !l.hasSeveralHosts() {
		return nil
	}
	defer l.Close()
	return l.connect(ctx)
}

// tryPacectl builds the command line for pacectl on the --via host, and passes it to run. If pacectl is not in
// the host's PATH, it retries with the path on macOS. It turns a failure of ssh into an error with advice.
// messages gets the standard error of ssh.
func (l *Link) tryPacectl(ctx context.Context, args []string, messages io.Writer, run runner) error {
	// These flags tell the host how the user has reached it, so that the commands that it suggests work for the user.
	origin := []string{"--reached-via=" + l.Host}
	if l.FromUse {
		origin = append(origin, "--via-from-use")
	}
	arguments := encodeArguments(slices.Concat(origin, args))

	var status int
	var err error
	for _, program := range []string{"pacectl", macPacectl} {
		_ = RetryWhileBusy(ctx, messages, func(stderr io.Writer) error { // The result is in status and err.
			status, err = run(program+" "+arguments, stderr)
			if status != sshFailed { // The command may have run, whatever it has printed.
				return nil
			}
			return err
		})
		if status != commandNotFound {
			break
		}
	}

	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return &api.Failure{Code: api.CodeInterrupted, Exit: config.ExitFailed,
			Reason: "interrupted; anything that " + l.Host + " has started continues",
			Remedy: "To check, run: pacectl status"}
	}
	if errors.Is(err, errOnlyRelay) {
		return ui.Refusal(api.CodePermission, "Use a login that has a shell, such as the one on your workstation.",
			"your login on %s may not run this command, because %v", l.Host, err)
	}
	// ssh has exited with status 0, but writing its output to a local file has failed, for example on a full disk.
	if _, cannotWrite := errors.AsType[*fs.PathError](err); cannotWrite && status == 0 {
		return err
	}
	if status > 0 && status < shellErrors { // pacectl itself has failed, and has already printed why.
		return ui.ExitStatus(status)
	}

	remedy := "Check that this works: ssh " + display.Argument(l.Host)
	if status != sshFailed {
		remedy = "Check that pace-node is installed there, and that this works: ssh " + display.Argument(l.Host) +
			" pacectl --version"
	}
	switch {
	case status == commandNotFound: // The host has answered, so it is not down.
	case l.hasSeveralHosts():
		remedy = "The command may have run. Before you repeat it, run: pacectl log"
	case len(l.Hosts) == 1:
		remedy = "If that voter is down, name others with \"pacectl use HOST...\". " + remedy
	}
	return &api.Failure{
		Code: api.CodeNoAnswer, Exit: config.ExitNoAnswer,
		Reason: fmt.Sprintf("cannot run pacectl on %s over ssh: %v", l.Host, err),
		Remedy: remedy,
	}
}
