// Package remote reaches pacectl on another machine over ssh, for --via and for the hosts of "pacectl use".
// That machine is called the host. The package either runs a whole command on the host, or sends single requests
// through a relay. The relay is "pacectl relay" on the host, which passes each request to the host's node.
package remote

import (
	"context"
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
	"syscall"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/host"
)

const (
	shellErrors     = 126 // an exit status of 126 or more comes from the shell or from ssh, and not from pacectl
	commandNotFound = 127

	// macPacectl needs its full path, because macOS gives a command over ssh only the system's own folders.
	macPacectl = "/opt/pace-node/bin/pacectl"

	// encodedPrefix marks an argument that travels in base64. See encodeArguments.
	encodedPrefix = "--encoded="

	connectTimeout = "-oConnectTimeout=10" // seconds
	onlyErrors     = "-oLogLevel=ERROR"    // With a terminal, ssh would end each command with "Connection closed".

	// Each of these is three options of ssh in one word:
	//   - -a turns off agent forwarding, because the host could sign bundles with the agent.
	//   - -t asks for a terminal, and -T for none.
	//   - -oServerAliveInterval=15 probes a silent host every 15 seconds. ssh gives up after about a minute.
	withTerminal    = "-atoServerAliveInterval=15"
	withoutTerminal = "-aToServerAliveInterval=15"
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

	connecting sync.Mutex // lets one of several concurrent requests connect
	relay      *relay     // nil until the first request
}

// Copy returns a link with the same settings, which is not connected yet.
func (l *Link) Copy() *Link {
	return &Link{Host: l.Host, Hosts: l.Hosts, FleetID: l.FleetID, FromUse: l.FromUse, Flags: l.Flags, Stderr: l.Stderr}
}

// ExitStatus is the error of a pacectl that has already printed its result.
type ExitStatus int

func (s ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(s)) }

// These match lines of "ssh -G", which prints the user's ssh settings for a host.
var (
	noConnectTimeout = regexp.MustCompile(`(?m)^connecttimeout none\b`)
	sshProxy         = regexp.MustCompile(`(?m)^proxy(jump|command) `)
)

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

// Run runs pacectl with args on the host, without a terminal. If that pacectl fails, the error is its ExitStatus.
func (l *Link) Run(ctx context.Context, input string, stdout io.Writer, args ...string) error {
	return l.runOnce(ctx, args, func(command string) (int, error) {
		return l.runOverSSH(ctx, withoutTerminal, command, strings.NewReader(input), stdout)
	})
}

// RunInTerminal runs pacectl with args on the host, and gives it a terminal there, so that it can ask questions.
// If that pacectl fails, the error is its ExitStatus.
func (l *Link) RunInTerminal(ctx context.Context, terminal io.Reader, stdout io.Writer, args ...string) error {
	return l.runOnce(ctx, args, func(command string) (int, error) {
		return l.runOverSSH(ctx, withTerminal, command, terminal, stdout)
	})
}

func (l *Link) runOnce(ctx context.Context, args []string, run func(command string) (status int, err error)) error {
	// When ssh fails, nobody knows whether the command has run. So the command cannot be retried on the next host.
	// Choose a host first: connect sets l.Host to one that works. The command then opens an ssh connection of its own.
	if l.hasSeveralHosts() {
		if err := l.connect(ctx); err != nil {
			return err
		}
		l.Close()
	}

	return l.tryPacectl(ctx, args, run)
}

// tryPacectl builds the command line for pacectl on the --via host, and passes it to run. If pacectl is not in
// the host's PATH, it retries with the path on macOS. It turns a failure of ssh into an error with advice.
func (l *Link) tryPacectl(ctx context.Context, args []string, run func(command string) (status int, err error)) error {
	// These flags tell the host how the user has reached it, so that the commands that it suggests work for the user.
	origin := []string{"--reached-via=" + l.Host}
	if l.FromUse {
		origin = append(origin, "--via-from-use")
	}

	arguments := encodeArguments(slices.Concat(origin, l.Flags, args))
	status, err := run("pacectl " + arguments)
	if status == commandNotFound {
		status, err = run(macPacectl + " " + arguments)
	}

	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return &api.Failure{Code: "interrupted", Exit: config.ExitFailed,
			Reason: "interrupted; anything that " + l.Host + " has started continues",
			Remedy: "To check, run: pacectl status"}
	}
	// ssh has exited with status 0, but writing its output to a local file has failed, for example on a full disk.
	if _, cannotWrite := errors.AsType[*fs.PathError](err); cannotWrite && status == 0 {
		return err
	}
	if status > 0 && status < shellErrors { // pacectl itself has failed, and has already printed why.
		return ExitStatus(status)
	}

	remedy := "Check that pace-node is installed there, and that this works: ssh " + host.ShellQuote(l.Host)
	if l.hasSeveralHosts() {
		remedy = "The command may have run. Before you repeat it, run: pacectl log"
	} else if len(l.Hosts) == 1 {
		remedy = "If that voter is down, name others with \"pacectl use HOST...\". " + remedy
	}
	return &api.Failure{
		Code: api.CodeNoAnswer, Exit: config.ExitNoAnswer,
		Reason: fmt.Sprintf("cannot run pacectl on %s over ssh: %v", l.Host, err),
		Remedy: remedy,
	}
}

// sshCommand returns the ssh that runs command on the --via host.
func (l *Link) sshCommand(ctx context.Context, options, command string) *exec.Cmd {
	args := []string{options, "--", l.Host, command}
	if l.needsConnectTimeout(ctx) {
		args = slices.Insert(args, 1, connectTimeout)
	}
	if options == withTerminal {
		args = slices.Insert(args, 1, onlyErrors)
	}
	ssh := SSH(ctx, args...)
	ssh.Stderr = l.Stderr
	return ssh
}

// SSH returns an ssh that ends with ctx.
func SSH(ctx context.Context, args ...string) *exec.Cmd {
	ssh := exec.CommandContext(ctx, "ssh", args...)
	// Try SIGTERM first, because SIGKILL would leave the terminal without echo. Windows can only kill.
	ssh.Cancel = func() error {
		if ssh.Process.Signal(syscall.SIGTERM) == nil {
			return nil
		}
		return ssh.Process.Kill()
	}
	return ssh
}

// needsConnectTimeout reports whether ssh would wait for a dead host as long as the system does, which takes minutes.
// It is false if the user has set ConnectTimeout. It is also false with a proxy, whose password prompt could time out.
func (l *Link) needsConnectTimeout(ctx context.Context) bool {
	settings, err := exec.CommandContext(ctx, "ssh", "-G", "-T", "--", l.Host).Output()
	return err == nil && noConnectTimeout.Match(settings) && !sshProxy.Match(settings)
}

func (l *Link) runOverSSH(ctx context.Context, options, command string, in io.Reader, out io.Writer) (int, error) {
	ssh := l.sshCommand(ctx, options, command)
	ssh.Stdin = in
	ssh.Stdout = out
	err := ssh.Run()
	return ssh.ProcessState.ExitCode(), err
}
