package local

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/term"

	"pace-node/internal/api"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/system/process"
	"pace-node/internal/util/version"
)

// m.withState runs a function that uses the state directory. If root uses the service's directory, the function runs as
// the service's account, so that root follows no link which that account has placed there.

// BackupFile is where a new backup goes.
type BackupFile struct {
	Path    string
	Replace bool // it may hold an earlier backup
}

// Check fails if the backup could not be saved there. Call it before asking for a passphrase.
func (f BackupFile) Check() error {
	if f.Replace {
		return statedir.CheckReplaceable(f.Path)
	}
	return statedir.CheckBackupPath(f.Path)
}

// Save encrypts and writes a backup. What is left out on purpose is only mentioned in the result; see FillBackup.
//
// An incomplete backup is an error, because a nightly job looks only at the exit status.
// Save still writes such a backup, but never over an earlier one.
func (f BackupFile) Save(backup *statedir.Backup, passphrase []byte) (api.Done, error) {
	view, err := checkBackup(backup)
	if err != nil {
		return api.Done{}, err
	}
	sealed, err := backup.Seal(passphrase)
	if err != nil {
		return api.Done{}, err
	}
	path, err := filepath.Abs(f.Path)
	if err != nil {
		return api.Done{}, err
	}

	if _, err := os.Lstat(path); err == nil && backup.Incomplete {
		return api.Done{}, host.WithFix(nil,
			"the backup is incomplete, so "+quotePath(path)+" was not replaced. "+strings.Join(backup.Gaps, " "),
			"Make the backup on the leader, or use another name.")
	}
	write := statedir.WriteBackup
	if f.Replace {
		write = statedir.ReplaceBackup
	}
	if err := write(path, sealed); err != nil {
		return api.Done{}, err
	}

	saved := fmt.Sprintf("Saved fleet %s (%d machines) to %s.", view.FleetID(), view.Len(), quotePath(path))
	const keepSafe = "The file contains the fleet's secrets. Store it apart from the voters, and from its passphrase."
	message := strings.Join(slices.Concat([]string{saved}, backup.Gaps, []string{keepSafe}), " ")
	if backup.Incomplete {
		return api.Done{}, host.WithFix(nil, "the backup is incomplete. "+message,
			"Keep your earlier backup, and make another one on the leader.")
	}
	return api.Done{Revision: view.Revision(), Text: message}, nil
}

// checkBackup returns the state in a backup. It fails if a restore could not use the backup.
func checkBackup(backup *statedir.Backup) (*fleet.View, error) {
	if err := errors.Join(statedir.Restorable(backup.Record), backup.CheckPieces()); err != nil {
		return nil, err
	}
	state, err := fleet.Restore(backup.State) // This only decodes the state.
	if err != nil {
		return nil, err
	}

	// backup.Record holds the id, the key and the fleet of the machine on which the backup was made.
	view := state.View()
	voter, isMember := view.Member(backup.Record.NodeID)
	if view.FleetID() != backup.Record.FleetID || !isMember || voter.Key.String() != backup.Record.PublicKey {
		return nil, host.WithFix(statedir.ErrBackup, "the backup's machine is not in the backup's fleet", useAnother)
	}
	return view, nil
}

const useAnother = "Use another copy of the backup."

// CollectBackup returns a backup of this voter. running is the fleet's state, as the running node has sent it.
// The rest comes from the state directory: the bundles, the secrets, and the record, which holds this machine's id,
// role and fleet.
func (m *Machine) CollectBackup(running api.BackupState) (*statedir.Backup, error) {
	record, key, err := m.readKey()
	if err != nil {
		return nil, err
	}
	if err := statedir.Restorable(record); err != nil { // A learner, for example, has no state to back up.
		return nil, err
	}

	state, err := fleet.Restore(running.State) // This only decodes the state.
	if err != nil {
		return nil, err
	}
	view := state.View()
	if view.FleetID() != record.FleetID || !view.IsMember(record.NodeID, key.Public()) {
		return nil, host.WithFix(nil, "the running node does not use the state directory "+m.Config.StateDir,
			"Use the same --state-dir as the node.")
	}

	backup := &statedir.Backup{
		Record:       record,
		State:        running.State,
		Epoch:        view.Epoch(),
		At:           time.Now().Unix(),
		Version:      version.Version,
		Advertise:    m.Config.Advertise,
		ListenPublic: m.Config.ListenPublic,
	}
	if m.Config.Origins["listen"] != config.OriginDefault {
		backup.Listen = m.Config.Listen
	}
	err = m.withState(func(statedir.Options) error {
		complete, err := FillBackup(backup, m.Config.StateDir, view)
		backup.Incomplete = !complete
		return err
	})
	return backup, err
}

// Passphrase reads one line from file, from standard input if file is "-", or from the terminal if file is "".
// With twice, the user must repeat a typed passphrase.
// No flag takes the passphrase itself, because every account can read command lines.
func (m *Machine) Passphrase(file, prompt string, twice bool) ([]byte, error) {
	switch file {
	case "":
		return typedPassphrase(prompt, twice)
	case "-":
		return firstLine(os.Stdin)
	}

	f, err := os.Open(file)
	if err != nil {
		return nil, host.WithFix(err, fmt.Sprintf("cannot read the passphrase file: %v", err),
			"Use a file that this account can read.")
	}
	defer f.Close()
	return firstLine(f)
}

// firstLine returns the passphrase in the first line of r.
func firstLine(r io.Reader) ([]byte, error) {
	text, err := ui.ReadLine(r)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	line := []byte(text)

	// Windows PowerShell writes UTF-16, and Notepad may add a byte order mark.
	if bytes.HasPrefix(line, []byte("\xff\xfe")) || bytes.HasPrefix(line, []byte("\xfe\xff")) {
		return nil, host.WithFix(nil, "the passphrase file is encoded as UTF-16", "Save it as UTF-8.")
	}
	line = bytes.TrimSuffix(bytes.TrimPrefix(line, []byte("\ufeff")), []byte("\r"))
	return line, statedir.CheckPassphrase(line)
}

func typedPassphrase(prompt string, twice bool) ([]byte, error) {
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return nil, host.WithFix(nil, "there is no terminal to ask for the passphrase",
			"Use --passphrase-file=FILE, or --passphrase-file=- to read it from stdin.")
	}

	passphrase, err := process.AskPassphrase(prompt)
	if err != nil {
		return nil, err
	}
	if err := statedir.CheckPassphrase(passphrase); err != nil {
		return passphrase, err
	}
	if !twice {
		return passphrase, nil
	}

	again, err := process.AskPassphrase("Once more: ")
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(passphrase, again) {
		return nil, host.WithFix(statedir.ErrPassphrase, "the two passphrases differ; nothing was changed",
			"Type the same passphrase twice.")
	}
	return passphrase, nil
}
