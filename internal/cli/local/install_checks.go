package local

import (
	"context"
	"errors"
	"maps"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
	"pace-node/internal/api/conditions"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/membership/invite"
	"pace-node/internal/util/suggest"
)

// checkBeforeInstall refuses an install that would drop a pin.
func (m *Machine) checkBeforeInstall(ctx context.Context) error {
	if m.host.Unprivileged() {
		return nil // The host tells an ordinary user to use sudo.
	}
	service, err := m.host.State(ctx)
	if err != nil {
		return err
	}
	return m.checkPinIsKept(service)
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

// CheckInviteFlag runs CheckInvite. It is only for the packages' scripts.
const CheckInviteFlag = "--check-invite"

// CheckInvite fails if the fleet refuses the stored invite, and this machine is no member.
// Silent voters are no failure, and nor is a node that does not run, because the machine may join later or elsewhere.
func (m *Machine) CheckInvite(ctx context.Context) error {
	const (
		answerTimeout = 20 * time.Second // enough for an answer after one silent voter
		approvalTime  = 5 * time.Second  // With auto-approve, a machine joins even after a refusal.
	)
	isMember := func() bool {
		record, _, _ := m.readKey() // The node reports a state that cannot be read.
		return record.Established
	}
	stored := m.storedInvite()
	if stored == nil || isMember() {
		return nil
	}
	if service, err := m.host.State(ctx); err != nil || !service.Running {
		return err
	}

	waiting, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	_, err := api.Join.Call(waiting, client.Local(m.AdminPaths()...), api.JoinOptions{Invite: stored.Encode()})
	if !api.HasCode(err, wire.CodeRefusedByRule, wire.CodeKeyInUse) || host.Poll(ctx, approvalTime, isMember) {
		return ctx.Err()
	}
	refusal := api.FailureOf(err)
	return host.NewError("the node runs, but has not joined: "+refusal.Reason,
		"Choose a fix, and then repeat the install. To discard the invite, run \"sudo pacectl leave\". "+
			"To join: "+refusal.Remedy)
}

// storedInvite returns the invite that the node has yet to join with, or nil.
func (m *Machine) storedInvite() (stored *invite.Invite) {
	_ = m.withState(func(statedir.Options) (err error) { // An unreadable invite counts as none.
		stored, err = invite.Load(m.Config.StateDir)
		return err
	})
	return stored
}
