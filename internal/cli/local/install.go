package local

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/membership/invite"
	"pace-node/internal/transport/proxy"
	"pace-node/internal/util/suggest"
)

// Install registers this program as the service, and stores the flags as its settings.
func (m *Machine) Install(ctx context.Context) (api.ServiceChange, error) {
	r, err := m.registration(ctx)
	if err != nil {
		return api.ServiceChange{}, err
	}

	outcome, err := m.host.Install(ctx, r)
	// The service does not inherit this shell's environment. Point out each PACE_ variable that thus has no effect.
	needNoNote := []string{"PACE_JOIN", proxyVariable} // addInvite and addProxy pass these two on to the service.
	if _, inScript := os.LookupEnv("PACE_BUNDLE"); inScript {
		// This command runs in a script of a push or a run. There, the node has set PACE_NAME, and not the operator.
		needNoNote = append(needNoNote, "PACE_NAME")
	}
	for _, name := range config.IgnoredByInstall(os.LookupEnv) {
		if !slices.Contains(needNoNote, name) {
			outcome.Notef("%s is set in this shell, but the service will not see it. Pass it as a flag instead", name)
		}
	}
	return serviceChange(outcome, err)
}

// registration returns what the system's service manager needs to install the service.
func (m *Machine) registration(ctx context.Context) (r host.Registration, err error) {
	r = host.Registration{Name: m.Config.ServiceName, Surfaces: m.Config.Surfaces(), Allow: m.Config.FirewallAllow}
	r.Answers = m.answers
	if r.Program, err = os.Executable(); err != nil {
		return r, err
	}
	if r.Program, err = filepath.EvalSymlinks(r.Program); err != nil {
		return r, err
	}
	if r.StateDir, err = filepath.Abs(m.Config.StateDir); err != nil {
		return r, err
	}

	if r.Settings, err = m.Config.ServiceSettings(filepath.Abs); err != nil {
		return r, err
	}
	if err := addHelper(&r); err != nil {
		return r, err
	}
	if err := m.addProxy(&r); err != nil {
		return r, err
	}
	err = m.addInvite(ctx, &r)
	return r, err
}

// Uninstall removes the service.
func (m *Machine) Uninstall(ctx context.Context) (api.ServiceChange, error) {
	if err := checkNotInScript(); err != nil {
		return api.ServiceChange{}, err
	}
	return serviceChange(m.host.Uninstall(ctx, m.Config.ServiceName))
}

// checkNotInScript refuses an uninstall by a push or a run. Stopping the service would kill the command halfway, and
// leave the machine offline.
func checkNotInScript() error {
	if _, inScript := os.LookupEnv("PACE_BUNDLE"); inScript {
		return host.WithFix(nil, "a push or a run cannot uninstall pace-node, because it would stop halfway",
			"Log in to the machine, and run this command there.")
	}
	return nil
}

func serviceChange(outcome host.Report, err error) (api.ServiceChange, error) {
	return api.ServiceChange{
		Service:  outcome.Service,
		Changed:  outcome.Changes,
		Notes:    outcome.Notes,
		StateDir: outcome.StateDir,
		Settings: outcome.Settings,
	}, withSudoHint(err)
}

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
