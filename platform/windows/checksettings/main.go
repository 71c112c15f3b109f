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
	setting := argument(line)

	// --check-arguments reads no environment, stored settings or files, so those three sources are nil.
	_, _, err := config.Parse([]string{"--check-arguments", setting}, nil, nil, nil)
	if text, isInvite := strings.CutPrefix(setting, "PACE_JOIN="); isInvite && err == nil {
		_, err = invite.Parse(text)
	}
	if err == nil {
		return config.ExitOK
	}
	logError(fmt.Sprintf("Cannot install, and nothing was changed: %s\nTo test a setting, run for example: "+
		"pace-node --check-arguments PACE_FLEET_SEED=host.example:6674", err))
	return config.ExitConfig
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
