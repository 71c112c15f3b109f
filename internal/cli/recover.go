package cli

// These commands prepare for the loss of the voters, and bring the fleet back afterwards. "restore" (from a backup) and
// "recover" (from a surviving machine's state) each make one machine the only voter. The other machines accept that
// voter after "recover --confirm" on a workstation, or after "recover --follow" on each machine.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/cli/local"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/slicesx"
	"pace-node/internal/cli/ui"
	"pace-node/internal/cli/workstation"
	"pace-node/internal/config"
	"pace-node/internal/host"
	"pace-node/internal/statedir"
	"pace-node/internal/wire"
)

const passphrasePrompt = "Passphrase of the backup: "

func emergencyCommands(s *session.Session) []*cobra.Command {
	return []*cobra.Command{backupCmd(s), restoreCmd(s), recoverCmd(s)}
}

// asksForPassphrase marks a command that acts only on the machine where it runs, and that may ask for a backup's
// passphrase even with --yes.
var asksForPassphrase = map[string]string{annotationLocal: "yes", annotationAsks: "yes"}

func passphraseFlag(cmd *cobra.Command) *string {
	return cmd.Flags().String("passphrase-file", "", "read the passphrase from `FILE`, or - for stdin")
}

func backupCmd(s *session.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:         "backup FILE",
		Short:       "Save the fleet's state, bundles and secrets, encrypted",
		Args:        takes(1, 1),
		Annotations: asksForPassphrase,
	}
	passphraseFile := passphraseFlag(cmd)
	replace := cmd.Flags().Bool("replace", false, "replace an earlier backup in FILE, once the new one is complete")

	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := refuseBackupOnWorkstation(s, cmd); err != nil {
			return err
		}
		if args[0] == "-" { // That would leave the fleet's secrets in a file named "-".
			return ui.UsageError("Name a file, and copy that.", "a backup cannot go to standard output")
		}
		file := local.BackupFile{Path: args[0], Replace: *replace}
		if err := file.Check(); err != nil {
			return err
		}
		backup, err := collectBackup(s)
		if err != nil {
			return err
		}

		const askTwice = true // A typo would make the backup useless.
		passphrase, err := s.Machine.Passphrase(*passphraseFile, passphrasePrompt, askTwice)
		if err != nil {
			return err
		}
		done, err := file.Save(backup, passphrase)
		return s.UI.Done(&done, err)
	}
	return cmd
}

// refuseBackupOnWorkstation fails if "pacectl use" points at a fleet, and this machine is not one of its voters.
// A backup holds the values of the secrets, which no request can fetch. So it must be made on the voter itself.
func refuseBackupOnWorkstation(s *session.Session, cmd *cobra.Command) error {
	if namesNode(cmd) { // A flag such as --state-dir overrides "pacectl use".
		return nil
	}
	state, err := workstation.Load()
	if err != nil || state.Host == "" {
		return err
	}

	usedFleetID := state.Hosts[workstation.Machine(state.Host)]
	ownFleet, err := s.Fleet() // This asks the node on this machine, if there is one.
	isInUsedFleet := err == nil && ownFleet.FleetID == usedFleetID
	if isInUsedFleet && ownFleet.View.Mode != "learner" {
		return nil
	}
	return ui.Refusal("refused-by-rule",
		"To make a file that you can copy from there, run: ssh -t "+host.ShellQuote(state.Host)+
			` 'sudo pacectl backup fleet.backup && sudo chown "$USER" fleet.backup'`,
		"nothing was saved, because a backup is made on the voter itself, and you use %s", state.Host)
}

// collectBackup returns a backup of the voter on this machine.
func collectBackup(s *session.Session) (*statedir.Backup, error) {
	state, err := fetchState(s)
	if err != nil {
		return nil, err
	}
	backup, err := s.Machine.CollectBackup(state)
	if err != nil {
		return nil, err
	}

	if f, err := s.Fleet(); err == nil && f.Leaderless() {
		backup.Gaps = append(backup.Gaps, "The backup may lack the latest changes, because its voter had no leader.")
	}
	return backup, nil
}

