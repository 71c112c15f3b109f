package local

import (
	"path/filepath"
	"testing"

	"pace-node/internal/machine/host"
)

func TestProxyPasswordBelongsToItsUserAndHost(t *testing.T) {
	stateDir := "--state-dir=" + filepath.Join(t.TempDir(), "state")
	install := func(url string) (outcome host.Report) {
		h := &fakeService{}
		machine := New(h, settings(t, "--install-service", stateDir, "--proxy="+url))
		if _, err := machine.Install(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, step := range h.installed.BeforeStart {
			if err := step(&outcome); err != nil {
				t.Fatal(err)
			}
		}
		return outcome
	}
	passwordFor := func(url string) string {
		return New(fake{}, settings(t, stateDir, "--proxy="+url)).Proxy().Password()
	}

	install("bob:sesame@old:3128")
	for url, want := range map[string]string{
		"bob@old:3128": "sesame", "bob@OLD:8080": "sesame",
		"carol@new:3128": "", "bob@new:3128": "", "carol@old:3128": "",
	} {
		if got := passwordFor(url); got != want {
			t.Errorf("edited to %s: the password is %q", url, got)
		}
		outcome := install(url)
		if got, warns := passwordFor(url), len(outcome.Notes) > 0; got != want || warns != (want == "") {
			t.Errorf("installed with %s: the password is %q, and the notes are %q", url, got, outcome.Notes)
		}
	}

	// The change restarts the service, which then tries the password at once.
	if outcome := install("carol:sesame@new:3128"); len(outcome.Changes) == 0 || passwordFor("carol@new:3128") == "" {
		t.Errorf("the same password is not stored for another user: %+v", outcome)
	}
}
