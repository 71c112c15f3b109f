package local

import (
	"errors"
	"os"
	"runtime"

	"pace-node/internal/machine/host"
	"pace-node/internal/membership/invite"
	"pace-node/internal/transport/proxy"
	"pace-node/internal/util/suggest"
)

func withSudoHint(err error) error {
	if errors.Is(err, host.ErrPrivilege) {
		return host.WithFix(err, err.Error(), repeatAsAdministrator())
	}
	return err
}

// repeatAsAdministrator says how to run this command again with enough rights.
func repeatAsAdministrator() string {
	program, err := os.Executable()
	if err != nil || runtime.GOOS == "windows" {
		return suggest.AsAdministrator() // general advice for this system, without the command line
	}

	command := "sudo " + host.ShellQuote(program)
	for _, arg := range os.Args[1:] {
		// The command is printed, so hide any invite or proxy password in it.
		command += " " + host.ShellQuote(proxy.Redact(invite.Redact(arg)))
	}
	return command
}
