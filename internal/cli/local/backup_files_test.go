package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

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
	push := fleet.Push{Bundle: bundle, Policy: fleet.Policy{MaxFailures: 1}, Unix: true, Limited: limited}
	if result, err := state.Apply(fleet.AddPush(push, "", 1).Encode()); err != nil || result.Err != "" {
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

// fill fills a backup that has only so many bytes of room left.
func (v voterWithPush) fill(room int) (gaps string, complete bool) {
	state, err := fleet.Restore(v.running.State)
	v.must(err)
	backup := statedir.Backup{Files: map[string][]byte{"filler": make([]byte, 160<<20-room)}}
	complete, err = FillBackup(&backup, v.Config.StateDir, state.View())
	v.must(err)
	return strings.Join(backup.Gaps, " "), complete
}

func TestRestoreBringsLargeFilesBack(t *testing.T) {
	v := newVoterWithPush(t, bundletest.Random(1, 2<<20), false)
	file := filepath.Join(t.TempDir(), "backup")
	_, err := v.Backup(file, []byte(words), v.running)
	v.must(err)

	dir := filepath.Join(t.TempDir(), "state")
	spare := New(fake{}, settings(t, "--state-dir="+dir))
	_, err = spare.Restore(file, []byte(words), func(api.RestorePreview) error { return nil })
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
	if _, err := v.Backup(file, []byte(words), v.running); !strings.Contains(fmt.Sprint(err), "video.mp4") {
		t.Errorf("the result of the backup is: %v", err)
	}

	spare := New(fake{}, settings(t, "--state-dir="+filepath.Join(t.TempDir(), "state")))
	done, err := spare.Restore(file, []byte(words), func(api.RestorePreview) error { return nil })
	if err != nil || !strings.Contains(done.Text, "video.mp4") {
		t.Errorf("the result of the restore is: %q, %v", done.Text, err)
	}
}

func TestBackupNamesTheLargeFilesThatItLacks(t *testing.T) {
	const small, ample = 1 << 20, 4 << 20 // bytes of room in the backup
	video := bundletest.Random(1, 2<<20)
	text := fmt.Sprintf("%08b", []byte(video[:200<<10])) // about 2 MB of binary digits

	for name, c := range map[string]struct {
		content          string
		room             int
		limited, damaged bool

		gap      string // "" if there is none
		complete bool
	}{
		"they fit":                   {content: video, room: ample, complete: true},
		"they fit once compressed":   {content: text, room: small, complete: true},
		"they do not fit":            {content: video, room: small, gap: "video.mp4", complete: true},
		"a piece is damaged":         {content: video, room: ample, damaged: true, gap: "video.mp4"},
		"a limited key's fit":        {content: video, room: ample, limited: true, complete: true},
		"a limited key's do not fit": {content: video, room: small, limited: true, gap: "#1", complete: true},
		"a limited key's are damaged": {
			content: video, room: ample, limited: true, damaged: true, gap: "#1", complete: true,
		},
	} {
		v := newVoterWithPush(t, c.content, c.limited)
		if c.damaged {
			v.store(statedir.PiecesDir, v.pieces[1].Name(), make([]byte, v.pieces[1].Size))
		}

		gaps, complete := v.fill(c.room)
		namesGap := strings.Contains(gaps, c.gap) && (gaps == "") == (c.gap == "")
		if complete != c.complete || !namesGap {
			t.Errorf("%s: complete is %v, and the gaps are %q", name, complete, gaps)
		}
	}
}

func TestBackupLeavesOutALimitedPushThatDoesNotFit(t *testing.T) {
	for _, limited := range []bool{true, false} { // An operator's push is the control.
		v := newVoterWithPush(t, bundletest.Random(1, 1<<20), limited)
		state, err := fleet.Restore(v.running.State)
		v.must(err)

		full := statedir.Backup{Files: map[string][]byte{"filler": make([]byte, 160<<20)}}
		if _, err = FillBackup(&full, v.Config.StateDir, state.View()); (err == nil) != limited {
			t.Errorf("with a limited push %v, the result is: %v", limited, err)
		}
	}
}
