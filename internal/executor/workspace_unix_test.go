//go:build unix

package executor_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

func (m *machine) wantNoWorkspace() {
	m.t.Helper()
	if left, _ := filepath.Glob(filepath.Join(m.home.Dir, "run-*")); len(left) > 0 {
		m.t.Errorf("still there: %s", left)
	}
}

func TestCommandRunsOnlyInItsSignedFolder(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		archive := bundletest.Archive(t, files{"preview": m.script("preview")})
		c := m.command("start", "sh ./preview")
		c.Folder = &signed.Folder{SHA256: fmt.Sprintf("%x", sha256.Sum256(archive)), Size: int64(len(archive))}
		order := m.order(c)

		m.obeys(order, birch, messages.RunNeedsFolder)
		m.archive = append(bundletest.Archive(t, files{"preview": m.script("evil")}), archive...)
		m.obeys(order, birch, messages.RunRefused)
		m.refuses("a run as a bundle", append([]byte(order.Signed), archive...), signed.ErrDamaged)
		m.ran("")

		m.archive = archive
		m.obeys(order, birch, messages.RunSucceeded) // control
		m.archive = nil
		m.obeys(order, birch, messages.RunSucceeded)
		m.ran("start preview")
		m.wantNoWorkspace()
	})
}

// orderInFolder returns the order of a command that runs line in a folder.
func (m *machine) orderInFolder(line string) messages.RunOrder {
	m.archive = bundletest.Archive(m.t, files{"shop.sql": "sent", "lib/shop.py": "sent"})
	c := m.command("start", line)
	c.Folder = &signed.Folder{SHA256: fmt.Sprintf("%x", sha256.Sum256(m.archive)), Size: int64(len(m.archive))}
	order := m.order(c)
	order.Secrets.Signed = []string{m.key.Secret(m.t, fleet, "password", 1, "correct horse", "all")}
	return order
}

func TestFolderInWhichTheCommandHasWrittenStaysAndIsNamed(t *testing.T) {
	for line, stays := range map[string]bool{
		"echo mine >lib/archive.tar": true,
		"printf mine >shop.sql":      true,
		"ln -s /srv latest":          true,
		"mkfifo pipe":                true,

		`cd "${PACE_SCRATCH:?}" && echo >log`:                   false,
		"cat shop.sql":                                          false,
		"rm shop.sql; chmod 700 lib/*; mkdir a":                 false,
		`rm -r "$PWD"`:                                          false,
		"echo >log; rm log; touch shop.sql":                     false,
		"cd lib; mkdir __pycache__; echo >__pycache__/shop.pyc": false,
	} {
		m := newMachine(t, "")
		output := string(m.obeys(m.orderInFolder("pwd; "+line), birch, messages.RunSucceeded).Output)
		folder, rest, _ := strings.Cut(output, "\n")
		m.wantNoWorkspace() // It has the secret.
		m.reboot()

		_, err := os.Stat(folder + "/lib/shop.py")
		left, _ := os.ReadDir(filepath.Join(m.home.Dir, "runs"))
		isNamed := strings.Contains(rest, filepath.Base(filepath.Dir(folder)))
		if (err == nil) != stays || (len(left) > 0) != stays || isNamed != stays {
			t.Errorf("%s: left %v, and printed %q: %v", line, left, output, err)
		}
	}
}

func TestFolderOfACommandWithoutAResultIsNamed(t *testing.T) {
	m := newMachine(t, "")
	order := m.orderInFolder("echo mine >archive.tar; exit 1")
	m.obeys(order, birch, messages.RunFailed)
	results, _ := filepath.Glob(filepath.Join(m.home.Dir, "*", "*", "result.json"))
	check(t, os.Remove(results[0])) // as after a power cut
	m.reboot()

	output := string(m.obeys(order, birch, messages.RunLost).Output)
	kept, _ := filepath.Glob(filepath.Join(m.home.Dir, "runs", "*", "*", "archive.tar"))
	if len(kept) != 1 || !strings.Contains(output, filepath.Dir(kept[0])) {
		t.Errorf("kept %q, and printed %q", kept, output)
	}
}

func TestCommandGetsOnlyVerifiedLabelsAndSecrets(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		const show = `echo "$PACE_NAME $PACE_LABEL_role" $(cat "$PACE_PROVISIONED"/secrets/* 2>/dev/null)`
		var secrets messages.SecretUpdate
		prints := func(want string, labelChanges ...string) {
			t.Helper()
			order := m.order(m.command("show", show))
			order.LabelChanges = labelChanges
			order.Secrets = secrets
			output := string(m.obeys(order, birch, messages.RunSucceeded).Output)
			if got, _, _ := strings.Cut(output, "\n"); got != want {
				t.Errorf("got %q, want %q", output, want)
			}
			m.wantNoWorkspace()
		}
		attacker := bundletest.NewKey(t)
		role := func(key bundletest.Key, serial int64, role string) string {
			return key.Labels(t, bundletest.LabelChange(fleet, birch.Machine, serial, birch.Machine, "role="+role))
		}

		m.request.Name = "birch"
		secrets.Signed = []string{m.key.Secret(t, fleet, "password", 2, "new", "role=db")}
		prints("birch db new", role(m.key, 1, "db")) // control
		prints("birch db new", role(attacker, 2, "lab"))

		secrets.Signed = []string{
			m.key.Secret(t, fleet, "password", 1, "old", "role=db"),
			m.key.Secret(t, fleet, "lab-key", 1, "lab", "role=lab"),
			attacker.Secret(t, fleet, "forged", 1, "evil", "role=db"),
			m.key.Secret(t, fleet, "token", 1, "long enough to mask", "role=db"),
		}
		prints("birch db [secret]")
	})
}

func TestOnlyTheSignersTokenStopsACommand(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		ready := filepath.Join(t.TempDir(), "ready")
		check(t, syscall.Mkfifo(ready, 0o600))
		c := m.command("start", "echo so far", "echo >"+ready, "sleep 3600")
		c.StopDigest = signed.StopDigest("token")
		order := m.order(c)
		order.Wait = 0
		m.obeys(order, birch, messages.RunRunning)
		_, err := os.ReadFile(ready)
		check(t, err)

		order.Stop = c.StopDigest
		order.Wait = 200 * time.Millisecond
		m.obeys(order, birch, messages.RunRunning)

		order.Stop = "token"
		if output := string(m.obeys(order, birch, messages.RunFailed).Output); output != "so far\n" {
			t.Errorf("output %q", output)
		}
	})
}
