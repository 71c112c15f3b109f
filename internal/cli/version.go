package cli

import (
	"github.com/spf13/cobra"

	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/util/version"
)

// versionCmd is another spelling of --version. It is hidden, because the help already lists that flag.
func versionCmd(s *session.Session) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Hidden: true, Args: takes(0, 0),
		RunE: func(*cobra.Command, []string) error { return printVersion(s) },
	}
}

func printVersion(s *session.Session) error {
	return s.UI.Print(nil, func(t *ui.Text) { t.Line("pacectl version %s %s", version.Version, version.Platform()) })
}
