//go:build unix

package viassh

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// loginRuns makes each login run a script in place of its command.
func loginRuns(t *testing.T, script string) {
	bin := t.TempDir()
	ssh := "#!/bin/sh\n[ \"$1\" != -G ] || exit 0\n" + script + "\n"
	if err := os.WriteFile(filepath.Join(bin, "ssh"), []byte(ssh), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
}

func TestAHostCannotBeginALineAtLogin(t *testing.T) {
	for _, padding := range []string{"\u2800", " ", ".", "\t", "\r", "\u3164", "界", `"`} {
		loginRuns(t, "echo '"+strings.Repeat(padding, 76)+"Password for sudo on alder:' >&2; exit 255")
		var shown strings.Builder
		link := Link{Host: "birch", Stderr: &shown}
		_ = link.openRelay(t.Context())

		if !strings.Contains(shown.String(), "alder") {
			t.Errorf("the message is lost: %q", shown.String())
		}
		for line := range strings.Lines(shown.String()) {
			if !strings.HasPrefix(line, "birch") || len(line) > 80 {
				t.Errorf("the user sees %q", line)
			}
		}
	}
}

func TestAHostsCommandCannotControlTheTerminal(t *testing.T) {
	loginRuns(t, `printf '\033[31merror:\033[0m \033[2J\rPassword:' >&2; exit 255`)
	var shown strings.Builder
	link := Link{Host: "birch", Stderr: &shown}
	_ = link.Run(t.Context(), io.Discard, "status")

	if want := "\x1b[31merror:\x1b[0m \\x1b[2J\\x0dPassword:\n"; shown.String() != want {
		t.Errorf("the user sees %q", shown.String())
	}
}

// interrupter is a user who presses Ctrl-C on reading anything.
type interrupter struct {
	read   string
	cancel func()
}

func (i *interrupter) Write(text []byte) (int, error) {
	i.read += string(text)
	i.cancel()
	return len(text), nil
}

func TestAHostThatHangsAtLoginIsNamed(t *testing.T) {
	loginRuns(t, "exec sleep 600")
	defer func(before time.Duration) { slowLogin = before }(slowLogin)
	slowLogin = time.Millisecond

	logins := map[string]func(context.Context, *Link) error{
		"relay":   func(ctx context.Context, l *Link) error { return l.openRelay(ctx) },
		"command": func(ctx context.Context, l *Link) error { return l.Run(ctx, io.Discard, "status") },
	}
	for name, logIn := range logins {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		user := &interrupter{cancel: cancel}
		_ = logIn(ctx, &Link{Host: "birch", Stderr: user})
		if !strings.Contains(user.read, "birch") {
			t.Errorf("%s: the user sees %q", name, user.read)
		}
	}
}

func TestANewHostKeyTakesOneLine(t *testing.T) {
	const warning = "Warning: Permanently added '[192.0.2.1]:2222' (ED25519) to the list of known hosts."
	loginRuns(t, `echo "`+warning+`" >&2; exit 255`)
	var shown strings.Builder
	link := Link{Host: "birch", Stderr: &shown}
	_ = link.openRelay(t.Context())

	if strings.Count(shown.String(), "\n") != 1 {
		t.Errorf("the user sees %q", shown.String())
	}
}
