package compat

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/cli/desk"
	"pace-node/internal/join/invite"
	"pace-node/internal/rollout/bundle"
	"pace-node/internal/statedir"
	"pace-node/test/sim"
)

// The state's, the record's and the backup's formats have such tests in their own packages.
func TestLaterFormatsAreRefused(t *testing.T) {
	run := func(name string, f func(*site)) {
		sim.Sub(t, name, func(base *sim.Sim) { f(newSite(base, filepath.Join("testdata", "0.1.0"))) })
	}

	run("bundle", func(s *site) {
		read := func(format int) error {
			header := map[string]any{
				"format": format, "fleet": "f", "serial": 1, "sha256": strings.Repeat("0", 64), "size": 1,
			}
			signed, err := bundle.SignDocument(bundle.BundleNamespace, header, s.key.Signer)
			s.Must(err)
			_, err = bundle.ReadHeader(bytes.NewReader(signed))
			return err
		}
		s.Must(read(1))
		s.Equal(errors.Is(read(laterFormat), statedir.ErrNewerFormat), true)
	})

	run("invite", func(s *site) {
		text := strings.Replace(string(s.read(inviteFile)), "pace1-", "pace99-", 1)
		_, err := invite.Parse(text)
		s.Equal(err, invite.ErrNewer)
		s.Equal(invite.Redact(text), "PACE_JOIN=INVITE\n")
	})

	run("desk", func(s *site) {
		s.keepsLaterFile(s.emptyDesk(), func() error { return desk.Update(func(*desk.Desk) error { return nil }) })
	})

	run("applied bundles", func(s *site) {
		home := bundle.Locate(s.learner.Dir)
		s.keepsLaterFile(filepath.Join(home.Dir, "state.json"), func() error {
			runner := bundle.NewRunner(home, bundle.Options{})
			defer runner.Close()
			return runner.Start(s.Context(), bundle.Request{}, bytes.NewReader(s.read(bundleFile)))
		})
		s.keepsLaterFile(s.learner.Path(statedir.SignersFile), func() error { return home.ExpectSigners("f", "id") })
	})
}

const laterFormat = 99

// keepsLaterFile checks that change refuses a JSON file of a later version, and leaves it as it is.
func (s *site) keepsLaterFile(path string, change func() error) {
	s.Helper()
	later := string(sim.JSON(map[string]int{"format": laterFormat}))
	s.WriteFile(path, later)
	s.Equal(errors.Is(change(), statedir.ErrNewerFormat), true)

	content, err := os.ReadFile(path)
	s.Must(err)
	s.Equal(string(content), later)
}
