package windows

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/windows"

	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/display"
	"pace-node/internal/util/version"
)

// replacedSuffix ends the name of a program that an install has replaced, until the service has restarted.
// Windows can rename a running program, but cannot delete or overwrite it.
const replacedSuffix = ".old"

// installedProgram returns the only path from which the service runs, with or without the msi.
// The service runs as LocalSystem, so whoever could replace its program would control the machine.
func installedProgram() string {
	folder, _ := windows.KnownFolderPath(windows.FOLDERID_ProgramFiles, 0)
	return filepath.Join(cmp.Or(folder, `C:\Program Files`), "Pace", "pace-node.exe")
}

// Prepare copies this program to r.Program, unless it is there already.
func (m manager) Prepare(ctx context.Context, r host.Registration, report *host.Report) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	content, err := os.ReadFile(self)
	if err != nil {
		return err
	}

	const restrict = "Let only administrators own and change it"
	accessErr := checkAdministratorsOnly(r.Program)
	if installed, _ := os.ReadFile(r.Program); bytes.Equal(installed, content) {
		if accessErr != nil { // The msi runs this step too, and its upgrade must not fail for that.
			report.Notef("%v. %s", accessErr, restrict)
		}
		return nil
	}
	if accessErr != nil {
		return host.WithFix(accessErr, accessErr.Error(), restrict+", then run this command again.")
	}
	if err := m.checkMayReplace(ctx, r.Program); err != nil {
		return err
	}

	if err := replaceProgram(r.Program, content); err != nil {
		return fmt.Errorf("cannot copy the program to %s: %w", r.Program, err)
	}
	report.Changef("copied the program to %s", r.Program)
	return nil
}

// checkMayReplace protects the msi's program, and a newer version than this one.
func (m manager) checkMayReplace(ctx context.Context, program string) error {
	useInstalled := "To change a setting, run this command with " + display.Argument(program) + ". "
	if m.Package() != (host.Package{}) {
		return host.NewError("the msi has installed "+program+", so this copy does not replace it",
			useInstalled+"To change the version, install that version's msi.")
	}

	line, _ := host.Run(ctx, program, "--version") // A missing or broken program has no version, and is replaced.
	installed, _, _ := strings.Cut(strings.TrimPrefix(line, "pace-node "), " ")
	if isNewer(installed, version.Version) {
		return host.NewError("version "+installed+" is installed, which is newer than this copy, "+version.Version,
			useInstalled+"To downgrade, rename that file, and run this command again.")
	}
	return nil
}

// replaceProgram writes a program that may be running. After a failure, the old program is still in place.
func replaceProgram(path string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	staged := path + ".new"
	if err := durable.WriteFileAtomic(staged, content, 0o755, nil); err != nil {
		return err
	}
	defer os.Remove(staged)

	if !host.Exists(path) {
		return durable.Rename(staged, path)
	}
	if err := durable.Rename(path, path+replacedSuffix); err != nil {
		return err
	}
	if err := durable.Rename(staged, path); err != nil {
		return errors.Join(err, durable.Rename(path+replacedSuffix, path))
	}
	return nil
}

// deleteReplacedProgram does nothing while a process still runs that program. The next install then tries again.
func deleteReplacedProgram() { os.Remove(installedProgram() + replacedSuffix) }

// copyToPacectl keeps a copy of the program beside it, named pacectl.exe. The msi installs that copy itself.
func copyToPacectl(program string, report *host.Report) {
	pacectl := filepath.Join(filepath.Dir(program), "pacectl.exe")
	content, err := os.ReadFile(program)
	if err == nil {
		if old, _ := os.ReadFile(pacectl); bytes.Equal(old, content) {
			return
		}
		err = os.WriteFile(pacectl, content, 0o755)
	}
	if err != nil {
		report.Notef("cannot copy the program to pacectl.exe (%v). End pacectl, and run this command again", err)
		return
	}
	report.Changef("copied the program to %s", pacectl)
}

func (manager) CheckFile(path string) error {
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	err = cmp.Or(checkNotInProfile(target), checkAdministratorsOnly(path), checkAdministratorsOnly(target))
	if err != nil {
		return host.WithFix(err, err.Error(), "Use a copy of "+path+" that only administrators own and can change, "+
			"such as a new file in "+filepath.Dir(installedProgram()))
	}
	return nil
}

// checkNotInProfile refuses a file below C:\Users. Even in an administrator's profile, any of that account's programs
// could replace the file, and Windows would not ask first.
func checkNotInProfile(path string) error {
	profiles, err := windows.KnownFolderPath(windows.FOLDERID_UserProfiles, 0)
	if err == nil && strings.HasPrefix(strings.ToLower(path), strings.ToLower(profiles)+`\`) {
		return fmt.Errorf("%s is in a user's folder, so that user could act as LocalSystem", path)
	}
	return nil
}

// checkAdministratorsOnly fails if an ordinary user can change or replace a program that the service runs.
func checkAdministratorsOnly(program string) error {
	sid, path, err := statedir.Outsider(program)
	if sid != "" {
		return fmt.Errorf("%s can change %s, and so act as LocalSystem", accountName(sid), path)
	}
	return err
}

// accountName returns the name of the account that has the security id sid. If the lookup fails, it returns sid.
func accountName(sid string) string {
	parsed, err := windows.StringToSid(sid)
	if err != nil {
		return sid
	}
	name, _, _, _ := parsed.LookupAccount("") // "" means this machine.
	return cmp.Or(name, sid)
}
