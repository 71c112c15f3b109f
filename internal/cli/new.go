package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/suggest"
)

// starterFiles are the files that "pacectl new" writes.
// Any fleet may get a Windows machine, so there are always scripts for all systems.
// The texts are literals and not embedded files, because Go keeps their line endings LF in a checkout on Windows.
var starterFiles = []struct {
	name string
	mode fs.FileMode
	text string
}{
	{"apply", 0o755, `#!/bin/sh -e
# Runs as root on each Linux and macOS machine, in a copy of this folder. It must be safe to run again.
# Replace these lines with your own: install packages, copy files from this folder, restart services.
echo "Hello from $PACE_NAME" >/etc/pace-hello
echo "wrote /etc/pace-hello"
`},
	{"check", 0o755, `#!/bin/sh -e
# Runs after apply, and then every five minutes. If it fails after apply, the push stops.
# Replace this line with a test of what your apply does, such as: systemctl is-active nginx
grep Hello /etc/pace-hello
`},
	{"apply.ps1", 0o644, `# Windows machines run this script in place of apply.
# If you have no Windows machines, you can delete it and check.ps1.
Set-Content "$env:ProgramFiles\pace-hello.txt" "Hello from $env:PACE_NAME"
"wrote $env:ProgramFiles\pace-hello.txt"
`},
	{"check.ps1", 0o644, `# Windows machines run this script in place of check.
Get-Content "$env:ProgramFiles\pace-hello.txt"
`},
	{"pace.yaml", 0o644, `# Options for pushing this folder. For all of them, run: pacectl push --help

# One machine gets a push first. Its check must keep passing for this long before the others follow.
# For real services, choose a time in which a bad change would show, such as 5m.
soak: 5s
`},
	{".gitattributes", 0o644, `# Linux cannot run a script with Windows line endings, so git must not add them.
* text=auto eol=lf
`},
}

func newCmd(s *session.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "new FOLDER",
		Short: "Create a folder that you can push",
		Long: "Create a folder with a small apply script, a check script and pace.yaml. You can push it as it is.\n" +
			"It writes a greeting to /etc/pace-hello on each machine. The folder must be new or empty.",
		Example:     "  pacectl new site\n  pacectl push site",
		Args:        takes(1, 1),
		Annotations: thisMachineOrVia, // The folder belongs on the workstation, and not on a host.
		RunE: func(_ *cobra.Command, args []string) error {
			folder := args[0]
			if err := writeStarter(folder); err != nil {
				return err
			}

			push := suggest.Command("pacectl push {folder}", folder)
			result := fmt.Sprintf("Created %s. To run its script apply on your machines, run: %s", folder, push)
			return s.UI.Done(&api.Done{Text: result}, nil)
		},
	}
}

// writeStarter writes all of starterFiles into a new or empty folder, or none of them.
// It refuses a folder with other files too, because a push would send those to every machine.
func writeStarter(folder string) error {
	const hint = "Nothing was written. Name a new or empty folder."

	entries, err := os.ReadDir(folder)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return ui.UsageError(hint, "%v", err)
	}
	if len(entries) > 0 {
		return ui.Refusal("not-empty", hint, "the folder %s is not empty", folder)
	}
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return ui.UsageError(hint, "%v", err)
	}

	for i, file := range starterFiles {
		if err := os.WriteFile(filepath.Join(folder, file.name), []byte(file.text), file.mode); err != nil {
			for _, written := range starterFiles[:i+1] {
				os.Remove(filepath.Join(folder, written.name))
			}
			return err
		}
	}
	return nil
}
