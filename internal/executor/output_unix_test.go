//go:build unix

package executor_test

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"pace-node/internal/format/messages"
)

// printed returns the log of an attempt. <STEP> starts a section, and <cut N> stands for missing bytes.
func (m *machine) printed(attempt int64) string {
	m.t.Helper()
	var text strings.Builder
	for query := (messages.OutputQuery{Fleet: fleet, Attempt: attempt}); ; {
		chunk, err := m.Output(m.t.Context(), query)
		check(m.t, err)
		if chunk.Next == query.From {
			return text.String()
		}

		if chunk.Next.Section != query.From.Section {
			fmt.Fprintf(&text, "<%s>", chunk.Step)
		}
		if chunk.Cut > 0 {
			fmt.Fprintf(&text, "<cut %d>", chunk.Cut)
		}
		if !utf8.Valid(chunk.Text) {
			m.t.Errorf("the chunk at %v splits a character", query.From)
		}
		text.Write(chunk.Text)
		query.From = chunk.Next
	}
}

func (m *machine) hasPrinted(attempt int64, want string) {
	m.t.Helper()
	if got := m.printed(attempt); got != want {
		m.t.Errorf("attempt %d printed %d bytes, want %d:\n%.300q\nwant:\n%.300q",
			attempt, len(got), len(want), got, want)
	}
}

// awaitPrinted waits until the last attempt's log ends with a text.
func (m *machine) awaitPrinted(end string) {
	m.t.Helper()
	for began := time.Now(); !strings.HasSuffix(m.printed(0), end); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			m.t.Fatalf("the log never ends with %q: %.300q", end, m.printed(0))
		}
	}
}

// asRootUnit makes the machine run scripts as the root unit does, with a pipe and no slot.
func asRootUnit(t *testing.T) *machine {
	m := newMachine(t, socketPath(t))
	m.stop()
	m.stop = func() {}
	m.home.RootUnit = true
	m.reboot()
	return m
}

// everyWay is bothWays, and also a real root unit's way. That needs a file of keys that belongs to root.
func everyWay(t *testing.T, test func(*testing.T, *machine)) {
	bothWays(t, test)
	if os.Geteuid() == 0 {
		t.Run("root unit", func(t *testing.T) { test(t, asRootUnit(t)) })
	}
}

func TestLogHasEveryLineOfEveryScript(t *testing.T) {
	everyWay(t, func(t *testing.T, m *machine) {
		m.applies(m.key.Bundle(t, fleet, 1, files{
			"apply": m.script("good", "echo installed"),
			"check": m.script("check", "printf fine"),
		}))
		check(t, m.start(m.key.Bundle(t, fleet, 2, files{
			"apply": m.script("bad",
				"echo the cause", "echo more >/dev/stderr", "yes €€€€€€€€€€ | head -n 3000", "exit 9"),
			"undo": m.script("undo",
				"echo '-----BEGIN PRIVATE KEY-----'", "echo SECRET", "echo '-----END PRIVATE KEY-----'"),
		})))
		m.ends(online, messages.Failed, 1)
		for range 2 {
			_, err := m.Check(t.Context())
			check(t, err)
		}

		m.reboot()
		m.hasPrinted(1, "<apply>installed\n<check>fine\n")
		m.hasPrinted(0, "<apply>the cause\nmore\n"+strings.Repeat("€€€€€€€€€€\n", 3000)+
			"[apply exited with status 9]\n"+
			"<undo>[a key, withheld]\n<previous-apply>installed\n<latest-check>fine\n")

		chunk, err := m.Output(t.Context(), messages.OutputQuery{Fleet: "another"})
		if err != nil || chunk.Attempt != 0 {
			t.Errorf("another fleet reads %+v, %v", chunk, err)
		}
	})
}

func TestTailShowsTheFailingCheck(t *testing.T) {
	m := newMachine(t, "")
	drift := filepath.Join(t.TempDir(), "drift")
	m.applies(m.key.Bundle(t, fleet, 1, files{
		"apply": m.script("apply", "echo installed"),
		"check": m.script("check", "test ! -e '"+drift+"' || { seq 5000; echo motd differs; exit 1; }"),
	}))
	wantTail := func(want string) {
		t.Helper()
		_, err := m.Check(t.Context())
		check(t, err)
		chunk, err := m.Output(t.Context(), messages.OutputQuery{Fleet: fleet, Tail: true})
		if err != nil || !strings.Contains(string(chunk.Text), want) || len(chunk.Text) > 5<<10 {
			t.Errorf("the tail is too long, or lacks %q: %q, %v", want, chunk.Text, err)
		}
	}

	check(t, os.WriteFile(drift, nil, 0o600))
	wantTail("5000\nmotd differs\n")
	check(t, os.Remove(drift))
	wantTail("installed")
}

