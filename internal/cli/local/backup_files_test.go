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
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/store"
	"pace-node/test/bundletest"
)

// voterWithPush is a stopped voter that has one push.
type voterWithPush struct {
	*Machine
	t       *testing.T
	running api.BackupState
	pieces  signed.Pieces
}

// newVoterWithPush stores a push with one large file, video.mp4, as the node would.
func newVoterWithPush(t *testing.T, video string, limited bool) voterWithPush {
	t.Helper()
	m, running := founded(t)
	v := voterWithPush{Machine: m, t: t}
	state, err := fleet.Restore(running.State)
	v.must(err)

	files := map[string]string{"apply": "#!/bin/sh\n", "video.mp4": video}
	upload := bundletest.NewKey(t).Push(t, state.View().FleetID(), 1, nil, files)
	tree := store.Cut(upload.File)
	for piece, data := range tree.Pieces {
		v.store(statedir.PiecesDir, piece.Name(), data)
	}

	v.pieces = tree.Large[0].Pieces
	for _, piece := range v.pieces {
		data, err := upload.ReadPiece(piece)
		v.must(err)
		v.store(statedir.PiecesDir, piece.Name(), data)
	}

	bundle := tree.Bundle
	bundle.Serial = 1
	push := fleet.Push{Bundle: bundle, MaxFailures: 1, Unix: true, Limited: limited}
	add := fleet.AddPush{Push: push}
	if result, err := state.Apply(fleet.Command{Payload: add, At: 1}.Encode()); err != nil || result.Err != "" {
		t.Fatal(err, result.Err)
	}
	v.running = api.BackupState{State: state.View().Snapshot()}
	return v
}

func (v voterWithPush) must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

func (v voterWithPush) store(folder, name string, data []byte) {
	folder = filepath.Join(v.Config.StateDir, folder)
	v.must(errors.Join(os.MkdirAll(folder, 0o700), os.WriteFile(filepath.Join(folder, name), data, 0o600)))
}

func TestRestoreBringsLargeFilesBack(t *testing.T) {
	v := newVoterWithPush(t, bundletest.Random(1, 2<<20), false)
	file := filepath.Join(t.TempDir(), "backup")
	_, err := v.Backup(file, []byte(words), v.running)
	v.must(err)

	dir := filepath.Join(t.TempDir(), "state")
	spare := New(fake{}, settings(t, "--state-dir="+dir))
	_, err = spare.restoreFile(file, []byte(words), func(api.RestorePreview) error { return nil })
	v.must(err)
	for _, piece := range v.pieces {
		data, err := os.ReadFile(filepath.Join(dir, statedir.PiecesDir, piece.Name()))
		if err != nil || signed.PieceOf(data) != piece {
			t.Errorf("the piece %s is not restored: %v", piece.Name(), err)
		}
	}
}

func TestRestoreNamesWhatTheBackupLacks(t *testing.T) {
	v := newVoterWithPush(t, bundletest.Random(1, 1<<20), false)
	for _, piece := range v.pieces {
		v.must(os.Remove(filepath.Join(v.Config.StateDir, statedir.PiecesDir, piece.Name())))
	}
	file := filepath.Join(t.TempDir(), "backup")
	if _, err := v.Backup(file, []byte(words), v.running); !strings.Contains(fmt.Sprint(err), "#1") {
		t.Errorf("the result of the backup is: %v", err)
	}

	spare := New(fake{}, settings(t, "--state-dir="+filepath.Join(t.TempDir(), "state")))
	done, err := spare.restoreFile(file, []byte(words), func(api.RestorePreview) error { return nil })
	if err != nil || !strings.Contains(done.Text, "#1") {
		t.Errorf("the result of the restore is: %q, %v", done.Text, err)
	}
}

func TestBackupNamesThePushesThatItLacks(t *testing.T) {
	const videoSize, small, ample = 1 << 20, 2 << 20, 3 << 20 // The last two are the free bytes on the backup's disk.
	for name, c := range map[string]struct {
		free             int64
		limited, damaged bool

		lacks, incomplete bool
	}{
		"an operator's push":           {free: small},
		"an operator's is damaged":     {free: ample, damaged: true, lacks: true, incomplete: true},
		"a limited key's fits":         {free: ample, limited: true},
		"a limited key's is too large": {free: small, limited: true, lacks: true},
		"a limited key's is damaged":   {free: ample, limited: true, damaged: true, lacks: true},
	} {
		v := newVoterWithPush(t, bundletest.Random(1, videoSize), c.limited)
		if c.damaged {
			v.store(statedir.PiecesDir, v.pieces[0].Name(), make([]byte, v.pieces[0].Size))
		}
		backup, err := v.BeginBackup(v.running)
		v.must(err)
		var stream bytes.Buffer
		v.must(v.ExportBackup(&stream, backup, c.free))

		if c.limited && int64(stream.Len()) > c.free/2 {
			t.Errorf("%s: the backup has %d bytes", name, stream.Len())
		}
		namesPush := strings.Contains(strings.Join(backup.Gaps, " "), "#1")
		if backup.Incomplete != c.incomplete || namesPush != c.lacks || (len(backup.Bundles) == 0) != c.lacks {
			t.Errorf("%s: incomplete is %v, and the gaps are %q", name, backup.Incomplete, backup.Gaps)
		}
	}
}

func TestDamagedStreamIsNeitherSavedNorInstalled(t *testing.T) {
	v := newVoterWithPush(t, bundletest.Random(1, 1<<20), false)
	backup, err := v.BeginBackup(v.running)
	v.must(err)
	var buffer bytes.Buffer
	v.must(v.ExportBackup(&buffer, backup, 1<<30))
	intact := buffer.Bytes()
	altered := slices.Clone(intact)
	altered[len(altered)/2] ^= 1

	signer := signed.Key{PublicKey: bundletest.NewKey(t).Public}
	for name, stream := range map[string][]byte{
		"intact": intact, "altered": altered, "half": intact[:len(intact)/2], "one byte short": intact[:len(intact)-1],
	} {
		dir := t.TempDir()
		export := func(out io.Writer, _ int64) error { _, err := out.Write(stream); return err }
		file := BackupFile{Path: filepath.Join(dir, "backup")}
		_, saveErr := file.Save(t.Context(), BackupSource{Export: export}, []byte(words))

		sent := CheckedBackup{plain: io.NewSectionReader(bytes.NewReader(stream), 0, int64(len(stream)))}
		input, _, err := Import{At: time.Now(), Signer: signer.String()}.Encode(&sent)
		v.must(err)
		spare := New(fake{}, settings(t, "--state-dir="+filepath.Join(dir, "state")))
		importErr := spare.ImportBackup(t.Context(), input)

		if name == "intact" { // the control
			v.must(errors.Join(saveErr, importErr))
			continue
		}
		if !errors.Is(saveErr, statedir.ErrBackup) || !errors.Is(importErr, statedir.ErrBackup) {
			t.Errorf("%s: the errors are %v and %v", name, saveErr, importErr)
		}
		saved, _ := os.ReadDir(dir)
		installed, _ := os.ReadDir(spare.Config.StateDir)
		if len(saved) != 1 || len(installed) != 1 { // the state directory, and its lock
			t.Errorf("%s: these files are left: %v %v", name, saved, installed)
		}
	}
}
