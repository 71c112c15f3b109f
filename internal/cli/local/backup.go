package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/term"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/consensus"
	"pace-node/internal/host"
	"pace-node/internal/host/process"
	"pace-node/internal/statedir"
	"pace-node/internal/version"
)

// CheckBackupFile checks that a backup can be created or read, before the user types a passphrase.
func CheckBackupFile(file string, create bool) error {
	if create {
		return statedir.CheckBackupPath(file)
	}
	_, err := statedir.ReadBackup(file)
	return err
}

// Backup writes an encrypted file with the record and key from disk, and the state s from the running node.
func (m *Machine) Backup(_ context.Context, file string, passphrase []byte, s api.BackupState) (api.Done, error) {
	record, key, err := m.readKey()
	if err != nil {
		return api.Done{}, err
	}
	if err := statedir.Restorable(record); err != nil {
		return api.Done{}, err
	}
	state, err := fleet.Restore(s.State)
	if err != nil {
		return api.Done{}, err
	}
	v := state.View()
	if v.FleetID() != record.FleetID || !v.IsMember(record.NodeID, key.Public()) {
		return api.Done{}, host.WithFix(nil, "the running node does not use the state directory "+m.Config.StateDir,
			"Use the same --state-dir as the node.")
	}
	b := statedir.Backup{
		Record: record, Seed: key.Seed(), State: s.State, Epoch: v.Epoch(),
		At: time.Now().Unix(), Version: version.Version,
	}
	sealed, err := b.Seal(passphrase)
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
	return api.Done{Revision: v.Revision(), Text: fmt.Sprintf(
		"Saved this machine and fleet %s (%d machines) to %s. The file contains this machine's key. "+
			"Store it on another machine, apart from its passphrase.", v.FleetID(), v.Len(), quotePath(path))}, nil
}

// Restore replaces this machine's identity with a backup, if confirm returns nil.
func (m *Machine) Restore(_ context.Context, file string, passphrase []byte,
	confirm func(api.RestorePreview) error) (api.Done, error) {
	if err := m.checkStateDir(); err != nil {
		return api.Done{}, err
	}
	sealed, err := statedir.ReadBackup(file)
	if err != nil {
		return api.Done{}, err
	}
	b, err := statedir.OpenBackup(sealed, passphrase)
	if err != nil {
		return api.Done{}, err
	}
	state, err := fleet.Restore(b.State)
	if err != nil {
		return api.Done{}, err
	}
	v := state.View()
	self, ok := v.Member(b.Record.NodeID)
	if v.FleetID() != b.Record.FleetID || !ok || self.Key.String() != b.Record.PublicKey {
		return api.Done{}, host.WithFix(statedir.ErrBackup, "the backup's machine is not in the backup's fleet",
			"Use another copy of the backup.")
	}
	s := api.RestorePreview{
		FleetID: v.FleetID(), Name: self.Name, ID: self.ID, Epoch: v.Epoch() + 1, Revision: v.Revision(),
		Members: v.Len(), At: b.At, Version: b.Version,
	}
	b.Epoch = v.Epoch()
	if err := confirm(s); err != nil {
		return api.Done{}, err
	}
	if err := m.createServiceDir(); err != nil {
		return api.Done{}, err
	}
	build := func(dir string) error {
		log := slog.New(slog.DiscardHandler)
		store := consensus.Build{Dir: dir, NodeID: self.ID, FleetID: v.FleetID(), Epoch: s.Epoch, Logger: log}
		return store.FromState(b.State)
	}
	var to string
	err = m.withState(func(opt statedir.Options) (err error) {
		to, err = statedir.Restore(m.Config.StateDir, opt, b, build)
		return err
	})
	if errors.Is(err, statedir.ErrInUse) {
		return api.Done{}, host.WithFix(err, "the node is still running", m.stopHint())
	}
	if err != nil {
		return api.Done{}, err
	}
	message := fmt.Sprintf("Restored %s. Start its node to lead fleet %s in recovery epoch %d. "+
		"On every other machine, run: pacectl recover --follow=%s", self.ID, s.FleetID, s.Epoch, b.Record.PublicKey)
	if to != "" {
		message = "The previous identity is archived in " + quotePath(to) + ". " + message
	}
	return api.Done{Text: message}, nil
}

// Passphrase reads one line from a file, or from the terminal without echo.
// It is never a flag, because every account can read command lines.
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

// firstLine reads a line byte by byte, because the answer to the next prompt may follow it.
func firstLine(r io.Reader) ([]byte, error) {
	var line []byte
	for len(line) <= 2*statedir.MaxPassphrase {
		var b [1]byte
		_, err := io.ReadFull(r, b[:])
		if errors.Is(err, io.EOF) || b[0] == '\n' {
			break
		}
		if err != nil {
			return nil, err
		}
		line = append(line, b[0])
	}
	if bytes.HasPrefix(line, []byte("\xff\xfe")) || bytes.HasPrefix(line, []byte("\xfe\xff")) {
		return nil, host.WithFix(nil, "the passphrase file is encoded as UTF-16", "Save it as UTF-8.")
	}
	line = bytes.TrimSuffix(bytes.TrimPrefix(line, []byte("\ufeff")), []byte("\r"))
	return line, statedir.CheckPassphrase(line)
}

func typedPassphrase(prompt string, twice bool) ([]byte, error) {
	fd := int(os.Stdin.Fd())
	if !term.IsTerminal(fd) {
		return nil, host.WithFix(nil, "there is no terminal to ask for the passphrase",
			"Use --passphrase-file=FILE, or --passphrase-file=- to read it from stdin.")
	}
	p, err := process.AskPassphrase(prompt)
	if err != nil {
		return nil, err
	}
	if err := statedir.CheckPassphrase(p); err != nil || !twice {
		return p, err
	}
	again, err := process.AskPassphrase("Once more: ")
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(p, again) {
		return nil, host.WithFix(statedir.ErrPassphrase, "the two passphrases differ; nothing was changed",
			"Type the same passphrase twice.")
	}
	return p, nil
}
