package rollouts

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/cli"
	"pace-node/internal/machine/config"
	machinehost "pace-node/internal/machine/host"
	"pace-node/test/sim"
)

// installedService is a system whose service keeps its state in dir. Its purge deletes nothing.
type installedService struct {
	sim.Workstation
	dir string
}

func (h installedService) StateDir() string           { return h.dir }
func (h installedService) OwnDirs() ([]string, error) { return []string{h.dir}, nil }

func (installedService) Purge(context.Context, string, func(*machinehost.Report) error) (machinehost.Report, error) {
	return machinehost.Report{}, nil
}

func (installedService) Uninstall(context.Context, string) (machinehost.Report, error) {
	return machinehost.Report{Changes: []string{"stopped pace-node"}}, nil
}

// purge runs a purge on h, and returns all that it printed.
func (s *site) purge(h *host, status int, flags ...string) string {
	s.Helper()
	return s.uninstall(h, status, append(flags, "--purge")...)
}

func (s *site) uninstall(h *host, status int, flags ...string) string {
	s.Helper()
	var output strings.Builder
	env := cli.Env{Host: installedService{dir: h.Dir}, Node: h.API().AsAdmin, Stdout: &output, Stderr: &output}
	s.Equal(runProgram(s.Context(), env, append([]string{"--uninstall-service"}, flags...)), status)
	return output.String()
}

func TestUninstallWarnsOnlyOnAVoter(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.Contains(s.uninstall(s.hosts[0], 0), "only voter")
		s.Equal(strings.Contains(s.uninstall(s.hosts[1], 0), "voter"), false)
	})
}

func TestPurgeWithoutAQuestionSaysWhatTheFleetLoses(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		s.Contains(s.purge(s.hosts[2], 0, "--yes"), "3 voters", "goes on")
		s.hosts[2].Stop()
		s.Soon(sim.Not(s.hosts[1].Sees(s.hosts[2].Machine)))
		s.Contains(s.purge(s.hosts[1], 0, "--yes"), "3 voters", "no more changes")
	})
}

func TestPurgeNamesFilesThatAreSetAside(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		h := s.hosts[0]
		placed := filepath.Join(h.root, "shop", "db")
		aside := filepath.Join(h.root, ".pace-node-set-aside")
		kept := filepath.Join(h.Dir, "bundle", "saved", "0123.kept")
		for path, text := range map[string]string{
			placed: "", kept: strings.Repeat("x", 2e5),
			aside + "/1/shop/db": strings.Repeat("x", 3e5), aside + "/2/shop/db": strings.Repeat("x", 4e5),
			h.Path("bundle/placed-files.json"): `{"records": {` + string(sim.JSON(placed)) + `: {}}}`,
		} {
			s.Must(os.MkdirAll(filepath.Dir(path), 0o700))
			s.WriteFile(path, text)
		}

		question := s.purge(h, config.ExitUsage)
		s.wantLine(question, aside, "0.7 MB", "stay")
		s.wantLine(question, filepath.Dir(kept), "0.2 MB", "stay")
	})
}