// fetchState downloads the fleet's state from this machine's node, in parts.
func fetchState(s *session.Session) (backup api.BackupState, err error) {
	for {
		request := api.BackupRequest{Offset: uint64(len(backup.State)), Revision: backup.Revision}
		part, err := session.Call(s, api.GetBackupPart, request)
		if err != nil {
			return backup, err
		}
		backup.Revision = part.Revision
		backup.State = append(backup.State, part.Bytes...)

		size := uint64(len(backup.State))
		continues := part.Offset == request.Offset && len(part.Bytes) > 0
		fits := size <= part.Total && part.Total <= wire.MaxState
		if !continues || !fits {
			return backup, errors.New("the node sent an invalid part of the fleet's state")
		}
		if size == part.Total {
			return backup, nil
		}
	}
}

func restoreCmd(s *session.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Make this machine the fleet's only voter, from a backup",
		Long: "Make this machine the fleet's only voter, from a backup. Stop pace-node first.\n" +
			"The machine gets a new key and id, and the key of the backup's voter is revoked.\n" +
			"Nothing rolls out until you run: pacectl rollout resume",
		Args:        takes(1, 1),
		Annotations: asksForPassphrase,
	}
	yes := yesFlag(cmd)
	passphraseFile := passphraseFlag(cmd)
	check := cmd.Flags().Bool("check", false, "only say what the backup holds and lacks")

	cmd.RunE = func(_ *cobra.Command, args []string) error {
		const askTwice = false
		if _, err := statedir.ReadBackup(args[0]); err != nil { // Fail before asking for the passphrase.
			return err
		}
		passphrase, err := s.Machine.Passphrase(*passphraseFile, passphrasePrompt, askTwice)
		if err != nil {
			return err
		}
		if *check {
			return checkBackup(s, args[0], passphrase)
		}

		done, err := s.Machine.Restore(args[0], passphrase, func(backup api.RestorePreview) error {
			return confirmRestore(s.UI, backup, *yes)
		})
		return s.UI.Done(&done, err)
	}
	return cmd
}

// checkBackup goes through a restore in memory, and prints what the backup holds and lacks.
func checkBackup(s *session.Session, file string, passphrase []byte) error {
	backup, err := local.OpenBackup(file, passphrase)
	if err != nil {
		return err
	}
	restoration, err := local.NewRestoration(backup, s.Machine.FirstStart())
	if err != nil {
		return err
	}

	doc := restoration.Preview()
	err = s.UI.Print(&doc, func(t *ui.Text) {
		pushes := slicesx.Map(doc.Pushes, func(number int) string { return fmt.Sprint("#", number) })
		t.Line("This backup of fleet %s can be restored.", doc.FleetID)
		t.Line("  Made      %s, on %s, by version %s", ui.Since(doc.At), cmp.Or(doc.Name, doc.ID), doc.Version)
		t.Line("  Machines  %d", doc.Members)
		t.Line("  Pushes    %s", cmp.Or(strings.Join(pushes, " "), "none"))
		t.Line("  Secrets   %s", cmp.Or(strings.Join(doc.Secrets, " "), "none"))
		t.Line("  Voters    %s", cmp.Or(strings.Join(doc.VoterAddresses, " "), "no address"))
		t.Line("  Settings  %s", cmp.Or(strings.Join(doc.Settings, " "), "none"))
		for _, gap := range doc.Gaps {
			t.Line("%s", gap)
		}
		t.Line("No backup holds your signing key, which a restore needs too.")
	})
	if err == nil && doc.Incomplete {
		return exitStatus(config.ExitFailed)
	}
	return err
}

func confirmRestore(out *ui.Console, backup api.RestorePreview, yes bool) error {
	name := cmp.Or(backup.Name, backup.ID)
	machines := ui.Count(backup.Members, "machine")
	return out.Confirm(yes, name,
		fmt.Sprintf("This backup of %s was made %s, with %s.", name, ui.Since(backup.At), machines),
		"This machine replaces it with a new key, and becomes the fleet's only voter. Later changes are lost.",
		"If the original machine still runs, stop it first.")
}

