package host

import (
	"context"

	"pace-node/internal/machine/config"
)

// Manager is a service manager, such as systemd. Every method is safe to repeat.
type Manager interface {
	// Lookup reports whether a service exists, and whether it belongs to pace-node. It runs no program.
	Lookup(name string) (exists, ours bool)
	// Query describes a service. It does not set Name and Installed.
	Query(ctx context.Context, name string) State
	// CheckFile fails if the service cannot use a file, or if an ordinary user can replace that file.
	CheckFile(path string) error
	// Prepare validates r, and creates what must exist before the settings are stored.
	Prepare(ctx context.Context, r Registration, report *Report) error
	// Register creates or updates the service, and enables it. It leaves a running service running.
	Register(ctx context.Context, r Registration, report *Report) error
	// OpenFirewall reports a failure with Report.Failf if the administrator has asked for the rules, as on Linux.
	// Other systems get rules without being asked. They only add a note, because a policy may manage the firewall.
	OpenFirewall(ctx context.Context, r Registration, report *Report)
	// Restart starts or restarts the service, and waits until it runs.
	Restart(ctx context.Context, name string) error
	// Stop stops the service if it runs, and waits for it.
	Stop(ctx context.Context, name string) error
	// Unregister undoes Register and OpenFirewall. It leaves a package's files in place.
	Unregister(ctx context.Context, name string, report *Report) error
	// Purge deletes what is left of pace-node after Unregister, once its folders are deleted.
	Purge(ctx context.Context, name string, report *Report) error
	// Package returns the zero value if pace-node does not come from a package.
	Package() Package
}

// Package has the commands that remove pace-node's package.
type Package struct {
	Remove string // keeps the state
	Purge  string // may also delete the state
}

// Registration describes the service to install.
type Registration struct {
	Name     string                  // "" keeps the current name
	Program  string                  // absolute path, without links
	StateDir string                  // "" is the default
	Settings []config.ServiceSetting // settings to add or replace
	Surfaces []config.Surface        // ports to open in the firewall

	// Files has the absolute paths of the new settings' files, such as a helper. They must pass CheckFile.
	Files []string

	// Allow has the networks that may reach the ports.
	// If it is empty, Linux gets no firewall rule, and the other systems allow every network.
	Allow []string

	// CheckStateDir may refuse a StateDir that the Manager has accepted, before any setting is stored. It may be nil.
	CheckStateDir func(context.Context) error

	// CheckRestart refuses the stored settings if the running service would not start with them again. It may be nil.
	CheckRestart func(context.Context, State) error

	// BeforeStart has the steps that run after the service's account is created.
	// If a step records a change, the service is restarted.
	BeforeStart []func(*Report) error

	// Answers reports whether the node answers on its admin socket. Only then does the service count as started,
	// because some service managers know no more than that its process exists. Tests may leave it nil.
	Answers func(context.Context) bool
	// UsesStoredSettings asks the running node. The answer is false after an edit by hand, or after an install that
	// was interrupted before its restart. An error means that the node would not start again. Tests may leave it nil.
	UsesStoredSettings func(context.Context) (bool, error)
}

func (r Registration) checkRestart(ctx context.Context, state State) error {
	if r.CheckRestart == nil {
		return nil
	}
	return r.CheckRestart(ctx, state)
}

func (r Registration) usesStoredSettings(ctx context.Context) (bool, error) {
	if r.UsesStoredSettings == nil {
		return r.answers(ctx), nil
	}
	return r.UsesStoredSettings(ctx)
}

func (r Registration) answers(ctx context.Context) bool { return r.Answers == nil || r.Answers(ctx) }

// State describes the service.
type State struct {
	Name               string
	Installed, Running bool
	Disabled           bool   // it does not start at a boot; Start then also enables it
	Outdated           bool   // the running program was replaced on disk
	Offline            bool   // the service manager is not running, as in an image build
	OfflineNote        string // what that means for the service, if the next boot may not start it
	Start, Stop, Log   string // commands to suggest
	ProcessDir         string // the running service's folder in /proc; "" if the service has no sandbox

	Unfinished *UnfinishedInstall // nil unless the package's first install has failed
}
