package cli

// A report is collected on the machine that it describes, and saved on the computer where the operator types the
// command. Collecting needs an administrator: no other account can read the log, or the secrets that must be masked.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/doctor"
	"pace-node/internal/cli/rootshell"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/util/suggest"
)

const (
	debugCommand       = "debug"
	exportDebugCommand = "export-debug"

	defaultReport = "pace-report.zip"
	// maxExportedReport keeps a hacked host from filling this computer's memory. A real report is far smaller.
	maxExportedReport = 32 << 20
)

func debugCmd(s *session.Session) *cobra.Command {
	return &cobra.Command{
		Use:   debugCommand + " [FILE.zip]",
		Short: "Write an archive for a bug report",
		Long: "Write an archive for a bug report, also if the node hangs or is not running.\n" +
			"It has versions, settings, status, checks, metrics, Go's profiles, firewall rules and recent logs.\n" +
			"It has no private key, invite or secret. The default name is " + defaultReport + ".\n\n" +
			"With --via, this describes that host, uses sudo there, and saves the archive on this computer.",
		Example:     "  sudo pacectl debug\n  pacectl debug birch.zip --via=birch",
		SuggestFor:  []string{"report", "bugreport", "pprof"},
		Args:        takes(0, 1),
		Annotations: thisMachineOrVia,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return saveReport(s, defaultReport)
			}
			// "pacectl debug birch" must not pass off this machine's report as that of birch.
			if filepath.Ext(args[0]) != ".zip" {
				return ui.UsageError("Name a file such as report.zip. For another machine, use --via=HOST.",
					"%q is not the name of a zip file", args[0])
			}
			return saveReport(s, args[0])
		},
	}
}

// saveReport writes the report of this machine, or of the --via host. It never overwrites a file.
func saveReport(s *session.Session, name string) error {
	collect := remoteReport
	if s.Via.Host == "" {
		collect = localReport
		noteHostInUse(s)
	}
	path, err := filepath.Abs(name)
	if err != nil {
		return err
	}

	// Make the report readable only by its owner, because it contains logs that are closed to other accounts.
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return host.WithFix(err, path+" already exists", "Add another name to the command, such as second.zip.")
	}
	if err != nil {
		return host.WithFix(err, "cannot write the report: "+err.Error(), "Name a file in another folder.")
	}
	giveToSudoUser(file)

	report, err := collect(s)
	if err == nil {
		_, err = file.Write(report.Archive)
	}
	if err := cmp.Or(err, file.Close()); err != nil {
		os.Remove(path)
		return err
	}

	text := "Wrote " + path + ". It has no private key, invite or secret. " +
		"It does have names and addresses, so read it before you publish it."
	if len(report.Missing) > 0 {
		text += " The node did not supply " + ui.List(report.Missing) + ". The archive says why."
	}
	return s.UI.Done(&api.Done{Text: text}, nil)
}

// reportNeedsRoot reports whether this account is unable to read the installed service's state and log.
func reportNeedsRoot(s *session.Session) bool { return s.Host.Unprivileged() && s.Host.Installed() }

func localReport(s *session.Session) (doctor.Report, error) {
	if reportNeedsRoot(s) {
		return doctor.Report{}, host.NewError("only an administrator can read the node's state and log",
			"As an administrator, run: "+suggest.Command("sudo pacectl debug"))
	}
	settings := config.Describe(s.NodeFlags, os.LookupEnv, s.Host.StoredSettings, config.ReadFile)
	return doctor.NewReport(s.Ctx, s.Machine, settings)
}

// exportedReport is what the --via host prints.
type exportedReport struct {
	doctor.Report
	NeedsRoot bool `json:"needs_root"` // there is no report, because the login is not an administrator
}

// exportDebugCmd is what remoteReport runs on the host.
func exportDebugCmd(s *session.Session) *cobra.Command {
	return &cobra.Command{
		Use: exportDebugCommand, Hidden: true, Args: takes(0, 0), Annotations: thisMachineOnly,
		RunE: func(*cobra.Command, []string) error {
			s.UI.JSON = false // Despite PACE_JSON, an error must reach the workstation as standard error.
			if reportNeedsRoot(s) {
				return json.NewEncoder(s.UI.Stdout).Encode(exportedReport{NeedsRoot: true})
			}
			report, err := localReport(s)
			if err != nil {
				return err
			}
			return json.NewEncoder(s.UI.Stdout).Encode(exportedReport{Report: report})
		},
	}
}

// remoteReport gets the report of the --via host. It first tries without sudo, which Windows does not have.
func remoteReport(s *session.Session) (doctor.Report, error) {
	exported, err := decode[exportedReport](exportAsLogin(s))
	if err == nil && exported.NeedsRoot {
		exported, err = decode[exportedReport](exportAsRoot(s))
	}
	if err != nil {
		return doctor.Report{}, err
	}
	if len(exported.Archive) == 0 {
		return doctor.Report{}, fmt.Errorf("%s has sent an empty report", s.Via.Host)
	}
	return exported.Report, nil
}

func exportAsLogin(s *session.Session) ([]byte, error) {
	var output reportBuffer
	err := s.Via.Copy().Run(s.Ctx, &output, exportDebugCommand) // A copy does not escape its output for the screen.
	return output, err
}

func exportAsRoot(s *session.Session) ([]byte, error) {
	shell, err := rootshell.OpenAsRoot(s.Ctx, s.UI, s.Via.Host)
	if err != nil {
		return nil, err
	}
	defer shell.Close()

	var output reportBuffer
	err = shell.Stream(pacectlScript(s, exportDebugCommand), bytes.NewReader(nil), 0, &output)
	return output, err
}

// reportBuffer holds up to maxExportedReport bytes.
type reportBuffer []byte

func (b *reportBuffer) Write(data []byte) (int, error) {
	if len(*b)+len(data) > maxExportedReport {
		return 0, errors.New("the host's report is too large")
	}
	*b = append(*b, data...)
	return len(data), nil
}

// giveToSudoUser lets the person who typed sudo read a file. If that fails, root keeps the file.
func giveToSudoUser(file *os.File) {
	uid, uidErr := strconv.Atoi(os.Getenv("SUDO_UID"))
	gid, gidErr := strconv.Atoi(os.Getenv("SUDO_GID"))
	if uidErr == nil && gidErr == nil {
		_ = file.Chown(uid, gid)
	}
}
