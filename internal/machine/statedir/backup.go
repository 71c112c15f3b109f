package statedir

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/host"
	"pace-node/internal/system/durable"
)

const (
	// MinPassphrase and MaxPassphrase limit the length of a backup's passphrase, in bytes.
	MinPassphrase = 12
	MaxPassphrase = 1024

	backupMagic    = "pace-node-backup"
	backupFormat   = 1
	ageMagic       = "age-encryption.org/"
	maxBackupFiles = 160 << 20 // bytes of Backup.Files and the compressed pieces

	// MaxBackupBytes limits a whole backup. It leaves room for base64 and the record.
	MaxBackupBytes = 2 * (wire.MaxState + maxBackupFiles)

	maxWorkFactor = 20 // for reading, so that a backup file cannot demand more than 1 GiB
)

// BackupWorkFactor is the cost of scrypt for a new backup, which needs 2^BackupWorkFactor KiB of memory.
// age's default of 256 MiB is too much for small boards. Only tests may lower it.
var BackupWorkFactor = 17

// Backup holds the fleet's state, and the Record of one voter: that voter's ids, mode and fleet.
// A backup has no private key: a restored voter gets a new one.
type Backup struct {
	Record  Record `json:"record"`
	State   []byte `json:"state"`   // the fleet's snapshot
	Epoch   uint64 `json:"epoch"`   // how often the fleet had been recovered or restored when State was taken
	At      int64  `json:"at"`      // Unix seconds
	Version string `json:"version"` // of the program that wrote it

	// Files holds what State refers to, by a name such as "secrets/DIGEST". See backupFolders.
	Files map[string][]byte `json:"files,omitempty"`
	// Bundles has the digest of each bundle whose file is among the pieces.
	Bundles []string `json:"bundles,omitempty"`
	// Gaps tells the operator what the backup lacks, and what to do about each such thing after a restore.
	Gaps []string `json:"gaps,omitempty"`
	// Incomplete means that the voter lacked a file that belongs in the backup. Gaps names it.
	Incomplete bool `json:"incomplete,omitempty"`

	// These are the voter's settings of the same names. They say where machines look for it.
	Advertise    string `json:"advertise,omitempty"`
	Listen       string `json:"listen,omitempty"` // "" if it is the default
	ListenPublic string `json:"listen_public,omitempty"`

	// pieces holds the bundles; see backup_pieces.go. In the backup's file, it follows the JSON after a
	// line break. As a part of the JSON, it would take several times its size in memory.
	pieces     []byte
	heldPieces map[signed.Piece]bool // what AddPieces has added to pieces
}

// backupFolders are the folders of the state directory whose files a backup may hold.
var backupFolders = []string{SecretsDir}

// AddFile reads the file dir/folder/name into the backup. dir is the state directory, and name is the file's SHA-256.
// The error wraps fs.ErrNotExist if the file is missing, and also if it is damaged. In both cases, the caller can
// report the file as missing and go on without it.
func (b *Backup) AddFile(dir, folder, name string) error {
	if !validBackupFile(folder + "/" + name) {
		return fmt.Errorf("%w: it cannot hold the file %.100q", ErrBackup, name)
	}

	data, err := readFile(filepath.Join(dir, folder, name), b.room())
	if err != nil && !durable.IsUnreadable(err) {
		return err
	}
	if err != nil || fmt.Sprintf("%x", sha256.Sum256(data)) != name {
		return fmt.Errorf("%s/%s is damaged: %w", folder, name, fs.ErrNotExist)
	}

	if b.Files == nil {
		b.Files = map[string][]byte{}
	}
	b.Files[folder+"/"+name] = data
	return nil
}

// room returns how many more bytes of files and pieces the backup can hold.
func (b *Backup) room() int64 {
	room := int64(maxBackupFiles - len(b.pieces))
	for _, data := range b.Files {
		room -= int64(len(data))
	}
	return room
}

