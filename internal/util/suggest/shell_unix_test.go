//go:build unix

package suggest

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/util/display"
)

// paste returns the arguments that a shell makes of a command, as a terminal has shown it.
func paste(t *testing.T, shell, command string) []string {
	t.Helper()
	output, err := exec.Command(shell, "-c", `printf '%s\n' `+display.Sentence(command)).Output()
	if err != nil {
		t.Fatalf("%s cannot run %s: %v", shell, command, err)
	}
	return strings.Split(strings.TrimSuffix(string(output), "\n"), "\n")
}

func TestPastedCommandKeepsAwkwardValues(t *testing.T) {
	t.Chdir(t.TempDir())
	os.WriteFile("--to=site=a", nil, 0o600) // An unquoted wildcard would match this file.

	var labels []string
	want := []string{"pacectl", "secret", "set", "db"}
	for _, value := range []string{
		"New York", "São Paulo", "東京", "R&D", "O'Hare", `19" rack`, "$HOME", "`id`", "it's $(id)", "a;b", "a  b",
		`C:\dir\`, `\'; id`, "*", "[ab]", "{a,b}", "~", "#1", "50%", "hi!", "<a>|(b)", "“a”", "$’;id",
		strings.Repeat("x", 250),
	} {
		labels = append(labels, "site="+value)
		want = append(want, "--to=site="+value)
	}

	for _, shell := range []string{"sh", "bash", "zsh", "fish"} {
		if _, err := exec.LookPath(shell); err != nil && shell != "sh" {
			continue
		}
		if got := paste(t, shell, SetSecret("db", labels)); !slices.Equal(got, want) {
			t.Errorf("%s reads\n%q, want\n%q", shell, got, want)
		}
	}
}

func TestValueThatCannotBeShownDoesNotBecomeAnotherLabel(t *testing.T) {
	words := paste(t, "sh", SetSecret("db", []string{"site=New\u00a0York"}))
	if to := words[len(words)-1]; strings.HasPrefix(to, "--to=site=") {
		t.Errorf("%s would take the secret from its machines", to)
	}
}
