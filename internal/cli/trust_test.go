package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"pace-node/internal/cli/workstation"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
	"pace-node/test/bundletest"
)

// computer has no service. Its account is an ordinary one, unless root is set.
type computer struct {
	host.Host
	dir  string
	root bool
}

func (c computer) StateDir() string     { return c.dir }
func (c computer) UserStateDir() string { return c.dir }
func (c computer) Unprivileged() bool   { return !c.root }
func (c computer) Installed() bool      { return false }

func (c computer) StoredSettings() (map[string]host.Setting, error) { return nil, nil }

func (computer) Account() (uid, gid int, ok bool) { return 0, 0, false }

func TestTrustNeedsANodeThatWillUseTheKey(t *testing.T) {
	for _, variable := range []string{"HOME", "XDG_CONFIG_HOME", "AppData"} {
		t.Setenv(variable, t.TempDir())
	}
	key := bundletest.NewKey(t).File + ".pub"
	trust := func(c computer, want int, flags ...string) {
		t.Helper()
		var out bytes.Buffer
		status := Run(t.Context(), Env{Host: c, Stdout: &out, Stderr: &out}, append([]string{"trust", key}, flags...))
		_, err := os.Stat(filepath.Join(c.dir, statedir.TrustedKeysFile))
		if status != want || (err == nil) != (want == config.ExitOK) {
			t.Errorf("status %d, want %d; the keys: %v\n%s", status, want, err, &out)
		}
	}
	newDir := func() string { return filepath.Join(t.TempDir(), "state") }

	laptop := computer{dir: newDir()}
	trust(laptop, config.ExitRefused)
	trust(laptop, config.ExitOK, "--state-dir="+laptop.dir)
	trust(computer{dir: newDir(), root: true}, config.ExitOK)

	// The account has run a node of its own.
	if err := os.WriteFile(filepath.Join(laptop.dir, statedir.RecordFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	trust(laptop, config.ExitOK)

	// Root has run "pacectl use", as in a CI job.
	if err := workstation.Update(func(d *workstation.State) error { d.Host = "root@alder"; return nil }); err != nil {
		t.Fatal(err)
	}
	trust(computer{dir: newDir(), root: true}, config.ExitRefused)
}