func TestLongLogKeepsItsStartAndEnd(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; make test-all runs it")
	}
	everyWay(t, func(t *testing.T, m *machine) {
		const flood = 12_000_000
		m.applies(m.bundle(1, "loud", "echo first", fmt.Sprint("yes 123456789 | head -c ", flood), "echo last"))

		log := strings.TrimPrefix(m.printed(0), "<apply>")
		start, rest, _ := strings.Cut(log, "<cut ")
		number, end, _ := strings.Cut(rest, ">")
		if !strings.HasPrefix(start, "first\n") || !strings.HasSuffix(end, "\nlast\n") || len(end) < 1<<20 {
			t.Errorf("kept %d bytes from %.20q, and %d bytes at the end", len(start), start, len(end))
		}
		if missing := flood + len("first\nlast\n") - len(start) - len(end); number != fmt.Sprint(missing) {
			t.Errorf("the log says that %s bytes were cut, but %d were", number, missing)
		}

		var used int64
		check(t, filepath.Walk(m.home.Dir, func(_ string, info fs.FileInfo, err error) error {
			if err == nil {
				used += info.Size()
			}
			return err
		}))
		if used > 4<<20 {
			t.Errorf("%d bytes stay on disk", used)
		}
	})
}

func TestLogContinuesAfterARestartOfTheNode(t *testing.T) {
	m := newMachine(t, "")
	pause, restart := m.pausePoint()
	check(t, m.start(m.bundle(1, "restarts", "printf 'one '", pause,
		"printf 'two -----BEGIN PRIV'", pause, "echo 'ATE KEY-----'", pause,
		"echo SECRET", "echo '-----END PRIVATE KEY----- three'")))

	for _, shown := range []string{"one ", "two ", "withheld]"} {
		m.awaitPrinted(shown)
		restart()
	}
	m.ends(online, messages.Applied, 1)
	m.hasPrinted(0, "<apply>one two [a key, withheld] three\n")
}

func TestLogKeepsWhatWasPrintedBeforeAReboot(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		m.options.Exec = func(ctx context.Context, _ string, _ []string, out io.Writer) error {
			fmt.Fprintln(out, "before")
			<-ctx.Done()
			return ctx.Err()
		}
		m.reboot()
		check(t, m.start(m.bundle(1, "apply", "echo after")))
		m.awaitPrinted("before\n")

		m.options.Exec = nil
		m.reboot()
		m.ends(online, messages.Applied, 1)
		m.hasPrinted(0, "<apply>before\n[apply was interrupted]\n<apply>after\n")
	})
}

func TestScriptRunsEvenIfItsLogCannotBeWritten(t *testing.T) {
	m := newMachine(t, "")
	check(t, os.MkdirAll(m.home.Dir, 0o700))
	check(t, os.WriteFile(filepath.Join(m.home.Dir, "journal"), nil, 0o600))
	if status := m.applies(m.bundle(1, "repair", "echo done")); status.Output != "done\n" {
		t.Errorf("output %q", status.Output)
	}
	m.obeys(m.order(m.command("run")), birch, messages.RunSucceeded)
}

// The filter passes its input on only after the script has exited.
func TestOutputOfAProcessSubstitutionIsNotLost(t *testing.T) {
	everyWay(t, func(t *testing.T, m *machine) {
		script := "#!/usr/bin/env bash\nexec > >(text=$(cat); sleep 0.2; echo \"$text\") 2>&1\necho the error\nexit 3\n"
		check(t, m.start(m.key.Bundle(t, fleet, 1, files{"apply": script})))
		if status := m.ends(online, messages.Failed, 0); status.ErrorLine != "the error" {
			t.Errorf("last line %q", status.ErrorLine)
		}
		m.hasPrinted(0, "<apply>the error\n[apply exited with status 3]\n")
	})
}
