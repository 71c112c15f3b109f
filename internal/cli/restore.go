package cli

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/local"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/identity"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

const restoreHelp = `Bring back a fleet that lost all voters, from a backup.
Nothing rolls out until you run: pacectl rollout resume
It first asks the voters that the backup lists, and refuses while they have a leader.

With --to, log in to a Linux host over ssh, install pace-node, and make the host the only voter.
Then confirm it with your signing key, so that all machines follow it, and use it from now on.
If that is interrupted, run the same command again. The exit status is 75 if some machines are offline.

Without --to, only make this machine the voter, and print the other steps. Stop pace-node first.
A fleet that has no signing key is restored without --to.

The new voter gets a new key and id, and the key of the backup's voter is revoked.`

func restoreCmd(s *session.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:         "restore FILE",
		Short:       "Bring back a fleet from a backup, or check a backup",
		Long:        restoreHelp,
		Example:     "  pacectl restore --check fleet.backup\n  pacectl restore fleet.backup --to=dogwood",
		Args:        takes(1, 1),
		Annotations: thisMachineOrVia,
	}
	yes := yesFlag(cmd)
	passphraseFile := passphraseFlag(cmd)
	flags := cmd.Flags()
	check := flags.Bool("check", false, "only say what the backup holds and lacks")
	var options restoreOptions
	flags.StringVar(&options.host, "to", "", "make `HOST` the new voter, over ssh and sudo")
	flags.StringVar(&options.address, "address", "",
		"with --to: machines reach the new voter at `HOST[:PORT]` (default: the old voter's public address)")
	flags.StringArrayVar(&options.firewallAllow, "firewall-allow", nil,
		"with --to: open the host's firewall to `NETWORK`; may be repeated")
	flags.StringVar(&options.from, "from", "", "with --to: take the program from `FOLDER`/linux-ARCH")
	flags.BoolVar(&options.force, "force", false, "overrule a voter that leads, or has a newer state")
	addKeyFlag(flags, &options.keyFile)
	cmd.MarkFlagsMutuallyExclusive("check", "to")
	cmd.MarkFlagsMutuallyExclusive("check", "force")

	cmd.RunE = func(_ *cobra.Command, args []string) error {
		needTo := []string{"address", "firewall-allow", "from", "key"}
		switch {
		case s.Via.Host != "":
			return ui.UsageError("To restore on another machine, use --to=HOST.", "restore takes no --via")
		case options.host == "" && slices.ContainsFunc(needTo, flags.Changed):
			return ui.UsageError("For example: pacectl restore fleet.backup --to=dogwood",
				"--%s need --to", strings.Join(needTo, ", --"))
		case options.host != "" && len(s.NodeFlags) > 0:
			return ui.UsageError("Leave it out.", "--to restores the host's service, so it takes no %s", s.NodeFlags[0])
		}

		file, err := statedir.OpenBackup(args[0]) // Fail before asking for the passphrase.
		if err != nil {
			return err
		}
		defer file.Close()
		passphrase, err := local.Passphrase(*passphraseFile)
		if err != nil {
			return err
		}

		switch {
		case *check:
			return showBackup(s, file, passphrase)
		case options.host != "":
			options.yes = *yes
			return restoreTo(s, file, passphrase, options)
		}
		done, err := s.Machine.Restore(s.Ctx, file, passphrase, func(backup api.RestorePreview) error {
			if err := refuseWorkingFleet(s, file, backup, s.Machine.OwnKeys(), options.force); err != nil {
				return err
			}
			return confirmRestore(s.UI, backup, *yes)
		})
		return s.UI.Done(&done, err)
	}
	return cmd
}

// importBackupCmd is what "restore --to" runs on the host.
func importBackupCmd(s *session.Session) *cobra.Command {
	return &cobra.Command{
		Use: "import-backup", Hidden: true, Args: takes(0, 0), Annotations: thisMachineOnly,
		RunE: func(*cobra.Command, []string) error {
			s.UI.JSON = false // Despite PACE_JSON, an error must reach the workstation as standard error.
			return s.Machine.ImportBackup(s.Ctx, s.UI.Stdin)
		},
	}
}

// showBackup prints what a backup holds and lacks.
func showBackup(s *session.Session, file *os.File, passphrase []byte) error {
	backup, err := s.Machine.CheckBackupFile(s.Ctx, file, passphrase)
	if err != nil {
		return err
	}

	doc := backup.Preview
	err = s.UI.Print(&doc, func(t *ui.Text) {
		pushes := slicesx.Map(doc.Pushes, func(number int) string { return fmt.Sprint("#", number) })
		t.Line("This backup of fleet %s can be restored.", doc.FleetID)
		t.Line("  Made      %s, on %s, by version %s",
			ui.Since(time.Unix(doc.At, 0)), cmp.Or(doc.Name, doc.ID), doc.Version)
		t.Line("  Machines  %d", doc.Members)
		if doc.Rows != nil {
			t.Line("  Rows      %d", *doc.Rows)
		}
		t.Line("  Pushes    %s", cmp.Or(strings.Join(pushes, " "), "none"))
		t.Line("  Secrets   %s", cmp.Or(strings.Join(doc.Secrets, " "), "none"))
		t.Line("  Voters    %s", cmp.Or(strings.Join(doc.VoterAddresses, " "), "no address"))
		t.Line("  Settings  %s", cmp.Or(strings.Join(doc.Settings, " "), "none"))
		for _, gap := range doc.Gaps {
			t.Line("%s", gap)
		}
		t.Line("No backup holds a signing key. If the fleet has one, keep it too.")
		t.Line("Without a signing key, a restore needs a login on every machine.")
	})
	switch { // The same statuses as those of the command that made the backup.
	case err != nil:
		return err
	case doc.Incomplete:
		return ui.ExitStatus(config.ExitFailed)
	case len(doc.Gaps) > 0:
		return ui.ExitStatus(config.ExitDeferred)
	}
	return nil
}

// refuseWorkingFleet fails if one of the backup's voters has a leader, unless force is set.
// own has the keys of the machine that gets the backup.
func refuseWorkingFleet(
	s *session.Session, file *os.File, backup api.RestorePreview, own []identity.PublicKey, force bool,
) error {
	if force {
		return nil
	}
	address, err := s.Machine.FindWorkingVoter(s.Ctx, backup, own)
	if address == "" {
		return err
	}
	return ui.Refusal(api.CodeRefusedByRule,
		"To restore anyway, stop that fleet's voters, or add --force. "+
			"To only test the backup, run: pacectl restore --check "+display.Argument(file.Name()),
		"nothing was changed, because the fleet still works: its machine at %s has a leader", display.Word(address))
}

func confirmRestore(out *ui.Console, backup api.RestorePreview, yes bool) error {
	name := cmp.Or(backup.Name, backup.ID)
	contents := local.DescribeContents(backup.Members, backup.Rows)
	return out.Confirm(yes, name,
		fmt.Sprintf("This backup of %s was made %s, with %s.", name, ui.Since(time.Unix(backup.At, 0)), contents),
		"This machine replaces it with a new key, and becomes the fleet's only voter. Later changes are lost.",
		"If the original machine still runs, stop it first.")
}
