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
	"pace-node/internal/fleet"
	"pace-node/internal/host"
	"pace-node/internal/process"
	"pace-node/internal/statedir"
	"pace-node/internal/version"
)

// m.withState runs a function that uses the state directory. If root uses the service's directory, the function runs as
// the service's account, so that root follows no link which that account has placed there.

// CheckBackupFile checks that a backup can be created (with create) or read. Call it before asking for a passphrase.
func CheckBackupFile(file string, create bool) error {
	if create {
		return statedir.CheckBackupPath(file)
	}
	_, err := statedir.ReadBackup(file)
	return err
}

// Backup writes an encrypted backup of this voter. running is the fleet's state, as the running node has sent it.
// The rest comes from the state directory: the bundles, the secrets, and the record, which holds this machine's id,
// role and fleet.
//
// If this voter lacks a file that belongs into the backup, Backup still writes the backup, but returns an error.
// What is left out on purpose is only mentioned in the result; see FillBackup.
func (m *Machine) Backup(file string, passphrase []byte, running api.BackupState) (api.Done, error) {
	record, key, err := m.readKey()
	if err != nil {
		return api.Done{}, err
	}
	if err := statedir.Restorable(record); err != nil { // A learner, for example, has no state to back up.
		return api.Done{}, err
	}

	state, err := fleet.Restore(running.State) // This only decodes the state.
	if err != nil {
		return api.Done{}, err
	}
	view := state.View()
	if view.FleetID() != record.FleetID || !view.IsMember(record.NodeID, key.Public()) {
		return api.Done{}, host.WithFix(nil, "the running node does not use the state directory "+m.Config.StateDir,
			"Use the same --state-dir as the node.")
	}

	backup := statedir.Backup{
		Record:  record,
		State:   running.State,
		Epoch:   view.Epoch(),
		At:      time.Now().Unix(),
		Version: version.Version,
	}
	var complete bool
	err = m.withState(func(statedir.Options) (err error) {
		complete, err = FillBackup(&backup, m.Config.StateDir, view)
		return err
	})
	if err != nil {
		return api.Done{}, err
	}
	sealed, err := backup.Seal(passphrase)
	if err != nil {
		return api.Done{}, err
	}

	path, err := filepath.Abs(file)
	if err != nil {
		return api.Done{}, err
	}
	if err := statedir.WriteBackup(path, sealed); err != nil {
		return api.Done{}, err
	}

	saved := fmt.Sprintf("Saved fleet %s (%d machines) to %s.", view.FleetID(), view.Len(), quotePath(path))
	const keepSafe = "The file contains the fleet's secrets. Store it on another machine, apart from its passphrase."
	message := strings.Join(slices.Concat([]string{saved}, backup.Gaps, []string{keepSafe}), " ")
	if !complete { // Fail, because a nightly job looks only at the exit status.
		return api.Done{}, host.WithFix(nil, "the backup is incomplete. "+message,
			"Keep your earlier backup, and make another one on the leader.")
	}
	return api.Done{Revision: view.Revision(), Text: message}, nil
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
	text, err := ReadLine(r)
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
