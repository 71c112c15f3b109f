package control

import (
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/config"
)

// TestDocsPages holds pacectl's man page and the completions against the tables; PACE_WRITE_DOCS=1 writes them.
func TestDocsPages(t *testing.T) {
	for name, want := range Pages() {
		path := filepath.Join("..", "..", filepath.FromSlash(name))
		if os.Getenv("PACE_WRITE_DOCS") != "" {
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		b, err := os.ReadFile(path)
		if err != nil || strings.ReplaceAll(string(b), "\r\n", "\n") != want {
			t.Errorf("%s differs from the tables (%v): run make docs", name, err)
		}
	}
}

// TestBashCompletes runs the completion as bash does.
func TestBashCompletes(t *testing.T) {
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("bash is not installed, so its completion is not run here")
	}
	for _, c := range []struct{ function, words, want string }{
		{"_pace_node", "pace-node --fleet-s", "--fleet-seed="},
		{"_pace_node", "pace-node --enroll-l", "--enroll-list"},
		{"_pace_node", "pace-node --log-level = wa", "warn"},
		{"_pacectl", "pacectl enr", "enroll"},
		{"_pacectl", "pacectl enroll win", "window"},
		{"_pacectl", "pacectl --json queue res", "resume"},
		{"_pacectl", "pacectl --sch", "--scheduler="},
		{"_pacectl", "pacectl --state-dir = /x enr", "enroll"},
		{"_pacectl", "pacectl --state-dir = /x enroll win", "window"},
		{"_pacectl", "pacectl enroll --state-dir = /x win", "window"},
		{"_pacectl", "pacectl --state-dir = /x --sch", "--scheduler="},
		{"_pacectl", "pacectl --json --state-dir = /x --scheduler = h queue res", "resume"},
		{"_pacectl", "pacectl --state-dir = pages_te", "pages_test.go"},
		{"_pacectl", "pacectl fleet backup --passphrase-file = pages_te", "pages_test.go"},
		{"_pacectl", "pacectl --scheduler = h : 6674 queue res", "resume"},
		{"_pacectl", "pacectl --scheduler = enr", ""},
		{"_pacectl", "pacectl member show al", "alder"},
		{"_pacectl", "pacectl --state-dir = /x --json --scheduler = h : 6674 member show al", "alder/xh:6674"}, // of the node that is asked
		{"_pacectl", "pacectl member show --state-dir = /x al", "alder/x"},
		{"_pacectl", "pacectl --key = k --state-dir = /x fleet accept KEY h : 1 al", ""},
		{"_pacectl", "pacectl --scheduler =", ""},
	} {
		const node = "\npacectl() { local a name=alder; [[ \"${*: -2}\" == 'completion machines' ]] || return; for a in \"${@:1:$#-2}\"; do name+=${a#*=}; done; echo $name; }"
		script := bashCompletion() + node + "\ncompopt() { :; }\nCOMP_WORDS=(" + c.words + "); COMP_CWORD=$((${#COMP_WORDS[@]}-1)); " + c.function + "; echo \"${COMPREPLY[*]}\""
		out, err := exec.Command(bash, "-c", script).CombinedOutput()
		if got := strings.TrimSpace(string(out)); err != nil || got != c.want {
			t.Errorf("%s: %q, %v, want %q", c.words, got, err, c.want)
		}
	}
}

// TestSilentNodeIsTheServiceManagersToExplain: what mends it is told by who knows how the service is.
func TestSilentNodeIsTheServiceManagersToExplain(t *testing.T) {
	var errs bytes.Buffer
	deps := RunDeps{AdminPaths: []string{filepath.Join(t.TempDir(), "none.sock")}, Silent: func(context.Context) string { return "sudo systemctl start corp" }}
	code := Run(t.Context(), config.VerbCall{Name: config.ToolVerb, Words: []string{"node"}}, config.Config{}, io.Discard, &errs, deps)
	if code != config.ExitNobody || !strings.Contains(errs.String(), "remedy: sudo systemctl start corp\n") {
		t.Errorf("status %d: %s", code, &errs)
	}
}