func validBackupFile(path string) bool {
	folder, name, _ := strings.Cut(path, "/")
	return slices.Contains(backupFolders, folder) && plainName(name)
}

// CheckPassphrase refuses a passphrase that is too short, or that could not be typed in a terminal.
func CheckPassphrase(passphrase []byte) error {
	switch {
	case len(passphrase) < MinPassphrase:
		return host.WithFix(ErrPassphrase, fmt.Sprintf("the passphrase is too short: %d bytes", len(passphrase)),
			fmt.Sprintf("Use at least %d bytes, for example five words.", MinPassphrase))
	case len(passphrase) > MaxPassphrase || bytes.ContainsAny(passphrase, "\x00\r\n"):
		return host.WithFix(ErrPassphrase, "the passphrase is too long or contains a line break",
			fmt.Sprintf("Use one line of at most %d bytes.", MaxPassphrase))
	}
	return nil
}

// Seal encrypts the backup as an age file.
func (b *Backup) Seal(passphrase []byte) ([]byte, error) {
	if err := CheckPassphrase(passphrase); err != nil {
		return nil, err
	}
	plain, size, err := b.Encode()
	if err != nil {
		return nil, err
	}

	recipient, err := age.NewScryptRecipient(string(passphrase))
	if err != nil {
		return nil, err
	}
	recipient.SetWorkFactor(BackupWorkFactor)

	encrypted, err := age.EncryptReader(plain, recipient)
	if err != nil {
		return nil, err
	}
	return readAbout(encrypted, int(size))
}

// Encode returns the backup without encryption, and its size. That is only for its way through ssh.
func (b *Backup) Encode() (plain io.Reader, size int64, err error) {
	if err := b.validate(); err != nil {
		return nil, 0, err
	}
	body, err := json.Marshal(b)
	if err != nil {
		return nil, 0, err
	}

	withHeader := Seal(backupMagic, backupFormat, body) // Seal only adds a checksum header.
	plain = io.MultiReader(bytes.NewReader(withHeader), strings.NewReader("\n"), bytes.NewReader(b.pieces))
	return plain, int64(len(withHeader) + 1 + len(b.pieces)), nil
}

// readAbout is io.ReadAll for about size bytes. It allocates once, which halves the memory on a small board.
func readAbout(r io.Reader, size int) ([]byte, error) {
	overhead := size/1000 + 4096 // more than age adds
	all := bytes.NewBuffer(make([]byte, 0, size+overhead))
	_, err := all.ReadFrom(r)
	return all.Bytes(), err
}

// OpenBackup decrypts and validates a backup. The error is ErrPassphrase, ErrNewerFormat or ErrBackup.
func OpenBackup(data, passphrase []byte) (*Backup, error) {
	var backup *Backup
	plain, err := decrypt(data, passphrase)
	if err == nil {
		backup, err = DecodeBackup(plain)
	}

	switch {
	case errors.Is(err, age.ErrIncorrectIdentity):
		return nil, host.WithFix(ErrPassphrase, "wrong passphrase for this backup",
			"Use the passphrase that the backup was made with. It cannot be recovered.")
	case errors.Is(err, ErrNewerFormat):
		return nil, host.WithFix(err, err.Error(), "Install the version that wrote the backup, or a later one.")
	case err != nil:
		return nil, host.WithFix(ErrBackup, "the file is damaged or not a pace-node backup: "+err.Error(),
			"Use another copy of the backup.")
	}
	return backup, nil
}

// DecodeBackup undoes Encode, and validates the backup.
func DecodeBackup(plain []byte) (*Backup, error) {
	// The first line is the checksum header, the second is the JSON, and the rest are the pieces.
	header, rest, _ := bytes.Cut(plain, []byte("\n"))
	body, pieces, _ := bytes.Cut(rest, []byte("\n"))
	withHeader := plain[:min(len(header)+1+len(body), len(plain))]

	var backup Backup
	if err := unsealJSON(backupMagic, backupFormat, withHeader, &backup); err != nil {
		return nil, err
	}
	if len(pieces) > 0 {
		backup.pieces = pieces
	}
	return &backup, backup.validate()
}