func recoverCmd(s *session.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Bring back a fleet that lost its voters",
		Long: "Bring back a fleet whose voters are lost for good.\n" +
			"First run it on one machine, which becomes the only voter. After a restore, skip that.\n" +
			"Then run it with --confirm and that machine's key on your workstation. All machines then follow it.\n" +
			"To undo that, confirm the key of an earlier voter, with --via to that machine.\n" +
			"On a machine that trusts no signing key, run it with --follow instead.\n" +
			"On a learner, --follow with the leader's key also fetches the fleet's state again.",
		Example:     "  sudo pacectl recover\n  pacectl recover --confirm=KEY --via=birch --fleet-id=ID",
		Args:        takes(0, 0),
		Annotations: thisMachineOnly,
	}
	yes := yesFlag(cmd)
	flags := cmd.Flags()
	var options confirmOptions
	flags.StringVar(&options.typedKey, "confirm", "", "sign that all machines follow the voter that has this `KEY`")
	flags.StringVar(&options.fleetID, "fleet-id", "", "with --confirm: the `ID` of the fleet, for a new host")
	flags.BoolVar(&options.force, "force", false, "with --confirm: overrule a voter that leads, or has a newer state")
	flags.StringVar(&options.maxDate, "max-date", "",
		"with --confirm: outrank confirmations that are dated up to `YYYY-MM-DD` (default: a year ahead)")
	addKeyFlag(flags, &options.keyFile)
	follow := flags.String("follow", "", "make only this machine follow the voter that has this `KEY`")
	address := flags.String("address", "", "with --follow: that machine's `HOST:PORT`")
	cmd.MarkFlagsMutuallyExclusive("confirm", "follow")
	cmd.MarkFlagsMutuallyExclusive("confirm", "address")

	cmd.RunE = func(*cobra.Command, []string) error {
		switch {
		case flags.Changed("confirm"):
			options.yes = *yes
			return confirmRecovery(s, options)
		case slices.ContainsFunc([]string{"fleet-id", "force", "key", "max-date"}, flags.Changed):
			return ui.UsageError("For example: pacectl recover --confirm=KEY --via=birch --fleet-id=ID",
				"--fleet-id, --force, --key and --max-date need --confirm")
		case flags.Changed("follow") || flags.Changed("address"):
			return followRecovered(s, *follow, *address, *yes)
		}
		return recoverHere(s, *yes)
	}
	return cmd
}

// recoverHere makes this machine the fleet's only voter, after showing what that loses.
func recoverHere(s *session.Session, yes bool) error {
	preview, err := session.Fetch(s, api.PreviewRecovery)
	if err != nil {
		return err
	}

	lines := []string{"This makes this machine the only voter of " + ui.Count(preview.Members, "machine") + "."}
	for _, voter := range preview.Voters {
		name := cmp.Or(voter.Machine.Name, voter.Machine.ID)
		lines = append(lines, "  "+name+" stops voting. Last seen: "+session.LastSeen(member{HeardMS: voter.HeardMS}))
	}
	for _, lost := range preview.Lost {
		lines = append(lines, "  May be lost: "+lost)
	}

	if err := s.UI.Confirm(yes, "recover", lines...); err != nil {
		return err
	}
	return s.UI.Done(session.Call(s, api.Recover, api.RecoverRequest{FleetID: preview.FleetID}))
}

// followRecovered makes only this machine accept the voter whose machine key is typedKey. address may be "".
func followRecovered(s *session.Session, typedKey, address string, yes bool) error {
	key, err := parseKey(typedKey)
	if err != nil {
		return err
	}
	if address != "" && !wire.ValidEndpoint(address) {
		return ui.UsageError("Use HOST:PORT, such as --address=192.0.2.7:6674", "invalid address %q", address)
	}

	err = s.UI.Confirm(yes, "follow", "This machine will follow "+key.String()+" instead of the voters it knows.",
		"That key gets control of this machine. Continue only if you made its machine the leader yourself.")
	if err != nil {
		return err
	}
	return s.UI.Done(session.Call(s, api.FollowRecovery, api.RecoveredLeader{Key: key.String(), Endpoint: address}))
}
