package machine

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/term"

	"pace-node/internal/api"
	"pace-node/internal/consensus"
	"pace-node/internal/fleet"
	"pace-node/internal/process"
	"pace-node/internal/statedir"
	"pace-node/internal/version"
)

// CheckBackupFile says what is wrong with a backup's file as far as that is seen without a passphrase.
func CheckBackupFile(file string, made bool) error {
	if !made {
		_, err := statedir.ReadBackup(file)
		return err
	}
	path, err := filepath.Abs(file)
	if err != nil {
		return err
	}
	return statedir.FreeForBackup(path)
}

// Backup seals this machine: its record and key as they are on disk, and the fleet's state as its node gave it.
func (m *Machine) Backup(_ context.Context, file string, passphrase []byte,
	s api.FounderState) (api.Done, error) {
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
	if v.Cluster() != record.Cluster || !v.Holds(record.NodeID, key.Public()) {
		return api.Done{}, &told{nil, "the running node does not use the state directory " + m.Config.StateDir,
			"Use the same --state-dir as the node."}
	}
	b := statedir.Backup{Record: record, Seed: key.Seed(), State: s.State, At: time.Now().Unix(), Version: version.Version, Epoch: v.Epoch()}
	sealed, err := b.Seal(passphrase, func(p []byte) { rand.Read(p) })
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
	// What can't be read back is no backup.
	if got, err := statedir.ReadBackup(path); err != nil || !bytes.Equal(got, sealed) {
		return api.Done{}, errors.Join(&told{err, path + " failed verification after it was written",
			"Check that disk, and write the backup elsewhere."}, os.Remove(path))
	}
	return api.Done{Revision: v.Revision(), Said: fmt.Sprintf(
		"Saved this machine and fleet %s (%d machines) to %s. The file contains this machine's key. "+
			"Store it on another machine, apart from its passphrase.", v.Cluster(), v.Len(), strconv.Quote(path))}, nil
}

// Restore puts a backup in the place of this machine's identity.
func (m *Machine) Restore(_ context.Context, file string, passphrase []byte,
	sure func(api.Restoring) error) (api.Done, error) {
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
	self, held := v.Member(b.Record.NodeID)
	if v.Cluster() != b.Record.Cluster || !held || self.Key.String() != b.Record.PublicKey {
		return api.Done{}, &told{statedir.ErrBackup, "the backup's machine is not a member of the backup's fleet",
			"Use another copy of the backup."}
	}
	s := api.Restoring{Cluster: v.Cluster(), Name: self.Name, ID: self.ID, Epoch: v.Epoch() + 1, Revision: v.Revision(), Members: v.Len(), At: b.At, Version: b.Version}
	b.Epoch = v.Epoch()
	if err := sure(s); err != nil {
		return api.Done{}, err
	}
	if err := m.createServiceDir(); err != nil {
		return api.Done{}, err
	}
	build := func(dir string) error {
		log := slog.New(slog.DiscardHandler)
		store := consensus.Build{Dir: dir, NodeID: self.ID, Cluster: v.Cluster(), Epoch: s.Epoch, Logger: log}
		return store.FromState(b.State)
	}
	var to string
	hardware := m.host.Hardware()
	err = m.withState(func(opt statedir.Options) (err error) {
		to, err = statedir.Restore(m.Config.StateDir, opt, b, hardware, build)
		return err
	})
	if errors.Is(err, statedir.ErrInUse) {
		return api.Done{}, &told{err, "the node is still running", m.busy()}
	}
	if err != nil {
		return api.Done{}, err
	}
	said := fmt.Sprintf("Restored %s. Start its node to lead fleet %s in recovery epoch %d. "+
		"On every other machine, run: pacectl recover --follow=%s", self.ID, s.Cluster, s.Epoch, b.Record.PublicKey)
	if to != "" {
		said = "The previous identity is archived in " + strconv.Quote(to) + ". " + said
	}
	return api.Done{Said: said}, nil
}

// errNoTerminal: nobody can be asked.
var errNoTerminal error = &told{nil, "there is no terminal to ask for the passphrase",
	"Use --passphrase-file=FILE, or --passphrase-file=- to read it from stdin."}

// Passphrase reads one line from a file, or from the terminal without showing it. It never comes from the command line,
// which every account of the machine can read.
func (m *Machine) Passphrase(file, prompt string, twice bool) ([]byte, error) {
	switch file {
	case "":
		return typedPassphrase(prompt, twice)
	case "-":
		return firstLine(os.Stdin)
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, &told{err, fmt.Sprintf("cannot read the passphrase file: %v", err),
			"Use a file that this account can read."}
	}
	defer f.Close()
	return firstLine(f)
}

// firstLine reads a line byte by byte: what follows it is somebody else's.
func firstLine(r io.Reader) ([]byte, error) {
	var line []byte
	for b := make([]byte, 1); ; {
		n, err := r.Read(b)
		if n == 1 && b[0] == '\n' {
			break
		}
		if n == 1 {
			if line = append(line, b[0]); len(line) > statedir.MaxPassphrase+len("\ufeff\r") {
				break
			}
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	if bytes.HasPrefix(line, []byte("\xff\xfe")) || bytes.HasPrefix(line, []byte("\xfe\xff")) {
		return nil, &told{nil, "the passphrase file is encoded as UTF-16", "save it as UTF-8"}
	}
	line = bytes.TrimSuffix(bytes.TrimPrefix(line, []byte("\ufeff")), []byte("\r"))
	return line, statedir.CheckPassphrase(line)
}

func typedPassphrase(prompt string, twice bool) ([]byte, error) {
	fd := int(os.Stdin.Fd())
	if !term.IsTerminal(fd) {
		return nil, errNoTerminal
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
		return nil, &told{statedir.ErrPassphrase, "the two passphrases differ; nothing was changed",
			"Type the same passphrase twice."}
	}
	return p, nil
}
