package local

import (
	"context"
	"errors"
	"maps"
	"os"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
	"pace-node/internal/api/conditions"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/provision/helper"
	"pace-node/internal/util/suggest"
)

// checkBeforeInstall refuses an install that would drop a pin, or leave a running node down.
func (m *Machine) checkBeforeInstall(ctx context.Context) error {
	if m.host.Unprivileged() {
		return nil // The host tells an ordinary user to use sudo.
	}
	service, err := m.host.State(ctx)
	if err != nil {
		return err
	}

	if err := m.checkPinIsKept(service); err != nil {
		return err
	}
	return m.checkNewSettings(ctx, service)
}

// checkFleetIsKept refuses another state directory if the service is in a fleet, and would be in none afterwards.
func (m *Machine) checkFleetIsKept(ctx context.Context) error {
	// If the stored settings are broken, this install may be their fix. So they must neither fail it nor make it hang.
	oldDir, _ := m.serviceStateDir(statedir.ReadSmallFile)
	if oldDir == "" || oldDir == m.Config.StateDir || !m.host.Installed() {
		return nil
	}

	// An unreadable identity must not block the install. The old folder stays as it is.
	old, _, _ := New(m.host, config.Config{StateDir: oldDir}).readKey()
	next, _, err := m.readKey()
	// After any other error, the node does not start, and says why.
	startsAlone := errors.Is(err, statedir.ErrEmpty) || (err == nil && !next.Established)
	if !old.Established || !startsAlone {
		return nil
	}

	service, _ := m.host.State(ctx) // It fails only if this command is being ended.
	return host.NewError("this machine would lose its identity and its fleet, because they are in "+oldDir+
		", and not in "+m.Config.StateDir,
		"No setting was changed. To keep them, stop the service ("+service.Stop+"), "+
			"copy the old folder with its owner and permissions, and run this command again. "+
			"To give them up, first run: "+suggest.Command("sudo pacectl leave"))
}

// checkNewSettings refuses settings with which the running service would not start again, before they are stored.
// Without a running service it checks nothing, because the settings may be for an image, which boots elsewhere.
func (m *Machine) checkNewSettings(ctx context.Context, service host.State) error {
	if !service.Running {
		return nil
	}

	provision := m.Config.Provision
	provision.Default = findServiceFile(service, provision.Default)

	// Leave a file that was named earlier to the node's own check. But a node with an outdated program is not asked.
	origin := m.Config.Origins["provision-default"]
	wasNamedEarlier := origin == config.OriginStored || origin == config.OriginFile
	if wasNamedEarlier && !service.Outdated {
		provision.Default = ""
	}
	if _, err := helper.New(provision); err != nil {
		remedy := "No setting was changed. Fix the cause, then run this command again."
		if service.RootDir != "" {
			remedy += " If a new drop-in mounts the file, first run: sudo systemctl restart " + service.Name
		}
		return host.WithFix(err, err.Error(), remedy)
	}
	return m.checkNewPorts(ctx)
}

// CheckVariablesFlag is only for the packages' scripts. See CheckPackagedVariables.
const CheckVariablesFlag = "--check-variables"

// CheckPackagedVariables is checkNewSettings for a package's install script.
// The environment has only the settings that the script is about to store.
func CheckPackagedVariables(ctx context.Context, h host.Host) error {
	service, err := h.State(ctx)
	if err != nil || !service.Running {
		return err
	}
	settings, _, err := config.Parse(nil, os.LookupEnv, h.StoredSettings, os.ReadFile)
	if err != nil {
		return err
	}
	m := New(h, settings)

	// Root can read files that the service cannot. A helper is left out, because a node starts without its helper.
	// A file that is only unsafe passes, as in a first install. A refusal drops the other variables, such as a pin.
	for _, path := range m.filesFrom(config.OriginEnv, "config", "provision-default") {
		if err := h.CheckFile(path); err != nil && !m.serviceCanRead(service, path) {
			return err
		}
	}
	return m.checkNewSettings(ctx, service)
}

// checkTypedSettings fails if the node runs, but reports that a flag of this command does not work.
// A setting that was stored earlier is not checked, so that a package's upgrade never fails because of it.
func (m *Machine) checkTypedSettings(ctx context.Context) error {
	if m.isTyped("provision-default") { // A member starts even if that answer is broken.
		if _, err := m.usesStoredSettings(ctx); err != nil {
			return host.WithFix(err, err.Error(),
				"The setting is stored. Fix the cause, or run this command again with another --provision-default.")
		}
	}

	flags := map[string]string{conditions.PinDisagrees.ID: "fleet-id", conditions.AdminEndpointOff.ID: "admin-listen"}
	maps.DeleteFunc(flags, func(_, flag string) bool { return m.Config.Flags[flag] == nil })
	if len(flags) == 0 {
		return nil
	}

	node, _ := api.GetNode.Call(ctx, client.Local(m.AdminPaths()...), api.None{}) // No node runs in an image.
	for _, condition := range node.Conditions {
		if flag, typed := flags[condition.ID]; typed {
			return host.NewError(condition.Detail,
				"The setting is stored. Fix the cause, or run this command again with another --"+flag+". "+
					"For the next step, run: pacectl status")
		}
	}
	return nil
}
