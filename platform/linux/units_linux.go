package linux

// This file writes and removes the unit files of a bare install, which is one without the deb or rpm package.

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"pace-node/internal/executor/trust"
	"pace-node/internal/machine/host"
	"pace-node/packaging"
)

func (s systemd) provideUnits(ctx context.Context, r host.Registration, report *host.Report) error {
	if s.packaged(r.Name) {
		return s.removeUnits(ctx, r.Name, report) // Copies from an earlier install would override the package's units.
	}
	if err := s.createDirs(r, report); err != nil {
		return err
	}
	return s.writeUnits(ctx, r, report)
}

// createDirs creates the folder for trusted keys, and the state directory if it is not the default one.
// systemd creates the default one, because the unit names it in StateDirectory=.
func (s systemd) createDirs(r host.Registration, report *host.Report) error {
	keysDir := s.root + filepath.Dir(trust.RootKeysFile)
	// Set the mode only on a new folder. An error of Mkdir is ignored: the folder usually exists already.
	if err := os.Mkdir(keysDir, 0o755); err == nil {
		if err := os.Chmod(keysDir, 0o755); err != nil { // The service must read it, whatever the umask.
			return err
		}
	}

	if r.StateDir == stateDir {
		return nil
	}
	err := os.Mkdir(s.root+r.StateDir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil // The node checks the folder's owner and mode when it starts.
	}
	if err != nil {
		return host.WithFix(err, err.Error(), "Create its parent folder, or use another --state-dir.")
	}

	report.Changef("created %s", r.StateDir)
	uid, gid, _ := s.account()
	return os.Lchown(s.root+r.StateDir, uid, gid)
}

// serviceFiles returns the packages' files as a bare install has them.
func (s systemd) serviceFiles(r host.Registration) []packaging.File {
	files := packaging.ServiceFiles()
	for i, file := range files {
		mark := fileMark + "\n"
		if strings.HasPrefix(file.Path, unitDir) {
			mark = fileMark + " To change it, use: systemctl edit\n"
		}
		mark += "# " + host.ChecksumField + "\n"
		files[i].Path = s.root + file.Path
		files[i].Text = mark + strings.ReplaceAll(file.Text, packagedProgram, quotePath(r.Program))
	}

	node := &files[len(files)-1] // ServiceFiles ends with the node's own unit.
	node.Path = s.path(unit(r.Name))
	if r.StateDir != stateDir {
		writable := "ReadWritePaths=" + quotePath(r.StateDir) + "\n"
		node.Text = strings.Replace(node.Text, "[Service]\n", "[Service]\n"+writable, 1)
	}
	return files
}

func (s systemd) writeUnits(ctx context.Context, r host.Registration, report *host.Report) error {
	changed := false
	for _, file := range s.serviceFiles(r) {
		if host.Exists(file.Path) && !host.FileContains(file.Path, fileMark) {
			continue // An administrator masked or replaced it.
		}
		if err := report.SaveEdits(file.Path, file.Text); err != nil {
			return err
		}
		updated, err := host.UpdateFile(file.Path, host.WithChecksum(file.Text), 0o644)
		if err != nil {
			return err
		}
		if updated {
			changed = true
		}
	}
	if !changed {
		return nil
	}

	report.Changef("set %s to run %s", s.path(unit(r.Name)), r.Program)
	return s.reload(ctx)
}

// quotePath quotes a path for a unit file.
func quotePath(path string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "%", "%%").Replace(path) + `"`
}

// removeUnits removes the files that --install-service has written, and no others.
func (s systemd) removeUnits(ctx context.Context, name string, report *host.Report) error {
	if !s.wrote(unit(name)) {
		return nil
	}

	for _, file := range s.serviceFiles(host.Registration{Name: name, Program: packagedProgram, StateDir: stateDir}) {
		if !host.FileContains(file.Path, fileMark) {
			continue
		}
		if err := report.SaveEdits(file.Path, file.Text); err != nil {
			return err
		}
		if err := os.Remove(file.Path); err != nil {
			return err
		}
	}
	// needrestart may be installed later, so the install has created its folders. Remove them if they are empty.
	os.Remove(s.root + "/etc/needrestart/conf.d")
	os.Remove(s.root + "/etc/needrestart")
	os.Remove(s.root + filepath.Dir(trust.RootKeysFile)) // only if it is empty

	report.Changef("removed %s", s.path(unit(name)))
	return s.reload(ctx)
}
