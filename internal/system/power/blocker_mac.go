//go:build unix

package power

import "strings"

// This file is for macOS. It also builds on Linux, so that the tests there can give it recorded output.

const fileVaultIsOn = "FileVault is on, so the Mac would wait for a password after a reboot"

// blockerOnMac returns why this Mac should not reboot now, or "". ask runs a program, and returns its output.
func blockerOnMac(ask func(program string, args ...string) (string, error)) (string, error) {
	// Every desktop session has a login on the terminal "console".
	// Checking the owner of /dev/console instead would miss a user who has switched to the login window.
	logins, err := ask("/usr/bin/who")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(logins) {
		fields := strings.Fields(line)
		isSystemAccount := strings.HasPrefix(line, "_") // such as the Setup Assistant's
		onConsole := len(fields) > 1 && fields[1] == "console"
		if onConsole && !isSystemAccount {
			return loggedIn, nil
		}
	}

	// Only a plain "Off" is safe. The status may also be "Off, but will be enabled after the next restart".
	status, err := ask("/usr/bin/fdesetup", "status")
	switch {
	case strings.Contains(status, "FileVault is Off."):
		return "", nil
	case err != nil:
		return "", err
	}
	return fileVaultIsOn, nil
}
