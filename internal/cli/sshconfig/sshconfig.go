// Package sshconfig configures the user's own ssh to reach MACHINE.pace through a voter.
package sshconfig

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"

	"pace-node/internal/cli/viassh"
	"pace-node/internal/machine/host"
)

const (
	// Suffix turns a machine's name into a host name for ssh.
	Suffix = ".pace"
	// ExitFailed is the exit status with which ssh reports a failure of its own.
	ExitFailed = 255

	// NoForwarding are the ssh flags that turn off agent and X11 forwarding, whatever the user's configuration says.
	// pacectl puts them into the Ansible inventory, because Ansible's ssh would otherwise obey only that configuration.
	// Say it has "Host dev*" with "ForwardAgent yes" above the lines for *.pace. Each machine chooses its own name, so
	// a hacked learner could call itself dev-7 to get the agent.
	NoForwarding = "-a -x"
)

// fixedSettings follow the ProxyCommand. At the first login, ssh does not know the machine's host key yet, so a hacked
// voter or learner can pose as the machine.
// So the machine gets nothing that works elsewhere: no password, agent, display or Kerberos ticket.
var fixedSettings = []string{
	"PreferredAuthentications publickey",
	"PasswordAuthentication no",
	"KbdInteractiveAuthentication no",
	"ForwardAgent no",
	"ForwardX11 no",
	"ServerAliveInterval 30", // Without it, a login hangs for many minutes after the machine has lost its power.
}

// Settings are lines of ssh's configuration.
type Settings []string

// NewSettings returns the settings for MACHINE.pace. flags tell pacectl how to reach a voter.
func NewSettings(flags []string) (Settings, error) {
	// pacectl may be a symbolic link to pace-node, and the program acts by the name under which it was started.
	// So do not use os.Executable: it follows the link, and ssh would then start the service.
	program, err := exec.LookPath(os.Args[0])
	if err == nil {
		program, err = filepath.Abs(program)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot find the path of pacectl: %w", err)
	}

	words := []string{quote(program), "ssh", "--stdio"}
	for _, flag := range flags {
		words = append(words, quote(flag))
	}

	// ssh replaces %h with the host name, and gives the line to a shell. An attacker may choose that name, through a
	// link or a git submodule. So %h is in quotes, and the Host line of Config excludes names that contain a quote.
	proxy := "ProxyCommand " + strings.Join(words, " ") + " -- '%h'"
	return append(Settings{proxy}, fixedSettings...), nil
}

// MachineOf returns the name or id in the last argument of the ProxyCommand.
// The argument may still have its quotes, because Windows' own ssh starts the command without a shell.
func MachineOf(hostName string) string {
	return strings.TrimSuffix(strings.Trim(hostName, "'"), Suffix)
}

// quote returns one word of a ProxyCommand.
func quote(word string) string {
	word = strings.ReplaceAll(word, "%", "%%") // A single % would start one of ssh's placeholders, such as %h.
	if runtime.GOOS == "windows" {
		return `"` + word + `"`
	}
	return host.ShellQuote(word)
}

// Config returns the settings as a part of ~/.ssh/config. It starts with an empty line, because that file may lack its
// last line end.
func (s Settings) Config() string {
	return "\n# Machines of a fleet, through a voter. " +
		"Keep this above every Host with a *: ssh uses the first value.\n" +
		"Host *" + Suffix + ` "!*'*"` + "\n" +
		"  " + strings.Join(s, "\n  ") + "\n"
}

// Target is whom to log in as, and where.
type Target struct {
	User    string // "" lets ssh choose
	Machine string
}

// plainName matches the names that mean nothing special to a shell, to ssh or to known_hosts.
var plainName = regexp.MustCompile(`^\w[\w.-]*$`)

// ParseTarget reads [USER@]MACHINE. A machine chooses its own name, so only a plain one is accepted.
func ParseTarget(s string) (Target, error) {
	var target Target
	if user, machine, found := strings.CutLast(s, "@"); found {
		target.User, s = user, machine
	}

	target.Machine = strings.TrimSuffix(s, Suffix)
	if !plainName.MatchString(target.Machine) {
		return Target{}, fmt.Errorf("%q cannot be a host name for ssh", s)
	}
	return target, nil
}

// Command returns the ssh that logs in to target. options come first, so they win over the settings.
// The settings win over the user's configuration files.
func (s Settings) Command(ctx context.Context, target Target, options, command []string) *exec.Cmd {
	var args []string
	if target.User != "" {
		args = append(args, "-l", target.User)
	}
	for _, option := range options {
		args = append(args, "-o", option)
	}
	for _, setting := range s {
		args = append(args, "-o", setting)
	}
	if len(command) > 0 { // ssh refuses a command if the user's configuration has one for every host.
		args = append(args, "-o", "RemoteCommand none")
	}

	args = append(args, "--", target.Machine+Suffix)
	return viassh.SSH(ctx, append(args, command...)...)
}

// EarlierSettings returns the names of the user's own ssh settings that conflict with our settings for MACHINE.pace.
// ssh uses the first value that it finds, so the user's settings would win if our lines were appended to the file.
func EarlierSettings(ctx context.Context) (names []string) {
	home, err := os.UserHomeDir()
	if err != nil {
		return nil
	}
	// With -F, ssh skips the system's file. That file cannot conflict, because ssh reads it after the user's.
	userFile := filepath.Join(home, ".ssh", "config")

	// "ssh -G" connects to nothing, and prints the settings that it would use for a host. If ssh fails, or if ssh or
	// the file is missing, no conflict is reported.
	output, _ := exec.CommandContext(ctx, "ssh", "-F", userFile, "-G", "-T", "example"+Suffix).Output()
	for line := range strings.Lines(string(output)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if defeatsOurs(name, value) {
			names = append(names, name)
		}
	}
	return names
}

// defeatsOurs reports whether a setting that "ssh -G" has printed conflicts with our ProxyCommand or fixedSettings.
func defeatsOurs(name, value string) bool {
	switch name {
	case "forwardagent", "forwardx11":
		return value != "no"
	case "preferredauthentications":
		return value != "publickey"
	case "proxycommand", "proxyjump":
		return true
	}
	return false
}
