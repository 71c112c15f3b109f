package cli

import (
	"github.com/spf13/cobra"

	"pace-node/internal/cli/session"
	"pace-node/internal/cli/setup"
	"pace-node/internal/cli/ui"
)

func addCmd(s *session.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "add HOST...",
		Short:   "Install pace-node over ssh, and add the hosts to the fleet",
		Long:    "Install pace-node over ssh, and add the hosts to the fleet.\n\n" + setupHelp,
		Example: "  pacectl add --label=role=db elm fir\n  pacectl add --labels-from=site web3",
	}
	options, run := setupFlags(s, cmd, setup.Add)
	addKeyFlag(cmd.Flags(), &options.KeyFile)
	cmd.Flags().Lookup("key").Usage = "make the hosts trust the ssh key in `FILE` (default: from pacectl init or use)"

	cmd.RunE = func(_ *cobra.Command, hosts []string) error {
		if s.Via.Host == "" && s.Machine.NeverRanNode() {
			return ui.UsageError(`Create one with "pacectl init HOST", or choose one with "pacectl use HOST".`,
				"this computer uses no fleet yet")
		}
		return run(hosts)
	}
	return cmd
}
