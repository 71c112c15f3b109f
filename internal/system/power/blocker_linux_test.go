package power

import "testing"

func TestOnlyABlockingShutdownInhibitorCounts(t *testing.T) {
	const harmless = `a(ssssuu) 4 "shutdown" "Unattended Upgrades Shutdown" "Stop upgrades" "delay" 0 611 ` +
		`"sleep:handle-lid-switch" "shutdown" "a film" "block" 1000 2040 ` +
		`"idle" "sly" "\" \"block\" 0 1 \"shutdown\" \"a\" \"b" "block" 1000 2041 `

	for list, want := range map[string]string{
		`a(ssssuu) 0`: "",
		harmless:      "",
		harmless + `"shutdown:idle" "borg --key=1" "a backup" "block" 0 77`: "borg holds a systemd inhibitor: a backup",
		harmless + `"shutdown" "dd" "C:\\" "block-weak" 0 77`:               `dd holds a systemd inhibitor: C:\\`,
	} {
		if got := blockingInhibitor(list); got != want {
			t.Errorf("got %q, want %q in %s", got, want, list)
		}
	}
}

func TestOnlyAPersonAtAScreenCounts(t *testing.T) {
	const harmless = "Seat=\nType=tty\nClass=user\nState=active\n\n" + // over ssh
		"Seat=seat0\nType=wayland\nClass=greeter\nState=active\n\n" +
		"Seat=\nType=unspecified\nClass=manager\nState=active\n\n" +
		"Seat=seat0\nType=x11\nClass=user\nState=closing\n\n"
	if got := personAtScreen(harmless); got != "" {
		t.Errorf("without a person, got %q", got)
	}

	for kind, session := range map[string]string{
		"desktop in the background": "Seat=seat0\nType=wayland\nClass=user\nState=online",
		"text console":              "Seat=seat0\nType=tty\nClass=user-early\nState=active",
		"remote desktop":            "Seat=\nType=x11\nClass=user\nState=active",
	} {
		if personAtScreen(harmless+session) == "" {
			t.Errorf("a %s does not count", kind)
		}
	}
}
