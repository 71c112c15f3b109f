package cli

import (
	"encoding/base64"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/host"
)

const (
	shellErrors     = 126 // from here on, an exit status comes from the shell or from ssh
	commandNotFound = 127

	// macPacectl needs its full path, because macOS gives a command over ssh only the system's own folders.
	macPacectl = "/opt/pace-node/bin/pacectl"

	encodedPrefix = "--encoded="

	connectTimeout = "-oConnectTimeout=10" // seconds
)

// Lines that ssh -G prints.
var (
	noConnectTimeout = regexp.MustCompile(`(?m)^connecttimeout none\b`)
	sshProxy         = regexp.MustCompile(`(?m)^proxy(jump|command) `)
)

// plainArgument matches the words that mean the same to sh, cmd.exe and PowerShell.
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

// decodeArguments undoes encodeArguments on the --via host. Invalid base64 stays, and fails as an unknown flag.
func decodeArguments(words []string) []string {
	args := slices.Clone(words)
	for i, word := range words {
		encoded, isEncoded := strings.CutPrefix(word, encodedPrefix)
		if decoded, err := base64.RawURLEncoding.DecodeString(encoded); isEncoded && err == nil {
			args[i] = string(decoded)
		}
	}

	// Only a command that pacectl sent over ssh starts with this flag. Decode no other command, because a pasted
	// machine name such as "--encoded=…" could turn into any flag.
	if len(args) == 0 || !strings.HasPrefix(args[0], "--reached-via=") {
		return words
	}
	return args
}

// ssh runs pacectl with args on the --via host. If stdin is nil, the remote command gets this process's input and
// terminal. If the remote command fails, the error is its exitStatus.
func (a *app) ssh(stdin io.ReadSeeker, stdout io.Writer, args ...string) error {
	// When ssh fails, nobody knows whether the command has run. So choose the host first, and run it only once.
	if a.hasSeveralHosts() {
		if err := a.connect(); err != nil {
			return err
		}
		a.disconnect()
	}

	return a.tryPacectl(args, func(command string) (int, error) { return a.runOverSSH(command, stdin, stdout) })
}

// tryPacectl builds the command line for pacectl on the --via host, and passes it to run. If pacectl is not in
// the host's PATH, it retries with the path on macOS. It turns a failure of ssh into an error with advice.
func (a *app) tryPacectl(args []string, run func(command string) (status int, err error)) error {
	origin := []string{"--reached-via=" + a.via}
	if a.viaFromUse {
		origin = append(origin, "--via-from-use")
	}

	arguments := encodeArguments(slices.Concat(origin, a.nodeFlags, args))
	status, err := run("pacectl " + arguments)
	if status == commandNotFound {
		status, err = run(macPacectl + " " + arguments)
	}

	if err == nil {
		return nil
	}
	if a.ctx.Err() != nil {
		return &api.Failure{Code: "interrupted", Exit: config.ExitFailed,
			Reason: "interrupted; anything that " + a.via + " has started continues",
			Remedy: "To check, run: pacectl status"}
	}
	if status > 0 && status < shellErrors {
		return exitStatus(status)
	}

	remedy := "Check that pace-node is installed there, and that this works: ssh " + host.ShellQuote(a.via)
	if a.hasSeveralHosts() {
		remedy = "The command may have run. Before you repeat it, run: pacectl log"
	} else if len(a.hosts) == 1 {
		remedy = "If that voter is down, name others with \"pacectl use HOST...\". " + remedy
	}
	return &api.Failure{
		Code: api.CodeNoAnswer, Exit: config.ExitNoAnswer,
		Reason: fmt.Sprintf("cannot run pacectl on %s over ssh: %v", a.via, err),
		Remedy: remedy,
	}
}

// sshCommand returns the ssh that runs command on the --via host.
func (a *app) sshCommand(options, command string) *exec.Cmd {
	args := []string{options, "--", a.via, command}
	if a.needsConnectTimeout() {
		args = slices.Insert(args, 1, connectTimeout)
	}
	return exec.CommandContext(a.ctx, "ssh", args...)
}

// needsConnectTimeout reports whether ssh would wait for a dead host as long as the system does, which takes minutes.
// It is false if the user has set ConnectTimeout. It is also false with a proxy, whose password prompt could time out.
func (a *app) needsConnectTimeout() bool {
	settings, err := exec.CommandContext(a.ctx, "ssh", "-G", "-T", "--", a.via).Output()
	return err == nil && noConnectTimeout.Match(settings) && !sshProxy.Match(settings)
}

func (a *app) runOverSSH(command string, stdin io.ReadSeeker, stdout io.Writer) (status int, err error) {
	options := "-aT" // never forward the ssh agent: the host could sign bundles with it
	if stdin == nil && a.interactive() {
		options = "-at"
	}

	ssh := a.sshCommand(options, command)
	ssh.Stdin = a.Stdin
	ssh.Stdout = stdout
	ssh.Stderr = a.Stderr
	if stdin != nil {
		// An earlier attempt may have read from it.
		if _, err := stdin.Seek(0, io.SeekStart); err != nil {
			return 0, err
		}
		ssh.Stdin = stdin
	}

	err = ssh.Run()
	return ssh.ProcessState.ExitCode(), err
}
