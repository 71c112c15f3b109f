//go:build unix

package local

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/machine/statedir"
)

func (h *purgeable) purgeFolders() (said string, err error) {
	var stderr strings.Builder
	err = PurgeFolders(h, &stderr)
	return stderr.String(), err
}

func TestPurgeOfAPackageNamesWhatItMayNotDeleteAndGoesOn(t *testing.T) {
	for name, c := range map[string]struct {
		arrange func(*purgeable)
		named   string
		left    []string
	}{
		"the state directory is a link": {
			func(h *purgeable) {
				if err := os.Rename(h.root+"/state", h.root+"/disk"); err != nil {
					h.t.Fatal(err)
				}
				h.link("/state", "/disk")
			},
			"/state", []string{"/disk/node-key", "/state"},
		},
		"the settings name a home folder": {
			func(h *purgeable) {
				h.store("PACE_STATE_DIR", "/home")
				h.write("/home/thesis", "")
			},
			"/home", []string{"/home/thesis"},
		},
		"the options file is missing": {
			func(h *purgeable) { h.store("PACE_CONFIG", "/missing.yaml") }, "/missing.yaml", nil,
		},
		"a push has saved an original": {
			func(h *purgeable) { h.write("/bundles/saved/motd", "mine") },
			"/bundles/saved", []string{"/bundles/saved/motd.kept"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newPurgeable(t)
			h.write("/state/node-key", "")
			h.write("/bundles/1/provisioned/secrets/db", "horse")
			c.arrange(h)

			said, err := h.purgeFolders()
			if left := h.files(); err != nil || !slices.Equal(left, c.left) || !strings.Contains(said, h.root+c.named) {
				t.Errorf("left %q, and said %q: %v", left, said, err)
			}
		})
	}
}

func TestPurgeOfAPackageFailsUntilTheNodeHasStopped(t *testing.T) {
	h := newPurgeable(t)
	dir, err := statedir.Open(h.root+"/state", statedir.Options{})
	if err != nil {
		t.Fatal(err)
	}
	h.write("/state/secrets/db", "horse") // Only a voter has that folder.

	if said, err := h.purgeFolders(); !errors.Is(err, statedir.ErrInUse) || said != "" {
		t.Errorf("said %q: %v", said, err)
	}
	dir.Close()
	if said, err := h.purgeFolders(); err != nil || len(h.files()) > 0 || !strings.Contains(said, "voters.md") {
		t.Errorf("left %q, and said %q: %v", h.files(), said, err)
	}
}
