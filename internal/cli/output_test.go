package cli

import "testing"

func TestSuggestedCommandsWorkFromAWorkstation(t *testing.T) {
	afterUse := &app{reachedVia: "alder", viaFromUse: true}
	typed := &app{via: "alder"}

	for _, c := range []struct {
		app          *app
		advice, want string
	}{
		{afterUse, "pacectl rollout", "pacectl rollout"},
		{afterUse, "pacectl trust --fleet", "pacectl trust --fleet"},
		{afterUse, "pacectl recover", "pacectl --via=alder recover"},
		{afterUse, "df -h /var", "On alder, run: df -h /var"},
		{afterUse, "sudo timedatectl set-ntp true", "On alder, run: sudo timedatectl set-ntp true"},
		{typed, "pacectl rollout", "pacectl --via=alder rollout"},
		{typed, "Run: pacectl use HOST", "Run: pacectl use HOST"},
		{&app{}, "df -h /var", "df -h /var"},
	} {
		if got := c.app.hint(c.advice); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
