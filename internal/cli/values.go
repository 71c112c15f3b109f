package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/cli/values"
	"pace-node/internal/format/wire"
)

type valuesOptions struct {
	to, group, then string
	all, watch      bool
}

func valuesCmd(s *session.Session) *cobra.Command {
	var o valuesOptions
	cmd := &cobra.Command{
		Use:   "values",
		Short: "Print this machine's values, or copy them for a service",
		Long: `Prints this machine's configuration.json, or copies it to a folder.
For a systemd unit, read: pacectl help docs/provisioning/values.md`,
		Example: `  sudo pacectl values
  sudo pacectl values --to=/etc/shop/values --group=shop --watch --then='systemctl try-restart shop'`,
		Args:        takes(0, 0),
		Annotations: thisMachineOnly,
		RunE: func(*cobra.Command, []string) error {
			source := &values.Source{Node: s.Send, All: o.all}
			switch {
			case o.watch && s.UI.JSON:
				return ui.UsageError("Leave out one of them.", "--json prints one value, so it cannot go with --watch")
			case o.to != "":
				return copyValues(s, source, o)
			case o.all || o.group != "" || o.then != "":
				return ui.UsageError("Add --to=FOLDER.", "--all, --group and --then are for a copy")
			}
			return printValues(s, source, o.watch)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&o.to, "to", "", "copy configuration.json into `FOLDER`")
	flags.BoolVar(&o.all, "all", false, "also copy the certificate, its private key and all other files")
	flags.StringVar(&o.group, "group", "", "let `GROUP` read the copy")
	flags.StringVar(&o.then, "then", "", "run `COMMAND` after the copy has changed")
	flags.BoolVar(&o.watch, "watch", false, "wait for values, and repeat for each change")
	return cmd
}

func printValues(s *session.Session, source *values.Source, watch bool) error {
	var printed map[string]string
	return passOverValues(s, source, watch, func() (time.Duration, error) {
		answer, err := source.Fetch(s.Ctx)
		if err != nil || (printed != nil && maps.Equal(printed, answer.Settings)) {
			return 0, err
		}
		printed = answer.Settings

		compact, err := wire.EncodeDocument(answer.Settings)
		if err != nil {
			return 0, err
		}
		var text bytes.Buffer
		if err := json.Indent(&text, api.EscapeJSON(compact), "", "  "); err != nil {
			return 0, err
		}
		return 0, s.UI.Print(&api.Values{Configuration: answer.Settings}, func(t *ui.Text) { t.Write(text.Bytes()) })
	})
}

func copyValues(s *session.Session, source *values.Source, o valuesOptions) error {
	folder, err := values.Open(o.to, o.group, s.Failpoint)
	if err != nil {
		return err
	}
	defer folder.Close()
	if closed := folder.ClosedParent(); closed != "" {
		s.UI.Note("the group %s cannot enter %s, so it cannot reach the copy by this path", o.group, closed)
	}

	copier := values.Copier{Source: source, Folder: folder, Then: o.then}
	copier.Run = func(ctx context.Context, command string) error { return values.RunInShell(ctx, command, s.UI.Stderr) }
	isFirst := true
	return passOverValues(s, source, o.watch, func() (time.Duration, error) {
		result, err := copier.Pass(s.Ctx)
		if err != nil || (!isFirst && !result.Changed && !result.Ran) {
			return result.RetryIn, err
		}
		isFirst = false

		text := "The copy in " + o.to + " is up to date."
		if result.Changed {
			text = "Copied the values to " + o.to + "."
		}
		if result.Ran {
			text += " The command has succeeded."
		}
		return 0, s.UI.Done(&api.Done{Text: text}, nil)
	})
}

// passOverValues runs pass once, or with watch until the command is interrupted.
func passOverValues(s *session.Session, source *values.Source, watch bool, pass func() (time.Duration, error)) error {
	if watch {
		return source.Watch(s.Ctx, pass, func(err error) { reportError(s, err) })
	}
	_, err := pass()
	return err
}
