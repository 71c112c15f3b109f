//go:build unix

package rootshell

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/ui"
)

// The programs that stand in for the real ones. Each host is a folder in $HOSTS, and its files say how it behaves.
// The package test in test/packages/setup uses the real sshd and sudo.
var standIns = map[string]string{
	"ssh": `[ "$1" != -G ] || exit 0
while [ "$1" != -- ]; do shift; done
export HOST="$HOSTS/$2"
. "$HOST/login"
exec ${LOGIN_SHELL:-sh} -c "$3"`,

	"id": `echo "${ACCOUNT:-1000}"`,

	// Like the real one, it asks three times. It records its arguments, and every guess.
	"sudo": `echo "$*" >>"$HOST/sudo.log"
[ -z "$REQUIRETTY" ] || { echo "sudo: sorry, you must have a tty to run sudo" >&2; exit 1; }
if [ -n "$PASSWORD" ]; then
	[ "$1" = -S ] || { echo "sudo-rs: interactive authentication is required" >&2; exit 1; }
	for try in 1 2 3; do
		printf '[sudo: authenticate] Password: ' >&2
		IFS= read -r guess || exit 1
		echo "$guess" >>"$HOST/guesses"
		[ "$guess" != "$PASSWORD" ] || break
	done
	[ "$guess" = "$PASSWORD" ] || exit 1
fi
while [ "$1" != sh ]; do shift; done
ACCOUNT=0 exec "$@"`,
}

// world is a workstation whose ssh reaches the stand-in hosts.
type world struct {
	t      *testing.T
	hosts  string
	stderr bytes.Buffer
}

