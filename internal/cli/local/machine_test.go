package local

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
)

type fake struct {
	host.Host
	ordinary, installed bool
	service, own        string
}

func (f fake) StateDir() string                          { return f.service }
func (f fake) UserStateDir() string                      { return f.own }
func (f fake) Unprivileged() bool                        { return f.ordinary }
func (f fake) Installed() bool                           { return f.installed }
func (f fake) Account() (uid, gid int, ok bool)          { return 0, 0, false }
func (f fake) State(context.Context) (host.State, error) { return host.State{}, nil }

func settings(t *testing.T, args ...string) config.Config {
	t.Helper()
	c, _, err := config.Parse(args, func(string) (string, bool) { return "", false }, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestWhichStateDirectory(t *testing.T) {
	for _, c := range []struct {
		name                string
		ordinary, installed bool
		typed, want         string
		packaged            bool
		err                 error
	}{
		{"service or root", false, true, "", "/service", true, nil},
		{"ordinary user, nothing installed", true, false, "", "/own", true, nil},
		{"ordinary user beside the service", true, true, "", "/service", true, ErrSudo},
		{"ordinary user, own folder named", true, true, "/mine", "/mine", false, nil},
	} {
		var args []string
		if c.typed != "" {
			args = []string{"--state-dir=" + c.typed}
		}
		h := fake{ordinary: c.ordinary, installed: c.installed, service: "/service", own: "/own"}
		m := New(h, settings(t, args...))
		_, err := m.State()
		if m.Config.StateDir != c.want || m.DefaultStateDir != c.packaged || !errors.Is(err, c.err) {
			t.Errorf("%s: %q, packaged %v, %v", c.name, m.Config.StateDir, m.DefaultStateDir, err)
		}
	}
	if _, err := New(fake{ordinary: true}, settings(t)).State(); !errors.Is(err, ErrNoStateDir) {
		t.Errorf("no home: %v", err)
	}
}

func TestAnOrdinaryUserCreatesNoSecondIdentity(t *testing.T) {
	own := filepath.Join(t.TempDir(), "own")
	m := New(fake{ordinary: true, installed: true, service: filepath.Join(t.TempDir(), "s"), own: own}, settings(t))
	for name, ask := range map[string]func() error{
		"print-identity": func() error { _, err := m.Identity(); return err },
		"reset-identity": func() error { _, err := m.Reset(nil); return err },
	} {
		if err := ask(); !errors.Is(err, ErrSudo) {
			t.Errorf("%s: %v, want ErrSudo", name, err)
		}
	}
	if _, _, err := statedir.Peek(own); !errors.Is(err, statedir.ErrEmpty) {
		t.Errorf("an identity was created: %v", err)
	}
}

func TestResetBesideARunningNode(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "state")
	m := New(fake{}, settings(t, "--state-dir="+dir))
	d, err := statedir.Open(dir, statedir.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if _, _, err := d.Load(m.FirstStart()); err != nil {
		t.Fatal(err)
	}
	_, err = m.Reset(nil)
	if !errors.Is(err, statedir.ErrInUse) || !strings.Contains(err.Error(), "Stop it") {
		t.Errorf("%v, want how to stop the node first", err)
	}
}

func TestAdvertisedAddressAsTyped(t *testing.T) {
	for typed, want := range map[string]string{
		"10.1.0.2": "10.1.0.2", "node1:7": "node1", "[fd00::1]": "fd00::1", "[fd00::1]:7": "fd00::1",
	} {
		if got := New(fake{}, settings(t, "--state-dir=/x", "--advertise="+typed)).address(); got != want {
			t.Errorf("%s: %q, want %q", typed, got, want)
		}
	}
}
