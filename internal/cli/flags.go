package cli

import (
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// refuseEmptyFlags fails if a flag was typed without a value. An unset shell variable must not select a default, such
// as the login key or this machine's node. The hidden flags are the node's options, where an empty value means "off".
func refuseEmptyFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		if flag.Value.String() == "" && !flag.Hidden {
			err = usageError("Give it a value, or leave it out.", "--%s is empty", flag.Name)
		}
	})
	return err
}

// expandHomeInFlags replaces the ~ in each flag whose help calls its value a FILE, DIR or FOLDER.
// Shells leave a ~ alone after "--flag=". The node's own paths are left to the --via host.
func (a *app) expandHomeInFlags(cmd *cobra.Command) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		kind, _ := pflag.UnquoteUsage(flag)
		isPath := slices.Contains([]string{"FILE", "DIR", "FOLDER"}, kind)
		onHost := a.via.Host != "" && cmd.Root().PersistentFlags().Lookup(flag.Name) != nil
		if isPath && !onHost {
			_ = flag.Value.Set(a.expandHome(flag.Value.String())) // A string flag accepts any value.
		}
	})
}

// expandHome replaces a leading ~ as the user's shell would, which runs before any sudo.
func (a *app) expandHome(file string) string {
	if !strings.HasPrefix(filepath.ToSlash(file)+"/", "~/") {
		return file
	}

	home, err := os.UserHomeDir()
	if a.startedWithSudo() {
		if account, unknown := user.Lookup(os.Getenv("SUDO_USER")); unknown == nil {
			return account.HomeDir + file[1:]
		}
	}
	if err != nil {
		return file
	}
	return home + file[1:]
}
