package linux

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"pace-node/internal/executor/trust"
	"pace-node/internal/format/terms"
	"pace-node/internal/machine/host"
	"pace-node/packaging"
)

const (
	configDir   = "/etc/pace-node"
	optionsFile = configDir + "/pace-node.yaml"

	// "pacectl init" puts the program, its link and this drop-in on a host.
	uploadedProgram = "/usr/bin/pace-node"
	pacectlLink     = "/usr/bin/pacectl"
	foundingDropIn  = "pace-node.service.d/founding.conf"

	// debList exists until the deb is purged.
	debList = "/var/lib/dpkg/info/pace-node.list"
)

func (s systemd) Package() host.Package {
	switch {
	case host.Exists(s.root + debList):
		return host.Package{Remove: "sudo apt remove pace-node", Purge: "sudo apt purge pace-node"}
	case s.packaged(serviceName):
		return host.Package{Remove: "sudo dnf remove pace-node", Purge: "sudo dnf remove pace-node"}
	}
	return host.Package{}
}

func (s systemd) Purge(ctx context.Context, name string, report *host.Report) error {
	if err := s.purgeSettings(report); err != nil {
		return err
	}
	if s.booted() {
		_ = s.systemctl(ctx, "reset-failed", unit(name), trust.ServiceUnit) // It fails unless they have failed.
	}
	if err := s.reload(ctx); err != nil {
		return err
	}
	if err := s.removeOperators(ctx, report); err != nil {
		return err
	}

	// These folders stay only if they hold an administrator's files, or the package's.
	for _, dir := range []string{s.root + configDir, s.path(unit(name) + ".d"), s.path(trust.ServiceUnit + ".d")} {
		_ = os.Remove(dir)
		entries, _ := os.ReadDir(dir) // It is usually gone by now.
		for _, entry := range entries {
			if path := filepath.Join(dir, entry.Name()); path != s.root+optionsFile {
				report.Notef("%s stays, because pace-node did not write it", path)
			}
		}
	}

	if s.packaged(serviceName) {
		return nil
	}
	// The program goes last, because a second purge needs it.
	if target, _ := os.Readlink(s.root + pacectlLink); filepath.Base(target) == serviceName {
		if err := report.Delete(s.root + pacectlLink); err != nil {
			return err
		}
	}
	return report.Delete(s.root + uploadedProgram)
}

// purgeSettings deletes the trusted keys and the settings. A package's own files get their original content instead,
// because the package needs them, and installing it again would not bring them back.
func (s systemd) purgeSettings(report *host.Report) error {
	deleted := []string{
		trust.RootKeysFile, configDir + "/" + terms.KeyHistoryFile, configDir + "/" + terms.SignersFile,
		configDir + "/" + terms.KeysLockFile, configDir + "/" + terms.KeyFleetsFile,
		settingsFile + ".rpmsave", optionsFile + ".rpmsave", settingsFile + ".rpmnew", optionsFile + ".rpmnew",
		unitDir + foundingDropIn, unfinishedInstall, unprovenSettings,
	}
	var errs []error
	for _, path := range deleted {
		errs = append(errs, report.Delete(s.root+path))
	}

	for _, file := range []struct {
		path, original string
		packaged       bool
	}{
		{optionsFile, packaging.Linux("pace-node.yaml"), s.Package() != host.Package{}},
		{settingsFile, packaging.Linux("pace-node.default"), s.packaged(serviceName)},
	} {
		if !file.packaged {
			errs = append(errs, report.Delete(s.root+file.path))
			continue
		}
		changed, err := host.UpdateFile(s.root+file.path, file.original, 0o644)
		if changed {
			report.Changef("reset %s", file.path)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Without systemd, the settings and the program are in the same places.

func (initScript) Package() host.Package { return systemd{}.Package() }

func (initScript) Purge(ctx context.Context, name string, report *host.Report) error {
	return systemd{run: runTool}.Purge(ctx, name, report)
}
