//go:build unix

package executor_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	placer "pace-node/internal/files"
)

// A record guards against replays and second runs, so it must outlast an error that says nothing about its content.
func TestOnlyADamagedRecordIsGivenUp(t *testing.T) {
	readers := map[string]func(m *machine) string{
		"commands.json": func(m *machine) string { return fmt.Sprint(m.send(m.order(m.command("run")), birch)) },
		"labels.json":   func(m *machine) string { return fmt.Sprint(m.home.ReadLabels()) },
		"state.json": func(m *machine) string {
			m.reboot()
			return fmt.Sprint(m.start(m.bundle(1, "good")))
		},
		"placed-files.json": func(m *machine) string {
			return fmt.Sprint(placer.Machine{Dir: m.home.Dir}.Open(fleet, 0))
		},
	}
	faults := map[string]func(path string) error{
		"damaged":     func(path string) error { return os.WriteFile(path, []byte("{"), 0o600) },
		"too new":     func(path string) error { return os.WriteFile(path, []byte(`{"format":99}`), 0o600) },
		"cannot open": func(path string) error { return os.Symlink(path, path) },
	}
	for file, read := range readers {
		for fault, cause := range faults {
			m := newMachine(t, "")
			check(t, os.MkdirAll(m.home.Dir, 0o700))
			check(t, cause(filepath.Join(m.home.Dir, file)))
			got := read(m)
			givesUp := strings.Contains(got, "delete it") || strings.Contains(got, "move it")
			if !strings.Contains(got, file) || givesUp != (fault == "damaged") {
				t.Errorf("%s, %s: %s", file, fault, got)
			}
		}
	}
}