func newWorld(t *testing.T) *world {
	bin := t.TempDir()
	for name, script := range standIns {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	w := &world{t: t, hosts: t.TempDir()}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("HOSTS", w.hosts)
	return w
}

// tryOpen creates a host whose login runs a script first, and logs in.
func (w *world) tryOpen(name, login string) (*Shell, error) {
	os.Mkdir(filepath.Join(w.hosts, name), 0o755)
	os.WriteFile(filepath.Join(w.hosts, name, "login"), []byte(login+"\n"), 0o644)
	shell, err := Open(w.t.Context(), name, &w.stderr)
	if err == nil {
		w.t.Cleanup(shell.Close)
	}
	return shell, err
}

func (w *world) open(name, login string) *Shell {
	w.t.Helper()
	shell, err := w.tryOpen(name, login)
	if err != nil {
		w.t.Fatal(err, w.stderr.String())
	}
	return shell
}

// becomeRoot has a user who types these passwords, and gives this answer to a question.
func (w *world) becomeRoot(shells []*Shell, answer string, passwords ...string) []error {
	before := askPassword
	defer func() { askPassword = before }()
	askPassword = func(string) ([]byte, error) {
		if len(passwords) == 0 {
			return nil, errors.New("there is no terminal")
		}
		typed := passwords[0]
		passwords = passwords[1:]
		return []byte(typed), nil
	}

	streams := ui.Streams{Stdin: strings.NewReader(answer + "\n"), Stdout: io.Discard, Stderr: io.Discard,
		Terminal: ui.Terminal{Interactive: true}}
	return BecomeRoot(ui.NewConsole(w.t.Context(), streams, strings.Clone), shells)
}

func (w *world) read(name, file string) string {
	text, _ := os.ReadFile(filepath.Join(w.hosts, name, file))
	return string(text)
}

func isRoot(shell *Shell) bool {
	account, err := shell.Run("id -u", "")
	return err == nil && string(account) == "0\n"
}

func TestBytesArriveUnchangedWithEveryLoginShell(t *testing.T) {
	data := make([]byte, 300_000)
	rand.Read(data)

	for _, loginShell := range []string{"sh", "bash", "fish", "tcsh"} {
		t.Run(loginShell, func(t *testing.T) {
			if _, err := exec.LookPath(loginShell); err != nil {
				t.Skip("needs " + loginShell)
			}
			w := newWorld(t)
			shell := w.open("alder", "export HOME=$HOST PASSWORD=sesame; printf 'Welcome!'; LOGIN_SHELL="+loginShell)
			if err := w.becomeRoot([]*Shell{shell}, "", "sesame")[0]; err != nil {
				t.Fatal(err)
			}

			var echoed bytes.Buffer
			err := shell.Stream("# It's\ncat", bytes.NewReader(data), int64(len(data)), &echoed)
			if err != nil || !bytes.Equal(echoed.Bytes(), data) {
				t.Errorf("got %d other bytes, and the error %v", echoed.Len(), err)
			}
		})
	}
}

func TestInputThatAScriptDoesNotReadIsNeverRun(t *testing.T) {
	shell := newWorld(t).open("alder", "")
	trace := filepath.Join(t.TempDir(), "trace")

	output, err := shell.Run("echo out; echo why >&2; (exit 3); echo more", strings.Repeat("touch "+trace+"\n", 9999))
	failure, _ := errors.AsType[*ScriptError](err)
	failedAsTold := failure != nil && failure.Status == 3 && failure.Messages == "why"
	if string(output) != "out\n" || !failedAsTold {
		t.Errorf("got %q and %#v", output, err)
	}
	if output, err := shell.Run("cat", "next"); string(output) != "next" {
		t.Errorf("the next script got %q and %v", output, err)
	}
	if _, err := os.Stat(trace); err == nil {
		t.Error("the input was run")
	}
}

func TestSudo(t *testing.T) {
	tests := []struct {
		name, login string
		typed       []string
		root        bool
		guesses     string
	}{
		{name: "root needs none", login: "export ACCOUNT=0 REQUIRETTY=yes", root: true},
		{name: "without a password", root: true},
		{name: "a typo", login: "export PASSWORD=sesame", typed: []string{"sesam", "sesame"}, root: true,
			guesses: "sesam sesame sesame"},
		{name: "wrong passwords", login: "export PASSWORD=sesame", typed: []string{"a", "b", "c", "sesame"},
			guesses: "a b c"},
		{name: "nobody to ask", login: "export PASSWORD=sesame"},
		{name: "requiretty", login: "export PASSWORD=sesame REQUIRETTY=yes", typed: []string{"sesame"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			w := newWorld(t)
			shell := w.open("alder", test.login)
			err := w.becomeRoot([]*Shell{shell}, "", test.typed...)[0]
			if (err == nil) != test.root || isRoot(shell) != test.root {
				t.Errorf("got the error %v, and root: %v", err, isRoot(shell))
			}
			if got := strings.Fields(w.read("alder", "guesses")); !slices.Equal(got, strings.Fields(test.guesses)) {
				t.Errorf("sudo has got the guesses %q", got)
			}
			if strings.Contains(w.read("alder", "sudo.log"), "sesame") {
				t.Error("sudo has logged the password")
			}
		})
	}
}

// sudo may stop wanting a password, for example if a script has just edited sudoers.
func TestAPasswordThatSudoDoesNotReadGoesNowhere(t *testing.T) {
	shell := newWorld(t).open("alder", "")
	trace := filepath.Join(t.TempDir(), "trace")
	if err := shell.rootWithPassword("x touch " + trace); err != nil {
		t.Fatal(err)
	}
	if stored, err := shell.Run("cat", "data"); string(stored) != "data" {
		t.Errorf("the first script got %q and %v", stored, err)
	}
	if _, err := os.Stat(trace); err == nil {
		t.Error("the password was run")
	}
}

func TestAHostGetsAnotherHostsPasswordOnlyIfTheUserAgrees(t *testing.T) {
	for answer, wantShared := range map[string]bool{"no": false, "": false, "yes": true} {
		w := newWorld(t)
		shells := []*Shell{w.open("alder", "export PASSWORD=first"), w.open("birch", "export PASSWORD=second")}
		if err := errors.Join(w.becomeRoot(shells, answer, "first", "second")...); err != nil {
			t.Error(err)
		}
		if strings.Contains(w.read("birch", "guesses"), "first") != wantShared {
			t.Errorf("after the answer %q, birch has got %q", answer, w.read("birch", "guesses"))
		}
	}
}

func TestAHackedHost(t *testing.T) {
	// greets starts as commandLoop does, and leaves the rest to the attacker.
	const greets = `read -r brace; read -r line; marker=${line%% *}; marker=${marker#marker=}
printf '\n%s ready\n' $marker
`
	const stays = "; exec cat 3>&1 >/dev/null"
	attacks := map[string]string{
		"floods the login":      "exec yes",
		"floods an answer":      greets + "exec yes",
		"floods its messages":   greets + `printf '\n%s 1\n' $marker; exec yes`,
		"invents a status":      greets + `printf '\n%s \033[2J\n' $marker` + stays,
		"sends escapes":         greets + `printf '\n%s 1\n\033[2J\n%s end\n' $marker $marker` + stays,
		"pads its banner":       `printf 'a%200s\n' 'Password:' >&2; exit 1`,
		"sends escapes to ssh":  `printf '\033[2J\n' >&2; printf '\033[2J'; exit 1`,
		"floods ssh's messages": "yes | head -n 50000 >&2; exit 1",
		"hangs up":              greets + "exit 255",
	}
	for name, attack := range attacks {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			shell, err := w.tryOpen("birch", attack)
			if err == nil {
				_, err = shell.Run("true", "")
			}
			if err == nil {
				t.Fatal("the script has succeeded")
			}
			shown := err.Error() + w.stderr.String()
			if len(shown) > 2000 || strings.Contains(shown, "\x1b") || strings.Contains(shown, "  ") {
				t.Errorf("the user sees %.300q", shown)
			}
		})
	}

	t.Run("floods an upload", func(t *testing.T) {
		shell := newWorld(t).open("birch", greets+"exec yes")
		if err := shell.Stream("cat", strings.NewReader("x"), 1, nil); err == nil {
			t.Error("the upload has succeeded")
		}
	})

	t.Run("stalls", func(t *testing.T) {
		shell := newWorld(t).open("birch", greets+"exec cat 3>&1 >/dev/null")
		defer func(before time.Duration) { stallTimeout = before }(stallTimeout)
		stallTimeout = time.Millisecond
		if _, err := shell.Run("true", ""); err == nil || api.FailureOf(err).Code != api.CodeNoAnswer {
			t.Errorf("got %v", err)
		}
	})
}
