package cli

// The commands label, apply and secret make some machines apply their configuration again: the pushed bundle, their
// secrets, or the data from the provisioning helper. This file waits for the outcome.

import (
	"cmp"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/limit"
	"pace-node/internal/rollout/plan"
)

// reportConfigured waits until some machines have applied the fleet's state at revision, and returns their status.
// results maps each machine's id to the start of its output line. The outcome is appended to that line.
func (a *app) reportConfigured(results map[string]string, revision uint64) ([]member, error) {
	affected := func(m member) bool { return results[m.ID] != "" }
	f, err := a.awaitMachines(revision, affected)
	if err != nil {
		return nil, err
	}

	members := filter(f.Members, affected)
	err = a.changeEach(members, func(m member) (*api.Done, error) {
		return &api.Done{Text: strings.TrimSpace(results[m.ID] + " " + f.outcome(m)), Revision: revision}, nil
	})
	return members, cmp.Or(f.exitFor(filter(members, f.lacksChange)), err)
}

// exitFor returns the exit status of a command, given the machines that lack its change. It is nil for none.
func (f *fleet) exitFor(lacking []member) error {
	switch {
	case len(lacking) == 0:
		return nil
	case len(filter(lacking, f.waitsOnPurpose)) == len(lacking):
		return exitStatus(config.ExitDeferred)
	}
	return exitStatus(config.ExitFailed)
}

// waitsOnPurpose reports whether a machine says "not now" to apply or to a reboot, or waits for a canary that does.
func (f *fleet) waitsOnPurpose(m member) bool {
	canaryWaits := f.Rollout != nil && f.Rollout.Progress == plan.NotNow
	return m.Configuration == plan.Deferred || m.RebootDeferred || (m.Configuration == plan.Outdated && canaryWaits)
}

// awaitsChange reports whether a machine is applying a change, or is about to apply one. Just after an election, a
// machine that looks offline counts too, because it may only be reconnecting.
func (f *fleet) awaitsChange(m member) bool {
	heldBack := m.Configuration == plan.Held && m.Awaits != plan.AwaitsSecrets // Held machines still get secrets.
	due := m.Awaits != plan.AwaitsNothing && (m.Status == api.Online || f.settling()) && !heldBack
	return due || m.Configuration == plan.Applying
}

// lacksChange reports whether a machine needs attention, or should have the change by now and does not.
func (f *fleet) lacksChange(m member) bool {
	return m.Configuration.LacksChange(f.mayBeOnline(m)) || f.awaitsChange(m)
}

// outcome says whether a change has reached a machine, or why not.
func (f *fleet) outcome(m member) string {
	switch {
	case m.Configuration == plan.Unconfigured:
		return ""
	case m.Configuration == plan.UpToDate && m.LabelMismatch != nil:
		return "Configured, but its scripts see " + labelMismatch(m) + "."
	case m.Configuration == plan.UpToDate:
		return "Configured."
	case m.Deferral != "":
		return m.Configuration.String() + ": " + cause(m) + ". To skip the wait, run: pacectl apply --now " + f.arg(m)
	case m.Configuration.NeedsAttention():
	case m.Status != api.Online:
		return "It is offline, and will follow."
	case f.pausedByOperator():
		return "It will follow after: pacectl rollout resume"
	}
	return m.Configuration.String() + ": " + cmp.Or(cause(m), "to see why, run: pacectl rollout")
}

// awaitMachines returns the fleet's status once no affected machine awaits the change at revision.
// It also returns when no machine has made progress for stallTimeout.
func (a *app) awaitMachines(revision uint64, affected func(member) bool) (*fleet, error) {
	poll := watchPoll
	remaining := 0
	began := time.Now()
	for lastProgress := began; time.Since(lastProgress) < restartTimeout; {
		f, err := a.fleet()
		if err != nil || f.leaderless() || f.View.Revision < revision {
			a.disconnect() // The bundle's apply script may restart the node, so connect again.
		} else {
			waiting := filter(f.Members, func(m member) bool {
				canStart := !f.pausedByOperator() || m.Configuration == plan.Applying
				return affected(m) && f.awaitsChange(m) && canStart
			})
			if len(waiting) != remaining || f.machinesMove(time.Since(began)) {
				lastProgress = time.Now()
			}
			if len(waiting) == 0 || time.Since(lastProgress) > stallTimeout {
				return f, nil
			}
			remaining = len(waiting)
			poll = watchPoll + time.Duration(len(f.Members))*time.Millisecond
		}

		if !limit.Sleep(a.ctx, poll) {
			break
		}
	}
	return nil, &api.Failure{Code: "interrupted", Exit: config.ExitFailed,
		Reason: "stopped waiting, but the change is saved", Remedy: "To see the machines, run: pacectl machines"}
}
