package cli

import (
	"github.com/spf13/cobra"

	"pace-node/internal/cli/session"
	"pace-node/internal/cli/viassh"
)

// relayCmd is what a workstation runs on its --via host, to send requests over ssh. The relay reads each request from
// standard input, passes it to the host's node, and writes the answer to standard output.
//
// With --socket, the relay only copies bytes between its standard streams and the node's admin socket.
// In both cases it uses s.Direct, the connection to the node that does not go over ssh.
func relayCmd(s *session.Session) *cobra.Command {
	cmd := &cobra.Command{Use: "relay", Hidden: true, Args: takes(0, 0)}
	socket := cmd.Flags().Bool("socket", false, "pass bytes to the admin socket, and not requests")

	cmd.RunE = func(*cobra.Command, []string) error {
		if !*socket {
			return viassh.ServeRelay(s.Ctx, &s.Direct, s.UI.Stdin, s.UI.Stdout)
		}
		node, err := s.Direct.OpenSocket(s.Ctx)
		if err != nil {
			return err
		}
		return viassh.ServeSocket(s.Ctx, node, s.UI.Stdin, s.UI.Stdout)
	}
	return cmd
}
