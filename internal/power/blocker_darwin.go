package power

import "strings"

// findBlocker looks for a login on the terminal "console", which every desktop session has.
// The owner of /dev/console would miss a user who has switched to the login window.
func findBlocker() (string, error) {
	logins, err := query("/usr/bin/who")
	for line := range strings.Lines(logins) {
		fields := strings.Fields(line)
		isSystemAccount := strings.HasPrefix(line, "_") // such as the Setup Assistant's
		if len(fields) > 1 && fields[1] == "console" && !isSystemAccount {
			return loggedIn, nil
		}
	}
	return "", err
}
