// Command checksettings validates one NAME=VALUE setting before the Windows package changes anything.
// It reports errors in the Application log of the Windows Event Log, and must never open a window.
//
// The setting is all of the command line after the program's name, because Windows Installer cannot quote arguments.
package main

import (
	"fmt"
	"os"
	"strings"

	"pace-node/internal/machine/config"
	"pace-node/internal/membership/invite"
)

func main() { os.Exit(check(commandLine(), report)) }

// check validates the setting in a command line and returns the exit status. It passes any error to logError.
func check(line string, logError func(string)) int {
	settings := splitPin(argument(line))

	// --check-arguments reads no environment, stored settings or files, so those three sources are nil.
	cfg, _, err := config.Parse(append([]string{"--check-arguments"}, settings...), nil, nil, nil)
	if err != nil {
		err = fmt.Errorf("%w\nTo test a setting, run for example: "+
			"pace-node --check-arguments PACE_FLEET_SEED=host.example:6674", err)
	} else if cfg.Join != "" {
		err = checkInvite(cfg)
	}
	if err != nil {
		logError("Cannot install, and nothing was changed: " + err.Error())
		return config.ExitConfig
	}
	return config.ExitOK
}

// checkInvite refuses an invite that the install would refuse later, after it has stopped the service.
func checkInvite(cfg config.Config) error {
	inv, err := invite.Parse(cfg.Join)
	if err != nil {
		return err
	}

	if err := inv.Check(currentRecord(), cfg.FleetID); err != nil {
		return fmt.Errorf("%w\nIf this machine has no pacectl, first install without PACE_JOIN", err)
	}
	return nil
}

// splitPin separates an invite from the pin that the package appends to it. Any other setting stays whole.
func splitPin(setting string) []string {
	at := strings.LastIndex(setting, " PACE_FLEET_ID=")
	if at < 0 || !strings.HasPrefix(setting, "PACE_JOIN=") {
		return []string{setting}
	}
	return []string{setting[:at], setting[at+1:]}
}

// argument returns the command line without the program's name. That name is in quotes, or ends at the first blank.
func argument(line string) string {
	if rest, quoted := strings.CutPrefix(line, `"`); quoted {
		_, line, _ = strings.Cut(rest, `"`)
	} else if end := strings.IndexAny(line, " \t"); end >= 0 {
		line = line[end:]
	} else {
		line = ""
	}
	return strings.TrimLeft(line, " \t")
}