func decrypt(data, passphrase []byte) ([]byte, error) {
	// age would quote the first line in its error, and a wrong file may hold a secret.
	if !bytes.HasPrefix(data, []byte(ageMagic)) {
		return nil, errors.New("its header is invalid")
	}

	key, err := age.NewScryptIdentity(string(passphrase))
	if err != nil {
		return nil, err
	}
	key.SetMaxWorkFactor(maxWorkFactor)

	plain, err := age.Decrypt(bytes.NewReader(data), key)
	if err != nil {
		return nil, err
	}
	return readAbout(plain, len(data))
}

func (b *Backup) validate() error {
	for path := range b.Files {
		if !validBackupFile(path) {
			return fmt.Errorf("it holds the unexpected file %.100q", path)
		}
	}
	return b.Record.validate()
}

// CheckPieces unpacks the backup's pieces as a restore would, but writes nothing.
func (b *Backup) CheckPieces() error {
	return eachPiece(b.pieces, func([]byte) error { return nil })
}

// ReadBackup reads a backup file without decrypting it.
func ReadBackup(path string) ([]byte, error) {
	const fix = "Check the path of the backup file."
	data, err := readFile(path, MaxBackupBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, host.WithFix(ErrBackup, path+" does not exist", fix)
	}
	if err != nil {
		return nil, host.WithFix(ErrBackup, fmt.Sprintf("%s cannot be read: %v", path, err), fix)
	}
	return data, nil
}

// CheckBackupPath checks that path is an unused name in an existing folder.
func CheckBackupPath(path string) error {
	if exists(path) {
		return host.WithFix(ErrBackup, path+" already exists", "Use another name, or add --replace.")
	}
	if info, err := os.Stat(filepath.Dir(path)); err != nil || !info.IsDir() {
		return host.WithFix(ErrBackup, filepath.Dir(path)+" is not a folder", "Create the folder, or use another path.")
	}
	return nil
}

// CheckReplaceable checks that path is an age file, an empty file, or an unused name in an existing folder.
// So a mistyped name destroys no other kind of file. Without the passphrase, any age file looks like a backup.
func CheckReplaceable(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return CheckBackupPath(path)
	}
	notBackup := host.WithFix(ErrBackup, path+" is not a backup, so it is not replaced", "Use another name.")
	if !info.Mode().IsRegular() {
		return notBackup
	}

	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	start, err := io.ReadAll(io.LimitReader(f, int64(len(ageMagic))))
	if err == nil && len(start) > 0 && string(start) != ageMagic {
		return notBackup
	}
	return err
}

// ReplaceBackup is like WriteBackup, but path may hold an earlier backup. After a crash, it holds one of the two.
func ReplaceBackup(path string, data []byte) error {
	if err := CheckReplaceable(path); err != nil {
		return err
	}
	return durable.WriteFileAtomic(path, data, fileMode, nil)
}

// WriteBackup durably writes a new file that only this account can read. It never replaces a file.
func WriteBackup(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	if err != nil {
		// Prefer the error that names a fix.
		if pathErr := CheckBackupPath(path); pathErr != nil {
			return pathErr
		}
		return err
	}

	err = durable.WriteAndClose(f, data, fileMode)
	if err == nil {
		err = durable.SyncFolder(filepath.Dir(path))
	}
	if err != nil {
		os.Remove(path)
		return fmt.Errorf("write the backup: %w", err)
	}
	return nil
}

// Restorable checks that r belongs to a voter of an established fleet. No other machine has a state to back up.
func Restorable(r Record) error {
	const fix = "Run this on a voter. To find one, run: pacectl machines"
	switch {
	case r.Mode == "learner":
		return host.WithFix(ErrBackup, "this machine is a learner, and only a voter can be backed up", fix)
	case r.Mode != "voter" && !r.Established: // The machine that created a fleet counts once that fleet is established.
		return host.WithFix(ErrBackup, "this machine is alone, and only a voter can be backed up", fix)
	}
	return nil
}

