package statedir

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

var restoredKey = identity.NewPrivateKey([32]byte{2})

func exampleBackup() *Backup {
	seed := [32]byte{1}
	record := Record{
		Format: RecordFormat, NodeID: fleetID(10), PublicKey: identity.NewPrivateKey(seed).Public().String(),
		Mode: "voter", FleetID: fleetID(11), Established: true,
	}
	return &Backup{Record: record, State: []byte("state"), Epoch: 4, At: 1790000100, Version: "1.2.3"}
}

func wantRestored(t *testing.T, d *Dir) {
	t.Helper()
	want := exampleBackup().Record
	want.NodeID = restoredKey.Public().MachineID()
	want.PublicKey = restoredKey.Public().String()
	want.Recovery = &Recovery{Epoch: 5, From: FromBackup}
	equal(t, d.Record(), want)
	equal(t, files(t, d.path)["recovered/log"], "store")
}

// restoreAt restores a backup that has no pieces.
func restoreAt(path string, opt Options, backup *Backup, build func(string) error) (string, error) {
	staging, err := BeginRestore(path, opt, 0)
	if err != nil {
		return "", err
	}
	defer staging.Close()
	return staging.Install(backup, restoredKey, build)
}

const words = "five words are a passphrase"

func writeExample(out io.Writer) error {
	w := NewBackupWriter(out)
	piece := []byte("a piece")
	return errors.Join(w.AddPiece(signed.PieceOf(piece), piece), w.Finish(exampleBackup()))
}

// writeCheapBackup writes a backup's file without the cost of scrypt.
func writeCheapBackup(path string, write func(io.Writer) error) error {
	defer func(usual int) { BackupWorkFactor = usual }(BackupWorkFactor)
	BackupWorkFactor = 1
	return WriteBackup(path, CheckBackupPath, []byte(words), write)
}

func readStream(stream []byte) (*Backup, error) {
	return ReadBackup(bytes.NewReader(stream), func([]byte) error { return nil })
}

func TestBackupEncryption(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; make test-all runs it")
	}
	path := newPath(t)
	must(t, WriteBackup(path, CheckBackupPath, []byte(words), writeExample))
	sealed, err := os.ReadFile(path)
	must(t, err)
	decrypt := func(content []byte, passphrase string) (*Backup, error) {
		must(t, os.WriteFile(path, content, 0o600))
		file, err := OpenBackup(path)
		must(t, err)
		defer file.Close()
		plain, err := DecryptBackup(file, []byte(passphrase))
		if err != nil {
			return nil, err
		}
		return ReadBackup(plain, func([]byte) error { return nil })
	}

	opened, err := decrypt(sealed, words)
	must(t, err)
	equal(t, reflect.DeepEqual(opened, exampleBackup()), true)
	_, err = decrypt(sealed, "another passphrase")
	wantErr(t, err, ErrPassphrase)

	tooCostly := bytes.Replace(sealed, []byte(" 17\n"), []byte(" 21\n"), 1)
	for _, bad := range [][]byte{nil, []byte("a secret\n"), sealed[:40], sealed[:len(sealed)-1], tooCostly} {
		_, err = decrypt(bad, words)
		wantErr(t, err, ErrBackup)
		equal(t, strings.Contains(err.Error(), "a secret"), false)
	}
	for _, bad := range []string{"short", "long enough,\nbut two lines", strings.Repeat("x", MaxPassphrase+1)} {
		wantErr(t, WriteBackup(newPath(t), CheckBackupPath, []byte(bad), writeExample), ErrPassphrase)
	}
}

func TestBackupStreamIsVerifiedToItsLastByte(t *testing.T) {
	var buffer bytes.Buffer
	must(t, writeExample(&buffer))
	stream := buffer.Bytes()

	for at := range stream {
		_, err := readStream(stream[:at])
		wantErr(t, err, ErrBackup)

		// A few bits mean nothing, such as the date in gzip's header.
		altered := slices.Clone(stream)
		altered[at] ^= 1
		if backup, err := readStream(altered); err == nil && !reflect.DeepEqual(backup, exampleBackup()) {
			t.Errorf("a change of byte %d is accepted", at)
		}
	}
	_, err := readStream(slices.Concat(stream, stream))
	wantErr(t, err, ErrBackup)
}

func zip(data []byte) []byte {
	var buffer bytes.Buffer
	zipper, _ := gzip.NewWriterLevel(&buffer, gzip.NoCompression)
	zipper.Write(data)
	zipper.Close()
	return buffer.Bytes()
}

func TestBackupOfALaterVersion(t *testing.T) {
	var buffer bytes.Buffer
	w := BackupWriter{archive: tar.NewWriter(&buffer)}
	w.add(formatEntry, Seal(backupMagic, backupFormat+1, nil))
	_, err := readStream(zip(buffer.Bytes()))
	wantErr(t, err, ErrNewerFormat)
}

func FuzzBackup(f *testing.F) {
	var buffer bytes.Buffer
	must(f, writeExample(&buffer))
	unzipper, err := gzip.NewReader(&buffer)
	must(f, err)
	archive, err := io.ReadAll(unzipper)
	must(f, err)
	f.Add(archive)

	f.Fuzz(func(t *testing.T, archive []byte) {
		if _, err := readStream(zip(archive)); err != nil {
			wantErr(t, err, ErrBackup)
		}
	})
}

func TestBackupNeverReplacesAFile(t *testing.T) {
	path := newPath(t)
	createMeanwhile := func(io.Writer) error { return write(path, "first") }
	wantErr(t, writeCheapBackup(path, createMeanwhile), ErrBackup)
	wantErr(t, writeCheapBackup(path, writeExample), ErrBackup)
	equal(t, files(t, filepath.Dir(path)), map[string]string{filepath.Base(path): "first"})
}

func TestFailedBackupLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	must(t, write(filepath.Join(dir, ".backup"+durable.TempMark+"1"), "of a backup that was killed"))
	failAtTheEnd := func(out io.Writer) error { return errors.Join(writeExample(out), fs.ErrClosed) }
	wantErr(t, writeCheapBackup(filepath.Join(dir, "backup"), failAtTheEnd), fs.ErrClosed)
	equal(t, len(files(t, dir)), 0)
}

func TestRestoreRefusesADiskThatIsTooSmall(t *testing.T) {
	d := stopped(t)
	before := files(t, d.path)
	if _, err := BeginRestore(d.path, Options{}, 1<<60); err == nil {
		t.Fatal("the restore has begun")
	}
	equal(t, files(t, d.path), before)
}

func TestRestoreNeverReplacesAMember(t *testing.T) {
	path := newPath(t)
	to, err := restoreAt(path, Options{}, exampleBackup(), buildStore)
	must(t, err)
	equal(t, to, "")
	_, err = restoreAt(path, Options{}, exampleBackup(), buildStore)
	wantErr(t, err, ErrEstablished)
	wantRestored(t, start(t, path))
}

func TestFailedRestoreChangesNothing(t *testing.T) {
	d, b := stopped(t), exampleBackup()
	before := files(t, d.path)
	_, err := restoreAt(d.path, Options{}, b, func(string) error { return fs.ErrPermission })
	wantErr(t, err, fs.ErrPermission)
	b.Record.Mode = "learner"
	_, err = restoreAt(d.path, Options{}, b, buildStore)
	wantErr(t, err, ErrBackup)
	equal(t, files(t, d.path), before)
}
