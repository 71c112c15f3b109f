package cli

// This file runs a command about one machine, such as doctor or leave, on that machine, over ssh.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/util/slicesx"
)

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

// forwardToHost runs the typed command on the --via host.
// It never returns nil, or cobra would run the command here too.
func forwardToHost(s *session.Session, cmd *cobra.Command, words []string) error {
	args := strings.Fields(cmd.CommandPath())[1:] // without "pacectl"
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if f.Name != "via" {
			args = append(args, slicesx.Map(valuesOf(f), func(value string) string {
				return "--" + f.Name + "=" + value
			})...)
		}
	})

	// ssh reads all input that it is given, whether or not the command wants it. That would take the next lines of a
	// "while read" loop, or what the user types ahead. So ssh gets no input, unless the command may ask a question.
	if s.UI.Interactive() && mayAsk(cmd) {
		args = slices.Concat(args, []string{"--"}, words)
		if err := s.Via.RunInTerminal(s.Ctx, s.UI.Stdin, s.UI.Stdout, args...); err != nil {
			return err
		}
		return ui.ExitStatus(config.ExitOK)
	}

	if s.UI.Terminal.Width > 0 { // Without a terminal of its own, the host cannot see where its output goes.
		args = append(args, fmt.Sprint("--via-width=", s.UI.Terminal.Width))
	}
	if s.UI.Terminal.Colour {
		args = append(args, "--via-colour")
	}
	args = slices.Concat(args, []string{"--"}, words)
	if err := s.Via.Run(s.Ctx, s.UI.Stdout, args...); err != nil {
		return err
	}
	return ui.ExitStatus(config.ExitOK)
}

// mayAsk reports whether a command may ask a question on the terminal.
func mayAsk(cmd *cobra.Command) bool {
	yes := cmd.Flags().Lookup("yes")
	return yes != nil && yes.Value.String() == "false"
}
