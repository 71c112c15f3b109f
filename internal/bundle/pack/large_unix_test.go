//go:build unix

package pack_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"pace-node/internal/bundle/pack"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

var video = bundletest.Random(1, 4_000_000)

// packLarge packs a folder, and returns its large files by name.
func packLarge(t *testing.T, folder string) (*pack.Packed, map[string]signed.LargeFile) {
	t.Helper()
	packed, err := pack.Folder(folder, pack.Filter{})
	check(t, err)
	list, err := signed.LargeFiles(bytes.NewReader(packed.Archive))
	check(t, err)

	byName := map[string]signed.LargeFile{}
	for _, file := range list {
		byName[file.Name] = file
	}
	return packed, byName
}

func TestPiecesMakeUpTheLargeFiles(t *testing.T) {
	large := files{
		"media/video": video, "zeros": string(make([]byte, 2*signed.MaxPiece)),
		"just-large": video[:signed.MaxSmallFile+1], "program": "\x7fELF" + video,
	}
	content := files{"apply": "#!/bin/sh\n", "small": video[:signed.MaxSmallFile], "Module.PSM1": video[:100_000]}
	for name, data := range large {
		content[name] = data
	}
	packed, found := packLarge(t, bundletest.Folder(t, content))

	equal(t, len(found), len(large))
	for name, data := range large {
		var joined []byte
		for i, piece := range found[name].Pieces {
			if i < len(found[name].Pieces)-1 && piece.Size < signed.MinPiece { // Only the last may be smaller.
				t.Errorf("piece %d of %s has only %d bytes", i, name, piece.Size)
			}
			read, err := packed.ReadPiece(piece)
			check(t, err)
			joined = append(joined, read...)
		}
		equal(t, string(joined) == data, true)
	}
	equal(t, found["program"].Mode, 0o755)
	equal(t, found["media/video"].Mode, 0o644)

	onWindows, err := pack.FolderOnWindows(bundletest.Folder(t, content))
	check(t, err)
	equal(t, bytes.Equal(onWindows.Archive, packed.Archive), true)

	forRun, err := signed.LargeFiles(bytes.NewReader(bundletest.Archive(t, files{"video": video[:100_000]})))
	check(t, err)
	equal(t, len(forRun), 0)
}

// Other cuts would make every fleet receive all of its large files again, and run its scripts again.
func TestCutsNeverChange(t *testing.T) {
	_, found := packLarge(t, bundletest.Folder(t, withApply("video", video)))
	equal(t, signed.PieceOf(found["video"].Pieces.Encode()).Name()[:16], "f7683c0ec794b471")
}

func TestInsertionChangesFewPieces(t *testing.T) {
	_, before := packLarge(t, bundletest.Folder(t, withApply("video", video)))
	_, after := packLarge(t, bundletest.Folder(t, withApply("video", video[:1000]+"thirteen more"+video[1000:])))

	isKnown := func(piece signed.Piece) bool { return slices.Contains(before["video"].Pieces, piece) }
	equal(t, len(slices.DeleteFunc(after["video"].Pieces, isKnown)), 1)
}

func replaceWithPipe(path string) error {
	return errors.Join(os.Remove(path), syscall.Mkfifo(path, 0o600))
}

func TestFileThatChangesAfterPackingIsNotRead(t *testing.T) {
	outside := filepath.Join(bundletest.Folder(t, files{"video": video}), "video")
	for name, change := range map[string]func(path string) error{
		"edited":    func(path string) error { return os.WriteFile(path, []byte("x"+video), 0o600) },
		"truncated": func(path string) error { return os.Truncate(path, 10) },
		"deleted":   os.Remove,
		"a pipe":    replaceWithPipe,
		"a link out of the folder": func(path string) error {
			return errors.Join(os.Remove(path), os.Symlink(outside, path))
		},
	} {
		folder := bundletest.Folder(t, withApply("intro.mp4", video))
		packed, found := packLarge(t, folder)
		piece := found["intro.mp4"].Pieces[0]
		_, err := packed.ReadPiece(piece) // control
		check(t, err)

		check(t, change(filepath.Join(folder, "intro.mp4")))
		if _, err := packed.ReadPiece(piece); !strings.Contains(fmt.Sprint(err), "intro.mp4") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestFileThatGrowsWhilePackingIsRefused(t *testing.T) {
	folder := bundletest.Folder(t, withApply("video", video))
	grow := func(int64) { check(t, os.Truncate(filepath.Join(folder, "video"), int64(len(video))+1)) }
	_, err := pack.ForOperator(t.Context(), folder, pack.Filter{}, pack.Operator{Progress: grow})
	if _, refused := errors.AsType[pack.Obstacles](err); !refused {
		t.Errorf("got %v", err)
	}
}

// Cutting a video takes minutes, so a later file may no longer be what the packer has listed.
func TestFileThatChangesBeforeItsTurnIsRefused(t *testing.T) {
	grow := func(path string) error { return os.Truncate(path, signed.MaxPiece) }
	for _, change := range []func(path string) error{grow, replaceWithPipe} {
		content := files{"apply": "#!/bin/sh\n", "a-video": video[:100_000], "large": video[:100_000], "small": ""}
		folder := bundletest.Folder(t, content)
		changeBoth := func(int64) {
			check(t, errors.Join(change(filepath.Join(folder, "large")), change(filepath.Join(folder, "small"))))
		}
		_, err := pack.ForOperator(t.Context(), folder, pack.Filter{}, pack.Operator{Progress: changeBoth})
		refused, _ := errors.AsType[pack.Obstacles](err)
		equal(t, len(refused), 2)
	}
}

func TestPackingCanBeInterrupted(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	folder := bundletest.Folder(t, withApply("video", video))
	_, err := pack.ForOperator(ctx, folder, pack.Filter{}, pack.Operator{Progress: func(int64) { interrupt() }})
	equal(t, errors.Is(err, context.Canceled), true)
}

func TestLargeFilesAreCheckedToo(t *testing.T) {
	key, err := os.ReadFile(bundletest.NewKey(t).File)
	check(t, err)
	filler := strings.Repeat("a line of text\n", 60_000) // 900 kB

	for name, content := range (files{
		"key-at-the-end": filler + string(key), "key-at-the-start": string(key) + filler + filler,
		"script": "#!/bin/sh\r\n" + filler + filler, ".vault-pass": filler,
	}) {
		equal(t, obstacles(t, bundletest.Folder(t, withApply(name, content))), []string{name})
	}
	equal(t, obstacles(t, bundletest.Folder(t, withApply("harmless", filler+filler))), nil)
}

// The pieces would have the old start and the new end, which the file has never had together.
func TestFileThatIsEditedWhilePackingIsRefused(t *testing.T) {
	folder := bundletest.Folder(t, withApply("video", video))
	path := filepath.Join(folder, "video")
	before, err := os.Stat(path)
	check(t, err)

	edit := func(int64) {
		check(t, os.WriteFile(path, []byte("new"+video[3:len(video)-3]+"new"), 0o600))
		check(t, os.Chtimes(path, before.ModTime(), before.ModTime()))
	}
	_, err = pack.ForOperator(t.Context(), folder, pack.Filter{}, pack.Operator{Progress: edit})
	if _, refused := errors.AsType[pack.Obstacles](err); !refused {
		t.Errorf("got %v", err)
	}
}
