package statedir

// This file keeps a backup in a file, which is encrypted with a passphrase in the age format.

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"

	"filippo.io/age"

	"pace-node/internal/machine/host"
	"pace-node/internal/system/durable"
)

const (
	ageMagic      = "age-encryption.org/"
	maxWorkFactor = 20 // for reading, so that a backup file cannot demand more than 1 GiB
)

// BackupWorkFactor is the cost of scrypt for a new backup, which needs 2^BackupWorkFactor KiB of memory.
// age's default of 256 MiB is too much for small boards. Only tests may lower it.
var BackupWorkFactor = 17

// CheckBackupPath checks that path is an unused name in an existing folder.
func CheckBackupPath(path string) error {
	if exists(path) {
		return host.WithFix(ErrBackup, path+" already exists", "Use another name, or add --replace.")
	}
	info, err := os.Stat(filepath.Dir(path))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return host.WithFix(ErrBackup, "cannot use the backup's folder: "+err.Error(), "Use another path.")
	}
	if err != nil || !info.IsDir() {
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

// WriteBackup durably writes a file that only this account can read, and encrypts what write writes.
// check says whether the file may take path, such as CheckBackupPath. After any error, path is as it was.
func WriteBackup(path string, check func(path string) error, passphrase []byte, write func(io.Writer) error) error {
	return WriteBackupAs(path, func() (string, error) { return path, check(path) }, passphrase, write)
}

// WriteBackupAs is WriteBackup for a file whose name depends on what write has written.
// choose returns path, or another name in its folder, if the file may take it. It runs before and after write.
func WriteBackupAs(path string, choose func() (string, error), passphrase []byte, write func(io.Writer) error) error {
	if err := CheckPassphrase(passphrase); err != nil {
		return err
	}
	if _, err := choose(); err != nil {
		return err
	}

	// A backup that was killed has left its temporary file, which may be large.
	dir, prefix := filepath.Dir(path), "."+filepath.Base(path)+durable.TempMark
	entries, _ := os.ReadDir(dir) // After an error, that file only takes space.
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), prefix) {
			os.Remove(filepath.Join(dir, entry.Name()))
		}
	}

	temp, err := os.CreateTemp(dir, prefix)
	if err != nil {
		return fmt.Errorf("write the backup: %w", err)
	}
	defer os.Remove(temp.Name())
	defer temp.Close()

	err = encrypt(temp, passphrase, write)
	if err == nil {
		err = durable.WriteAndClose(temp, nil, fileMode)
	}
	if durable.IsDiskFull(err) {
		return host.WithFix(err, "nothing was saved, because the backup does not fit on the disk of "+dir,
			"Free some space there, or use another disk.")
	}
	if err != nil {
		return err
	}

	if path, err = choose(); err != nil { // Hours may have passed.
		return err
	}
	return durable.Rename(temp.Name(), path)
}

func encrypt(out io.Writer, passphrase []byte, write func(io.Writer) error) error {
	recipient, err := age.NewScryptRecipient(plainWords(passphrase))
	if err != nil {
		return err
	}
	recipient.SetWorkFactor(BackupWorkFactor)

	var plain io.WriteCloser
	withScrypt(func() { plain, err = age.Encrypt(out, recipient) })
	if err != nil {
		return err
	}
	if err := write(plain); err != nil {
		return err
	}
	return plain.Close()
}

// withScrypt calls derive, which runs scrypt, and keeps scrypt's buffer of 128 MiB from adding to other garbage.
// A garbage collector that has seen that buffer in use would let the heap grow to twice its size.
func withScrypt(derive func()) {
	debug.FreeOSMemory()
	derive()
	debug.FreeOSMemory()
}

// OpenBackup opens a backup's file, which needs no passphrase yet.
func OpenBackup(path string) (*os.File, error) {
	const fix = "Check the path of the backup file."
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, host.WithFix(ErrBackup, path+" does not exist", fix)
	}
	if err == nil && !info.Mode().IsRegular() {
		return nil, host.WithFix(ErrBackup, path+" cannot be read: it is not a file", fix)
	}

	file, err := os.Open(path)
	if err != nil {
		return nil, host.WithFix(ErrBackup, fmt.Sprintf("%s cannot be read: %v", path, err), fix)
	}
	return file, nil
}

// DecryptBackup returns the stream in a backup's file, for ReadBackup. It can be read again without another scrypt.
// The error wraps ErrPassphrase or ErrBackup, unless the file cannot be read.
func DecryptBackup(file *os.File, passphrase []byte) (*io.SectionReader, error) {
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}

	// age would quote the first line in its error, and a wrong file may hold a secret.
	start, err := io.ReadAll(io.NewSectionReader(file, 0, int64(len(ageMagic))))
	if err != nil {
		return nil, err
	}
	if len(start) == 0 {
		return nil, fmt.Errorf("%w: it is empty", ErrBackup)
	}
	if string(start) != ageMagic {
		return nil, fmt.Errorf("%w: its header is wrong", ErrBackup)
	}

	for _, spelling := range spellings(passphrase) {
		key, err := age.NewScryptIdentity(spelling)
		if err != nil {
			return nil, err
		}
		key.SetMaxWorkFactor(maxWorkFactor)

		var plain io.ReaderAt
		var size int64
		withScrypt(func() { plain, size, err = age.DecryptReaderAt(file, info.Size(), key) })
		if err == nil {
			return io.NewSectionReader(plain, 0, size), nil
		}
		if !errors.Is(err, age.ErrIncorrectIdentity) {
			return nil, fmt.Errorf("%w: %w", ErrBackup, err)
		}
	}
	return nil, wrongPassphrase(passphrase)
}
