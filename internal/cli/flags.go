package cli

import (
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
)

// refuseEmptyFlags fails if a flag was typed without a value. An unset shell variable must not select a default.
// For example, --key="$UNSET" must not sign with the account's usual ssh key.
// Hidden flags may be empty. They include the node's options, such as --config, where an empty value means "off".
func refuseEmptyFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		values := valuesOf(flag)
		isEmpty := len(values) == 0 || slices.Contains(values, "")
		if isEmpty && !flag.Hidden {
			err = ui.UsageError("Give it a value, or leave it out.", "--%s is empty", flag.Name)
		}
	})
	return err
}

// valuesOf returns a flag's value, or each item of a list, in the form in which it can be typed again.
func valuesOf(flag *pflag.Flag) []string {
	if list, isList := flag.Value.(pflag.SliceValue); isList {
		return list.GetSlice()
	}
	return []string{flag.Value.String()}
}

// printsFixedText reports whether cmd prints the help, a completion script or the version.
// These need no node and no settings, and have no JSON form.
func printsFixedText(cmd *cobra.Command) bool {
	name, _, _ := strings.Cut(strings.TrimPrefix(cmd.CommandPath(), "pacectl "), " ")
	return slices.Contains([]string{"help", "completion", "version"}, name) || cmd.Flags().Changed("version")
}

// refuseGlobalFlags fails if a flag such as --json or --via was typed.
// Call it if printsFixedText is true, because such a command would ignore the flag.
func refuseGlobalFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		if cmd.Root().PersistentFlags().Lookup(flag.Name) != nil {
			err = ui.UsageError("Leave it out.", "--%s has no effect on this command", flag.Name)
		}
	})
	return err
}

// expandHomeInFlags replaces the ~ in each flag whose help calls its value a FILE, DIR or FOLDER.
// Shells leave a ~ alone after "--flag=". With --via, a global flag such as --state-dir names a path on the other
// machine, so that machine expands the ~.
func expandHomeInFlags(s *session.Session, cmd *cobra.Command) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		placeholder, _ := pflag.UnquoteUsage(flag) // the word in backquotes in the flag's help
		isPath := slices.Contains([]string{"FILE", "DIR", "FOLDER"}, placeholder)
		isForOtherMachine := s.Via.Host != "" && cmd.Root().PersistentFlags().Lookup(flag.Name) != nil
		if isPath && !isForOtherMachine {
			_ = flag.Value.Set(expandHome(s, flag.Value.String())) // A string flag accepts any value.
		}
	})
}

// expandHome replaces a leading ~ as the user's shell would. Under sudo, that means the user's home, and not root's.
func expandHome(s *session.Session, file string) string {
	startsAtHome := strings.HasPrefix(filepath.ToSlash(file)+"/", "~/") // "~" or "~/x", but not "~bob"
	if !startsAtHome {
		return file
	}

	if s.StartedWithSudo() {
		if account, err := user.Lookup(os.Getenv("SUDO_USER")); err == nil {
			return account.HomeDir + file[1:]
		}
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return file
	}
	return home + file[1:]
}

func yesFlag(cmd *cobra.Command) *bool {
	return cmd.Flags().Bool("yes", false, "do not ask for confirmation")
}

// signingKeyFlag names the flag for the signing key in a command whose --key already means a machine key.
const signingKeyFlag = "signing-key"

func addKeyFlag(flags *pflag.FlagSet, file *string) { addNamedKeyFlag(flags, "key", file) }

// addNamedKeyFlag adds a flag for the signing key. The annotation makes the flag default to the key of "pacectl use".
func addNamedKeyFlag(flags *pflag.FlagSet, name string, file *string) {
	flags.StringVar(file, name, "", "sign with the ssh key in `FILE` (default: from pacectl use, or ~/.ssh)")
	flags.Lookup(name).Annotations = map[string][]string{annotationSigns: {"yes"}}
}
