package host

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/machine/config"
)

// Install creates or updates the service, and starts it. Repeating it changes nothing.
func (s Service) Install(ctx context.Context, wanted Registration) (Report, error) {
	if removeName := (config.ServiceSetting{Key: nameSetting}); slices.Contains(wanted.Settings, removeName) {
		wanted.Name = s.DefaultName
	}
	wanted.Name = s.name(wanted.Name)
	wanted.Program = cmp.Or(s.Program, wanted.Program)
	wanted.StateDir = cmp.Or(wanted.StateDir, s.DefaultDir)
	report := Report{Service: wanted.Name, StateDir: wanted.StateDir, Settings: s.Settings.String()}

	if err := s.prepare(ctx, wanted, &report); err != nil {
		return report, err
	}

	// Ask the node before the service's definition changes. A second run would not know that this needs a restart.
	state := s.Manager.Query(ctx, wanted.Name)
	usesStored, err := s.storeAndAskNode(ctx, wanted, state, &report)
	if err != nil {
		return report, err
	}
	if err := s.register(ctx, wanted, &report); err != nil {
		return report, err
	}

	// Decide before opening the firewall, because firewall changes need no restart.
	upToDate := usesStored && len(report.Changes) == 0
	s.Manager.OpenFirewall(ctx, wanted, &report)

	if state.Offline {
		const nextBoot = "the service manager is not running, so the service starts at the next boot"
		report.Notef("%s", cmp.Or(state.OfflineNote, nextBoot))
		return report, nil
	}
	if upToDate {
		return report, nil
	}

	if err := s.restart(ctx, wanted); err != nil {
		return report, explainFailedRestart(ctx, err, wanted.Name, state.Log)
	}
	if state.Running {
		report.Changef("restarted %s", wanted.Name)
	} else {
		report.Changef("started %s", wanted.Name)
		if s.StatusCommand != "" {
			report.Notef("to see this machine's fleet and the next step, run: %s", s.StatusCommand)
		}
	}
	return report, nil
}

// explainFailedRestart adds the next step to err. logCommand shows the service's log.
func explainFailedRestart(ctx context.Context, err error, name, logCommand string) error {
	if ctx.Err() != nil {
		return WithFix(err, "this command was ended while the service "+name+" was restarting",
			"The settings are stored. To check that the service runs, run this command again.")
	}
	return WithFix(err, "the service "+name+" is installed but did not start: "+err.Error(),
		"Fix the cause, then run this command again. Its flags are stored: to remove one, give it the value none. "+
			"For details, see: "+logCommand)
}

// prepare checks that the service can be installed, and creates what its settings need.
func (s Service) prepare(ctx context.Context, wanted Registration, report *Report) error {
	if err := s.checkAccess(wanted.Name); err != nil {
		return err
	}
	// A machine has only one service. If one exists, it has the default name or the name in the stored settings.
	for _, other := range []string{s.DefaultName, s.storedName()} {
		if _, ours := s.Manager.Lookup(other); ours && other != wanted.Name {
			return NewError("the service is registered as "+other+", and a machine can have only one",
				"Use --service-name="+other+", or first uninstall that service or its package.")
		}
	}

	for _, path := range wanted.Files {
		if err := s.CheckFile(path); err != nil {
			report.Notef("nothing was changed")
			return err
		}
	}

	if err := s.Manager.Prepare(ctx, wanted, report); err != nil || wanted.CheckStateDir == nil {
		return err
	}
	return wanted.CheckStateDir(ctx)
}

// storeAndAskNode stores the settings, and reports whether a running node uses them already.
// Only stored settings can be checked. If the node would not start with them, the old settings are restored.
func (s Service) storeAndAskNode(
	ctx context.Context, wanted Registration, state State, report *Report,
) (usesStored bool, err error) {
	if !state.Running { // The settings may be for an image, which boots elsewhere.
		return false, s.store(wanted.Settings, report)
	}

	restore, err := s.Settings.Snapshot()
	if err != nil {
		return false, err
	}
	before := *report
	if err := s.store(wanted.Settings, report); err != nil {
		return false, err
	}
	usesStored, refusal := askNode(ctx, wanted, state)
	if refusal == nil {
		return usesStored, nil
	}

	if len(report.Changes) > len(before.Changes) { // store has written a setting.
		if err := restore(); err != nil {
			return false, WithFix(refusal, fmt.Sprintf("%v. Restoring %s has failed too: %v", refusal, s.Settings, err),
				"The node still runs. Before the next boot, fix both causes, and run this command again.")
		}
		*report = before
	}
	return false, refusal
}

// askNode reports whether the running node uses the stored settings. It fails if a restart would leave the node down.
func askNode(ctx context.Context, wanted Registration, state State) (usesStored bool, err error) {
	if err := wanted.checkRestart(ctx, state); err != nil {
		return false, err
	}
	if state.Outdated { // An outdated program may not know a new setting.
		return false, nil
	}

	usesStored, err = wanted.usesStoredSettings(ctx)
	if err != nil {
		return false, WithFix(err, err.Error(),
			"No flag was stored, and the node still runs. Before the next boot, fix the cause and repeat this "+
				"command. To remove a wrong setting, add its flag to this command, with the value none. "+
				"If your fix needs a restart, as a new group or drop-in does, first run: "+state.Stop)
	}
	return usesStored, nil
}

// register defines the service. Like the settings, its changes take effect only after a restart.
func (s Service) register(ctx context.Context, wanted Registration, report *Report) error {
	if err := s.Manager.Register(ctx, wanted, report); err != nil {
		return err
	}
	for _, step := range wanted.BeforeStart {
		if err := step(report); err != nil {
			return err
		}
	}
	return nil
}

// store writes the settings that differ from the stored ones.
func (s Service) store(settings []config.ServiceSetting, report *Report) error {
	stored, err := s.Settings.Read()
	if err != nil {
		return err
	}

	var set, removed []string // the keys of values, in the order of settings, so that the report has a stable order
	values := map[string]string{}
	for _, setting := range settings {
		old, exists := stored[setting.Key]
		if old.Value == setting.Value && (exists || setting.Removes()) {
			continue
		}
		values[setting.Key] = setting.Value
		if setting.Removes() {
			removed = append(removed, setting.Key)
			continue
		}
		set = append(set, setting.Key)
		if setting.Value == "" {
			report.Notef("%s is now off. To turn it on, give it an address; see pace-node --help", setting.Key)
		}

		// Warn if a list loses an item, because the administrator may have meant to add to the list.
		if setting.Drops(old.Value) {
			report.Notef("%s was replaced. Its old value was %q", setting.Key, old.Value)
		}
	}
	if len(values) == 0 {
		return nil
	}

	if err := s.Settings.Write(values); err != nil {
		return fmt.Errorf("cannot write %s: %w", s.Settings, err)
	}
	if len(set) > 0 {
		report.Changef("stored %s in %s", strings.Join(set, ", "), s.Settings)
	}
	if len(removed) > 0 {
		report.Changef("removed %s from %s", strings.Join(removed, ", "), s.Settings)
	}
	return nil
}
