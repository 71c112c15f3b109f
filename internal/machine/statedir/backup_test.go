package statedir

import (
	"bytes"
	"io"
	"io/fs"
	"reflect"
	"strings"
	"testing"

	"filippo.io/age"

	"pace-node/internal/format/identity"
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

func TestBackupEncryption(t *testing.T) {
	passphrase := []byte("five words are a passphrase")
	sealed, err := exampleBackup().Seal(passphrase)
	must(t, err)
	equal(t, bytes.Contains(sealed, []byte(exampleBackup().Record.NodeID)), false)
	opened, err := OpenBackup(sealed, passphrase)
	must(t, err)
	equal(t, reflect.DeepEqual(opened, exampleBackup()), true)

	_, err = OpenBackup(sealed, []byte("another passphrase"))
	wantErr(t, err, ErrPassphrase)
	tooCostly := bytes.Replace(sealed, []byte(" 17\n"), []byte(" 21\n"), 1)
	for _, bad := range [][]byte{nil, []byte("a secret\n"), sealed[:40], sealed[:len(sealed)-1], tooCostly} {
		_, err = OpenBackup(bad, passphrase)
		wantErr(t, err, ErrBackup)
		equal(t, strings.Contains(err.Error(), "a secret"), false)
	}
	for _, bad := range []string{"short", "long enough,\nbut two lines", strings.Repeat("x", MaxPassphrase+1)} {
		_, err = exampleBackup().Seal([]byte(bad))
		wantErr(t, err, ErrPassphrase)
	}
}

func TestBackupOfALaterVersion(t *testing.T) {
	const passphrase = "five words are a passphrase"
	recipient, err := age.NewScryptRecipient(passphrase)
	must(t, err)
	recipient.SetWorkFactor(1)
	encrypted, err := age.EncryptReader(bytes.NewReader(Seal(backupMagic, backupFormat+1, nil)), recipient)
	must(t, err)
	sealed, err := io.ReadAll(encrypted)
	must(t, err)

	_, err = OpenBackup(sealed, []byte(passphrase))
	wantErr(t, err, ErrNewerFormat)
}

func TestBackupNeverReplacesAFile(t *testing.T) {
	path := newPath(t)
	must(t, WriteBackup(path, []byte("first")))
	wantErr(t, WriteBackup(path, []byte("second")), ErrBackup)
	data, err := ReadBackup(path)
	must(t, err)
	equal(t, string(data), "first")
}

func TestRestoreNeverReplacesAMember(t *testing.T) {
	path := newPath(t)
	to, err := Restore(path, Options{}, exampleBackup(), restoredKey, buildStore)
	must(t, err)
	equal(t, to, "")
	_, err = Restore(path, Options{}, exampleBackup(), restoredKey, buildStore)
	wantErr(t, err, ErrEstablished)
	wantRestored(t, start(t, path))
}

func TestFailedRestoreChangesNothing(t *testing.T) {
	d, b := stopped(t), exampleBackup()
	before := files(t, d.path)
	_, err := Restore(d.path, Options{}, b, restoredKey, func(string) error { return fs.ErrPermission })
	wantErr(t, err, fs.ErrPermission)
	b.Record.Mode = "learner"
	_, err = Restore(d.path, Options{}, b, restoredKey, buildStore)
	wantErr(t, err, ErrBackup)
	equal(t, files(t, d.path), before)
}
