package power

import (
	"slices"
	"strings"

	"pace-node/internal/util/lazy"
)

// findBlocker describes the work that a reboot would interrupt, or returns "". It asks systemd-logind for a person at
// the screen, and for inhibitors, which are locks that programs take to block a shutdown.
// A system without logind has no record of either.
func findBlocker() (string, error) {
	// systemctl prints the state, and also fails if the unit is not active. So decide by the output, and not by err.
	state, err := query("systemctl", "is-active", "systemd-logind")
	switch state {
	case "": // systemctl gave no answer.
		return "", err
	case "inactive", "failed":
		return "", nil
	}

	inhibitors, err := query("busctl", "call", "org.freedesktop.login1", "/org/freedesktop/login1",
		"org.freedesktop.login1.Manager", "ListInhibitors")
	blocker := blockingInhibitor(inhibitors)
	if err != nil || blocker != "" {
		return blocker, err
	}

	sessions, err := describeSessions()
	return personAtScreen(sessions), err
}

// inhibitor matches one entry of ListInhibitors as busctl prints it: what, who, why, mode, user id and process id.
var inhibitor = lazy.Regexp(strings.Repeat(`"((?:[^"\\]|\\.)*)" `, 4) + `\d+ \d+`)

// blockingInhibitor describes the first inhibitor in list that blocks a shutdown, or returns "".
// It ignores the mode "delay", because systemd itself waits for those inhibitors.
func blockingInhibitor(list string) string {
	for _, fields := range inhibitor().FindAllStringSubmatch(list, -1) {
		what := fields[1]
		who := fields[2]
		why := fields[3]
		mode := fields[4]

		coversShutdown := slices.Contains(strings.Split(what, ":"), "shutdown")
		blocks := strings.HasPrefix(mode, "block") // or "block-weak"
		if coversShutdown && blocks {
			program, _, _ := strings.Cut(who, " ") // The rest may be a command line with a password.
			return program + " holds a systemd inhibitor: " + why
		}
	}
	return ""
}

// describeSessions returns one paragraph of NAME=VALUE lines for each login session.
func describeSessions() (string, error) {
	list, err := query("loginctl", "list-sessions", "--no-legend")
	if err != nil || list == "" {
		return "", err
	}

	args := []string{"show-session", "-pClass", "-pType", "-pSeat", "-pState"}
	for line := range strings.Lines(list) {
		id, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		args = append(args, id)
	}
	return query("loginctl", args...)
}

// personAtScreen returns the message loggedIn if a user's session is graphical or has a seat, which is logind's word
// for a local screen and keyboard. Otherwise it returns "". sessions is the output of describeSessions.
// A login screen does not count, because its session's class is not "user".
func personAtScreen(sessions string) string {
	for paragraph := range strings.SplitSeq(sessions, "\n\n") {
		session := map[string]string{}
		for line := range strings.SplitSeq(paragraph, "\n") {
			name, value, _ := strings.Cut(line, "=")
			session[name] = value
		}

		isUser := strings.HasPrefix(session["Class"], "user") // root's console has the class "user-early".
		hasScreen := session["Seat"] != "" || session["Type"] == "x11" || session["Type"] == "wayland"
		loggedOut := session["State"] == "closing" // Some of its processes still run.
		if isUser && hasScreen && !loggedOut {
			return loggedIn
		}
	}
	return ""
}
