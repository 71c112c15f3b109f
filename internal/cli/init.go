package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"pace-node/internal/cli/session"
	"pace-node/internal/cli/setup"
	"pace-node/internal/cli/ui"
)

func initCmd(s *session.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init HOST...",
		Short: "Install pace-node over ssh, and make the hosts a fleet",
		Long: "Install pace-node over ssh, and make the hosts a fleet. The first host is the voter.\n" +
			"Create a signing key, and send further commands to that fleet.\n\n" + setupHelp,
		Example:     "  pacectl init alder birch cedar\n  pacectl init admin@192.0.2.1 birch cedar --voters=3",
		Annotations: thisMachineOrVia, // So the command ignores the host that "pacectl use" has saved.
	}
	options, run := setupFlags(s, cmd, setup.Init)
	cmd.Flags().IntVar(&options.Voters, "voters", 1, "make the first `N` hosts voters: 1, 3 or 5")
	cmd.Flags().StringVar(&options.KeyFile, "key", "", "sign with the ssh key in `FILE` (default: create one)")

	cmd.RunE = func(_ *cobra.Command, hosts []string) error {
		switch {
		case s.Via.Host != "" || len(s.NodeFlags) > 0:
			return ui.UsageError("Name the voter as the first host.", "init takes neither --via nor --state-dir")
		case !slices.Contains([]int{1, 3, 5}, options.Voters):
			return ui.UsageError("Three voters survive the loss of one.", "--voters must be 1, 3 or 5")
		case options.Voters > len(hosts):
			return ui.UsageError("Name each voter.", "--voters=%d needs at least that many hosts", options.Voters)
		}
		return run(hosts)
	}
	return cmd
}