// CheckNotInFleet fails with ErrEstablished if a restore would take the machine with this record out of a fleet.
func CheckNotInFleet(r Record) error {
	if r.Established || r.Mode == "learner" || r.Mode == "voter" {
		return host.WithFix(ErrEstablished, "this machine is in the fleet "+r.FleetID,
			"First run pacectl leave, or archive this identity with pace-node --reset-identity. Then restore again.")
	}
	return nil
}

// Restore makes this machine a voter of the backup's fleet, with key as its new machine key. It returns the folder in
// which it has archived the old key and record, or "". It refuses with ErrEstablished if the machine is in a fleet.
//
// build must create the folder dir, and write the voter's store into it: the fleet's state as consensus keeps it.
func Restore(
	path string, opt Options, backup *Backup, key identity.PrivateKey, build func(dir string) error,
) (string, error) {
	if err := Restorable(backup.Record); err != nil {
		return "", err
	}

	d, err := Open(path, opt)
	if err != nil {
		return "", err
	}
	defer d.Close()

	old, _, err := readIdentity(d.path)
	if err != nil && !errors.Is(err, ErrEmpty) {
		return "", err
	}
	if err := CheckNotInFleet(old); err != nil {
		return "", err
	}

	if err := d.stage(backup, key, build); err != nil {
		return "", errors.Join(err, os.RemoveAll(d.file(stagingDir)))
	}
	d.failpoint("restore.built.after")
	// Archive the old identity, and move the staged entries into place. After a crash, the next Open finishes both.
	return d.replaceIdentity(slices.Concat(backupFolders, []string{PiecesDir, RecoveredDir, KeyFile, RecordFile})...)
}

// stage fills stagingDir with all that a restore installs: the store, the backup's files, the key and the record.
// The record makes the next start recover the fleet, with this machine as the only voter.
func (d *Dir) stage(backup *Backup, key identity.PrivateKey, build func(dir string) error) error {
	record := backup.Record
	record.NodeID = key.Public().MachineID()
	record.PublicKey = key.Public().String()
	record.Joined = nil    // Nobody has approved this key, just as on the machine that created the fleet.
	record.RevokedIn = nil // No fleet has revoked the new key.
	record.Mode = "voter"
	record.Established = true

	// Drop what the backed-up voter had not finished: joining a fleet, following a recovery, or archiving old stores.
	record.Target = nil
	record.Goal = nil
	record.ArchiveAs = ""

	record.Recovery = &Recovery{Epoch: backup.Epoch + 1, From: FromBackup}
	encoded, err := encodeRecord(&record)
	if err != nil {
		return err
	}

	if err := durable.MakeFolder(d.file(stagingDir)); err != nil {
		return err
	}
	d.failpoint("restore.begin.after")

	if err := durable.WriteFileAtomic(d.file(stagingDir, KeyFile), encodeKey(key.Seed()), fileMode, nil); err != nil {
		return err
	}
	if err := d.stageFiles(backup.Files); err != nil {
		return err
	}
	if err := d.stagePieces(backup.pieces); err != nil {
		return err
	}
	if err := build(d.file(stagingDir, RecoveredDir)); err != nil {
		return err
	}
	return durable.WriteFileAtomic(d.file(stagingDir, RecordFile), encoded, fileMode, nil)
}

func (d *Dir) stageFiles(files map[string][]byte) error {
	for path, data := range files {
		path = d.file(stagingDir, path)
		if err := durable.MakeFolder(filepath.Dir(path)); err != nil {
			return err
		}
		if err := durable.WriteFileAtomic(path, data, fileMode, nil); err != nil {
			return err
		}
	}
	return nil
}
