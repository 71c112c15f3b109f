package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"pace-node/internal/api"
	"pace-node/internal/cli/doctor"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/util/suggest"
)

const (
	reportFlag    = "report"
	defaultReport = "pace-report.zip"
)

// writeReport runs "doctor --report", which writes a zip archive for a bug report. It never overwrites a file.
func writeReport(s *session.Session, name string) error {
	if name == "-" {
		return ui.UsageError("Name a file, and copy that.", "a report cannot go to standard output")
	}
	path, err := filepath.Abs(name)
	if err != nil {
		return err
	}

	// Make the report readable only by its owner, because it contains logs that are closed to other accounts.
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return host.WithFix(err, path+" already exists", "Delete it, or choose another name with --report=FILE.")
	}
	if err != nil {
		return host.WithFix(err, "cannot write the report: "+err.Error(), "Choose another place with --report=FILE.")
	}
	giveToSudoUser(file)

	settings := config.Describe(s.NodeFlags, os.LookupEnv, s.Host.StoredSettings, os.ReadFile)
	if err := errors.Join(doctor.WriteReport(s.Ctx, file, s.Machine, settings), file.Close()); err != nil {
		os.Remove(path)
		return fmt.Errorf("cannot write the report: %w", err)
	}

	// Without root, the report lacks the installed service's state and log. Keep the file, but fail the command.
	if s.Host.Unprivileged() && s.Host.Installed() {
		return host.WithFix(nil,
			path+" is incomplete, because only an administrator can read the state and the log",
			"Delete it, and run: "+suggest.Command("sudo pacectl doctor --report"))
	}

	// If the command came from a workstation over ssh, ReachedVia is the name that the user gave for this machine.
	// Add that name, because the file is here and not on the workstation.
	if s.ReachedVia != "" {
		path += " on " + s.ReachedVia
	}
	return s.UI.Done(&api.Done{Text: "Wrote " + path + ". It has no key, invite or secret. " +
		"It does have names and addresses, so read it before you publish it."}, nil)
}

// giveToSudoUser lets the person who typed sudo read a file. If that fails, root keeps the file.
func giveToSudoUser(file *os.File) {
	uid, uidErr := strconv.Atoi(os.Getenv("SUDO_UID"))
	gid, gidErr := strconv.Atoi(os.Getenv("SUDO_GID"))
	if uidErr == nil && gidErr == nil {
		_ = file.Chown(uid, gid)
	}
}
