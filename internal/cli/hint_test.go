package cli

import (
	"testing"

	"pace-node/internal/cli/remote"
)

func TestSuggestedCommandsWorkFromAWorkstation(t *testing.T) {
	afterUse := &app{reachedVia: "alder", via: remote.Link{FromUse: true}}
	typed := &app{via: remote.Link{Host: "alder"}}
	own := &app{nodeFlags: []string{"--state-dir=/n"}}
	t.Setenv("SUDO_USER", "")

	for _, c := range []struct {
		app          *app
		advice, want string
	}{
		{afterUse, "pacectl rollout", "pacectl rollout"},
		{afterUse, "pacectl trust --fleet", "pacectl trust --fleet"},
		{afterUse, "pacectl recover", "pacectl --via=alder recover"},
		{afterUse, "sudo timedatectl set-ntp true", "On alder: sudo timedatectl set-ntp true"},
		{typed, "pacectl rollout", "pacectl --via=alder rollout"},
		{typed, "Run: pacectl use HOST", "Run: pacectl use HOST"},
		{own, "If there is none: pacectl push FOLDER", "If there is none: pacectl --state-dir=/n push FOLDER"},
		{own, "On birch: sudo pacectl key", "On birch: sudo pacectl key"},
		{own, `pacectl was told "pacectl key"`, `pacectl was told "pacectl key"`},
		{own, "sudo pacectl doctor", "sudo pacectl --state-dir=/n doctor"},
		{&app{nodeFlags: []string{"--scheduler=a"}}, "pacectl key", "pacectl key"},
	} {
		if got := c.app.hint(c.advice); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}

	if got := afterUse.remedy("", "df -h /var"); got != "On alder: df -h /var" {
		t.Errorf("a system command over ssh is %q", got)
	}
}
