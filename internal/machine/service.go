package machine

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/host"
	"pace-node/internal/invite"
	"pace-node/internal/statedir"
)

// socket is where the node of this machine's settings listens for its administrators.
func (m *Machine) socket() string {
	if path := m.host.AdminSocket(m.Config.StateDir); path != "" {
		return path
	}
	return statedir.SocketPath(m.Config.StateDir)
}

// Surfaces lists what the node of this machine's settings binds.
func (m *Machine) Surfaces(context.Context) (api.Surfaces, error) {
	if m.Config.StateDir == "" {
		return api.Surfaces{}, ErrNoStateDir
	}
	d := api.Surfaces{StateDir: m.Config.StateDir, Seeds: m.Config.FleetSeeds, Pin: m.Config.FleetID}
	for _, s := range m.Config.Surfaces() {
		d.Surfaces = append(d.Surfaces, api.SurfaceRow{Name: s.Name, Proto: s.Proto, Port: int(s.Port), Bind: s.Bind, Scope: s.Scope})
	}
	path, proto := m.socket(), "unix"
	if strings.HasPrefix(path, `\\.\pipe\`) {
		proto = "pipe"
	}
	d.Surfaces = append(d.Surfaces, api.SurfaceRow{Name: "admin-socket", Proto: proto, Bind: path, Scope: config.ScopeLoopback})
	return d, nil
}

// Install registers this program as the service.
func (m *Machine) Install(ctx context.Context) (api.ServiceChange, error) {
	program, err := os.Executable()
	if err == nil {
		program, err = filepath.EvalSymlinks(program)
	}
	if err != nil {
		return api.ServiceChange{}, err
	}
	kept, err := m.Config.Keep(filepath.Abs)
	if err != nil {
		return api.ServiceChange{}, err
	}
	r := host.Registration{Name: m.Config.ServiceName, Program: program, Keep: kept, Surfaces: m.Config.Surfaces(), Allow: m.Config.FirewallAllow}
	if !m.Packaged {
		if r.StateDir, err = filepath.Abs(m.Config.StateDir); err != nil {
			return api.ServiceChange{}, err
		}
	}
	if err := m.addInvite(ctx, &r); err != nil {
		return api.ServiceChange{}, err
	}
	o, err := m.host.Install(ctx, r)
	for _, name := range config.Unkept(os.LookupEnv) {
		if name == "PACE_JOIN" {
			continue
		}
		o.Note(name + " is set in this shell, but the service will not see it. Pass it as a flag instead")
	}
	return changeOf(o), privileged(err, program, os.Args[1:])
}

// Uninstall removes the service.
func (m *Machine) Uninstall(ctx context.Context) (api.ServiceChange, error) {
	o, err := m.host.Uninstall(ctx, m.Config.ServiceName)
	program := "pace-node"
	if path, failed := os.Executable(); failed == nil {
		program = path
	}
	return changeOf(o), privileged(err, program, os.Args[1:])
}

// stateTime is how long the service manager may take to say how the service is, where only a remedy hangs on it.
const stateTime = 2 * time.Second

// state is the service, as far as its manager tells.
func (m *Machine) state(ctx context.Context) host.State {
	ctx, cancel := context.WithTimeout(ctx, stateTime)
	defer cancel()
	st, err := m.host.State(ctx)
	if err != nil {
		st.Installed, st.Running = false, false // nobody knows
	}
	return st
}

// NoAnswer returns the error to show when nothing listens on the administrators' socket.
func (m *Machine) NoAnswer(ctx context.Context) error {
	failure := api.Failure{Reason: api.ErrNotRunning.Error(), Remedy: m.StartHint(ctx)}
	if err := m.besideSystemNode(); err != nil {
		failure = api.FailureOf(err)
	}
	failure.Code, failure.Exit = api.CodeNobody, config.ExitNobody
	return &failure
}

// StartHint says how to start this machine's node. With an explicit state directory, it assumes no service.
func (m *Machine) StartHint(ctx context.Context) string {
	st := m.state(ctx)
	switch {
	case !m.Packaged || !st.Installed:
		return "Install and start the service with: sudo pace-node --install-service (if a node is running, check " +
			"--state-dir)"
	case st.Running:
		return "The service " + st.Name + " is running but does not answer. Check its log: " + st.Log
	}
	return "Start it with: " + st.Start
}

// busy says what to do where a verb needs a node that does not run.
func (m *Machine) busy() string {
	if st := m.state(context.Background()); m.Packaged && st.Installed {
		return "Stop it (" + st.Stop + "), run this again, then start it: " + st.Start
	}
	return "Stop it, run this again, then start it."
}

func changeOf(o host.Outcome) api.ServiceChange {
	return api.ServiceChange{Service: o.Service, Changed: o.Did, Notes: o.Notes, StateDir: o.StateDir, Settings: o.Settings}
}

// privileged says what to run instead, where an administrator is needed.
func privileged(err error, program string, args []string) error {
	if !errors.Is(err, host.ErrPrivilege) {
		return err
	}
	return &told{err, "only an administrator can install or remove the service",
		asAdministrator(runtime.GOOS, program, args)}
}

// asAdministrator is the way to run the same as an administrator.
func asAdministrator(goos, program string, args []string) string {
	if goos == "windows" {
		return sudo(goos)
	}
	words := []string{"sudo", host.ShellQuote(program)}
	for _, arg := range args {
		words = append(words, host.ShellQuote(invite.Redact(arg)))
	}
	return strings.Join(words, " ")
}
