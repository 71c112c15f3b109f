package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/viassh"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/host"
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

// pacectlScript returns a script for a root shell, which runs a command of pacectl on the session's node.
func pacectlScript(s *session.Session, command string) string {
	script := `PATH="$PATH:/opt/pace-node/bin" pacectl ` + command // macOS has it there.
	for _, flag := range s.NodeFlags {
		script += " " + host.ShellQuote(flag)
	}
	return script
}

// decode reads the JSON that pacectl printed on another machine. err is the error from running that pacectl.
// If err is not nil, decode returns it unchanged, so the caller needs only one check.
func decode[T any](answer []byte, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	doc, err := wire.DecodeDocument[T](answer)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", api.ErrUnreadableAnswer, err)
	}
	return &doc, nil
}
