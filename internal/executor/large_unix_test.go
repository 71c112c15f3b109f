//go:build unix

package executor_test

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/executor/largefiles"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/rollout/upload"
	"pace-node/internal/store"
	"pace-node/internal/system/durable"
	"pace-node/test/bundletest"
)

var (
	video = bundletest.Random(1, signed.MaxPiece+1) // at least two pieces
	music = bundletest.Random(2, signed.MaxSmallFile+1)
)

const videoPath = "media/video"

// videoPush returns a bundle with the video, and with more files. Its apply traces name and runs lines.
// It fails first unless the video has the signed bytes, mode and owner.
func (m *machine) videoPush(serial int64, name string, more files, lines ...string) upload.Push {
	original := filepath.Join(bundletest.Folder(m.t, files{"video": video}), "video")
	verify := "cmp " + videoPath + " '" + original + "'\n" +
		`test -n "$(find ` + videoPath + ` -perm 644 -user "$(id -u)")"`
	all := files{
		videoPath: video, "undo": m.script("undo-" + name),
		"apply": m.script(name, append([]string{verify}, lines...)...),
	}
	maps.Copy(all, more)
	return m.key.Push(m.t, fleet, serial, nil, all)
}

type readPiece func(context.Context, signed.Piece) ([]byte, error)

func honest(p upload.Push) readPiece {
	return func(_ context.Context, piece signed.Piece) ([]byte, error) { return p.ReadPiece(piece) }
}

// stage returns the error of read, if there is one.
func (m *machine) stage(p upload.Push, read readPiece) error {
	lacking, err := m.Lacks(m.t.Context(), m.request, bytes.NewReader(p.File))
	if err != nil {
		return err
	}
	content := &store.Reader{ReadPiece: func(piece signed.Piece) ([]byte, error) { return read(m.t.Context(), piece) }}
	err = m.Stage(m.t.Context(), lacking, func(pieces signed.Pieces) io.Reader {
		content.Pieces = pieces
		return content
	})
	return cmp.Or(content.Err, err)
}

func (m *machine) lacks(p upload.Push, want int) {
	m.t.Helper()
	lacking, err := m.Lacks(m.t.Context(), m.request, bytes.NewReader(p.File))
	if got := lacking.Pieces().Size(); err != nil || got != int64(want) {
		m.t.Fatalf("the machine lacks %d bytes, %v; want %d", got, err, want)
	}
}

// startOf returns the bytes of a bundle file that staging reads.
func startOf(t *testing.T, file []byte) []byte {
	header, err := signed.ReadHeader(bytes.NewReader(file))
	check(t, err)
	return file[:len(header.Raw)+int(header.Large.Size)]
}

// stages checks how many bytes staging copies, and returns the bundle file.
func (m *machine) stages(p upload.Push, want int) []byte {
	m.t.Helper()
	m.lacks(p, want)
	copied := 0
	check(m.t, m.stage(p, func(_ context.Context, piece signed.Piece) ([]byte, error) {
		copied += int(piece.Size)
		return p.ReadPiece(piece)
	}))
	if copied != want {
		m.t.Fatalf("copied %d bytes, want %d", copied, want)
	}
	return p.File
}

func (m *machine) stagedFiles() []string {
	paths, _ := filepath.Glob(filepath.Join(m.home.Dir, "staged", "*"))
	return paths
}

func (m *machine) hasStaged(want int) {
	m.t.Helper()
	if got := m.stagedFiles(); len(got) != want {
		m.t.Fatalf("staged are %q, want %d files", got, want)
	}
}

func (m *machine) pathIn(status executor.Status, name string) string {
	return filepath.Join(m.home.Dir, strconv.FormatInt(status.Attempt, 10), "bundle", name)
}

func TestUntouchedLargeFilesAreCopiedOnce(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		first := m.videoPush(1, "one", nil)
		m.refuses("a bundle that is not staged", first.File, largefiles.ErrNotStaged)
		m.applies(m.stages(first, len(video)))
		m.applies(m.stages(first, 0))

		m.reboot()
		m.applies(m.stages(m.videoPush(2, "two", files{"music": music}), len(music)))

		failing := m.videoPush(3, "three", files{"renamed": music}, "false")
		check(t, m.start(m.stages(failing, 0)))
		m.ends(online, messages.Failed, 2)

		// Two names never share a file, so what a script does to one leaves the other as it is.
		twins := m.videoPush(4, "four", files{"a": music, "b": music}, "chmod 600 a", `test -n "$(find b -perm 644)"`)
		m.applies(m.stages(twins, len(music)))
		m.ran("one one two three undo-three two four")
		m.hasStaged(0)
	})
}

func TestWrongContentIsNeverStaged(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		push := m.videoPush(1, "one", nil)
		for name, change := range map[string]func([]byte) []byte{
			"wrong": func(data []byte) []byte { return make([]byte, len(data)) },
			"short": func(data []byte) []byte { return data[:len(data)-1] },
			"long":  func(data []byte) []byte { return append(data, 0) },
			"empty": func([]byte) []byte { return nil },
		} {
			err := m.stage(push, func(_ context.Context, piece signed.Piece) ([]byte, error) {
				data, err := push.ReadPiece(piece)
				return change(data), err
			})
			if !errors.Is(err, signed.ErrDamaged) {
				t.Errorf("%s content: got %v", name, err)
			}
			m.hasStaged(0)
			m.refuses(name+" content", push.File, largefiles.ErrNotStaged)
		}

		m.applies(m.stages(push, len(video)))
		m.ran("one")
	})
}

func TestStagingStopsAtTheSignedSize(t *testing.T) {
	m := newMachine(t, "")
	push := m.videoPush(1, "one", nil)
	m.stop()

	root := executor.NewInProcess(m.home, m.options)
	call := executor.Call{Method: executor.MethodStage, Job: executor.Job{Request: m.request}, Offered: []int{0}}
	endless := io.MultiReader(bytes.NewReader(startOf(t, push.File)), strings.NewReader(video), rand.Reader)
	_, err := root.Do(t.Context(), call, endless)
	check(t, err)
	root.Close()

	m.reboot()
	m.applies(m.stages(push, 0))
}

func TestOnlyTrustedBundlesAreStaged(t *testing.T) {
	m := newMachine(t, socketPath(t))
	content := files{"apply": m.script("one"), "music": music}
	altered := m.key.Push(t, fleet, 1, nil, content)
	altered.File[bytes.Index(altered.File, []byte("\x1f\x8b"))+4] ^= 1 // gzip's date, which changes no file

	// The node notices that change by itself, so also ask the executor directly.
	m.stop()
	root := executor.NewInProcess(m.home, m.options)
	call := executor.Call{Method: executor.MethodStage, Job: executor.Job{Request: m.request}}
	if _, err := root.Do(t.Context(), call, bytes.NewReader(altered.File)); !errors.Is(err, signed.ErrDamaged) {
		t.Errorf("root has read an altered archive: %v", err)
	}
	root.Close()
	m.reboot()

	for want, push := range map[error]upload.Push{
		trust.ErrUntrusted: bundletest.NewKey(t).Push(t, fleet, 1, nil, content),
		trust.ErrFleet:     m.key.Push(t, "0ther000", 1, nil, content),
		signed.ErrDamaged:  altered,
	} {
		if err := m.stage(push, honest(push)); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	m.hasStaged(0)
	m.applies(m.stages(m.key.Push(t, fleet, 1, nil, content), len(music)))
}

func TestOnlyABundleThatMayRunHereIsStaged(t *testing.T) {
	withLimitedKey(t, func(t *testing.T, m labeled, ci key, _ signed.Chain) {
		content := files{"apply": m.script("large"), "music": music}
		staging := []string{"role=staging"}
		m.getsRole(20, "prod")
		m.applies(m.push(10, "", "small"))

		for _, attack := range []struct {
			name string
			push upload.Push
			want error
		}{
			{"a staging key", ci.Push(t, fleet, 11, nil, content), trust.ErrNotSelected},
			{"a push for staging", m.key.Push(t, fleet, 11, staging, content), trust.ErrNotSelected},
			{"an old push", m.key.Push(t, fleet, 9, nil, content), trust.ErrOlder},
		} {
			if err := m.stage(attack.push, honest(attack.push)); !errors.Is(err, attack.want) {
				t.Errorf("%s: got %v, want %v", attack.name, err, attack.want)
			}
		}
		m.hasStaged(0)

		// Control: a signed label lets the staging key in. But the machine keeps that label only once it starts.
		push := ci.Push(t, fleet, 11, nil, content)
		m.offersRole(21, "staging")
		m.stages(push, len(music))
		m.request.LabelChanges = nil
		m.refuses("a bundle without its label", push.File, trust.ErrNotSelected)
		m.offersRole(21, "staging")
		m.applies(push.File)
	})
}

// A signer need not use the packer, and so can sign any entries.
func TestOddLargeEntriesStartNothing(t *testing.T) {
	m := newMachine(t, "")
	type entry struct {
		kind          byte
		name, content string // A link's content is its target.
	}
	listOf := func(pieces ...signed.Piece) string { return string(signed.Pieces(pieces).Encode()) }
	large := func(name, list string) entry { return entry{signed.TypeLarge, name, list} }
	valid := listOf(signed.PieceOf([]byte("data")))
	read := func(context.Context, signed.Piece) ([]byte, error) { return []byte("data"), nil }

	start := func(entries ...entry) error {
		var archive bytes.Buffer
		zipped := gzip.NewWriter(&archive)
		writer := tar.NewWriter(zipped)
		for _, e := range append(entries, entry{tar.TypeReg, "apply", m.script("one")}) {
			header := &tar.Header{Typeflag: e.kind, Name: e.name, Mode: 0o755, Size: int64(len(e.content))}
			if e.kind == tar.TypeSymlink {
				header.Linkname, header.Size = e.content, 0
			}
			check(t, writer.WriteHeader(header))
			_, err := writer.Write([]byte(e.content[:header.Size]))
			check(t, err)
		}
		check(t, errors.Join(writer.Close(), zipped.Close()))

		file, err := signed.Sign(archive.Bytes(), signed.Header{Fleet: fleet, Serial: 1}, m.key.Signer)
		check(t, err)
		if err := m.stage(upload.Push{File: file}, read); err != nil {
			return err
		}
		return m.start(file)
	}

	fullPiece := listOf(signed.Piece{Size: signed.MaxPiece})
	for name, entries := range map[string][]entry{
		"outside the folder": {large("../a", valid)},
		"below a link":       {{tar.TypeSymlink, "a", "."}, large("a/b", valid)},
		"below a later link": {large("a/b", valid), {tar.TypeSymlink, "a", "."}},
		"after a small file": {{tar.TypeReg, "b", "other"}, large("a", valid)},
		"twice":              {large("a", valid), large("a", valid)},
		"also a small file":  {large("a", valid), {tar.TypeReg, "a", "other"}},
		"also a folder":      {large("a", valid), {tar.TypeDir, "a", ""}},
		"half a piece":       {large("a", valid[1:])},
		"an empty piece":     {large("a", listOf(signed.Piece{}))},
		"a huge piece":       {large("a", listOf(signed.Piece{Size: signed.MaxPiece + 1}))},
		"a huge file":        {large("a", strings.Repeat(fullPiece, signed.MaxLarge/signed.MaxPiece+1))},
	} {
		if err := start(entries...); err == nil {
			t.Fatalf("%s: it has started", name)
		}
	}

	check(t, start(large("a/b", valid))) // control
	m.ends(online, messages.Applied, 1)
	m.ran("one")
}

func TestATouchedStagedFileIsNotUsed(t *testing.T) {
	m := newMachine(t, "")
	push := m.videoPush(1, "one", nil)
	m.stages(push, len(video))
	check(t, os.Chmod(m.stagedFiles()[0], 0o666))
	m.refuses("a touched file", push.File, largefiles.ErrNotStaged)

	m.applies(m.stages(push, len(video)))
	m.ran("one")
}

func TestStagingContinuesAndKeepsOneBundle(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		push := m.videoPush(1, "one", files{"z-music": music})
		errCut := errors.New("the piece is gone")
		err := m.stage(push, func(_ context.Context, piece signed.Piece) ([]byte, error) {
			if piece == signed.PieceOf([]byte(music)) {
				return nil, errCut
			}
			return push.ReadPiece(piece)
		})
		if !errors.Is(err, errCut) {
			t.Fatalf("got %v", err)
		}
		m.reboot()
		m.stages(push, len(music))
		m.hasStaged(2)

		m.stages(m.videoPush(2, "two", nil), 0)
		m.hasStaged(1)
		m.applies(m.bundle(3, "three"))
		m.hasStaged(0)

		push = m.videoPush(4, "four", files{"z-music": music})
		m.stages(push, len(video)+len(music))
		longAgo := time.Now().AddDate(0, -1, 0)
		check(t, os.Chtimes(filepath.Join(m.home.Dir, "staged"), longAgo, longAgo))
		m.reboot()
		m.lacks(push, len(video)+len(music))
	})
}

func TestALackOfRoomLeavesNothingStaged(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		m.stages(m.videoPush(1, "one", nil), len(video))
		disk := durable.DiskSpace{Size: 10_000_000, Free: 1_000_000}
		m.options.SpaceOf = func(string) (durable.DiskSpace, error) { return disk, nil }
		m.reboot()

		push := m.videoPush(2, "two", files{"music": music})
		err := m.stage(push, honest(push))
		noRoom, _ := errors.AsType[*durable.NoRoomError](err)
		if noRoom == nil || noRoom.Needed != disk.Reserve()+int64(len(video)+len(music)) {
			t.Fatalf("got %#v", err)
		}
		m.hasStaged(0)
	})
}

func TestStalledStagingBlocksNoRevertAndNoCheck(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		m.applies(m.stages(m.videoPush(1, "one", files{"check": m.script("check")}), len(video)))
		failing := m.stages(m.videoPush(2, "two", nil, "chmod 600 "+videoPath, "false"), 0)

		stalled, release := make(chan struct{}), make(chan struct{})
		var staging sync.WaitGroup
		defer staging.Wait()
		defer close(release)
		slow := m.videoPush(3, "three", files{"music": music})
		// The executor may see the first offer only after the attempt below has begun. It then asks for a second offer.
		noteStall := sync.OnceFunc(func() { close(stalled) })
		staging.Go(func() {
			_ = m.stage(slow, func(context.Context, signed.Piece) ([]byte, error) {
				noteStall()
				<-release
				return nil, io.ErrClosedPipe
			})
		})
		<-stalled

		check(t, m.start(failing))
		m.ends(online, messages.Failed, 1)
		_, err := m.Check(t.Context())
		check(t, err)
		m.ran("one check two undo-two one check")
	})
}

// touches lists what a script may do to the video. keepsBytes says whether another link still has the signed bytes.
// $OUT is a folder outside the bundle.
var touches = []struct {
	name, line string
	keepsBytes bool
}{
	{"edit", "printf x | dd of=media/video conv=notrunc", false},
	{"append", "echo >>media/video", false},
	{"hidden edit", `touch -r media/video "$OUT/t"; printf x | dd of=media/video conv=notrunc; ` +
		`touch -r "$OUT/t" media/video`, false},
	{"chmod", "chmod 666 media/video", true},
	{"chmod and back", "chmod 666 media/video; chmod 644 media/video", true},
	{"link", `ln media/video "$OUT"`, true},
	{"move", `mv media/video "$OUT"`, true},
	{"move its folder", `mv media "$OUT"`, true},
}

func TestTheNextPushReusesNoTouchedFile(t *testing.T) {
	for _, touch := range touches {
		t.Run(touch.name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t, "")
			check(t, m.start(m.stages(m.videoPush(1, "one", nil, "OUT='"+t.TempDir()+"'", touch.line), len(video))))
			if touch.keepsBytes {
				m.ends(online, messages.Applied, 1)
			} else {
				m.ends(online, messages.Failed, 0)
			}
			m.applies(m.stages(m.videoPush(2, "two", nil), len(video)))
		})
	}
}

func TestARevertGetsTheSignedBytesOrSkipsApply(t *testing.T) {
	for _, touch := range touches {
		t.Run(touch.name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t, "")
			first := m.applies(m.stages(m.videoPush(1, "one", files{"facts": m.script("facts")}), len(video)))
			shared, err := os.Open(m.pathIn(first, videoPath)) // An open file keeps its inode's number in use.
			check(t, err)
			defer shared.Close()

			second := m.videoPush(2, "two", nil, "OUT='"+t.TempDir()+"'", touch.line, "false")
			check(t, m.start(m.stages(second, 0)))
			if !touch.keepsBytes {
				status := m.ends(online, messages.Failed, 0)
				facts, err := m.Facts(t.Context())
				check(t, err)
				if !strings.Contains(status.RevertError, videoPath) || !strings.Contains(facts.Error, videoPath) {
					t.Errorf("the errors do not name the file: %q, %q", status.RevertError, facts.Error)
				}
				m.ran("one two undo-two")
				m.applies(m.stages(m.videoPush(3, "three", nil), len(video)))
				return
			}

			m.ends(online, messages.Failed, 1)
			m.ran("one two undo-two one")
			before, err := shared.Stat()
			check(t, err)
			after, err := os.Stat(m.pathIn(first, videoPath))
			check(t, err)
			if os.SameFile(before, after) {
				t.Error("the revert has used the touched file")
			}
			m.applies(m.stages(m.videoPush(3, "three", nil), 0))
		})
	}
}

func TestARevertBringsBackAFileThatApplyHasMoved(t *testing.T) {
	m := newMachine(t, "")
	m.applies(m.stages(m.videoPush(1, "one", nil, "mv media/video '"+t.TempDir()+"'/$$"), len(video)))
	check(t, m.start(m.bundle(2, "two", "false")))
	m.ends(online, messages.Failed, 1)
	m.ran("one two undo-two one")
}

func TestScriptsSeeTheirOwnChangesButNotThoseOfAnotherPush(t *testing.T) {
	m := newMachine(t, "")
	const isPrivate, isPublic = `test -n "$(find media/video -perm 600)"`, `test -n "$(find media/video -perm 644)"`
	m.applies(m.stages(m.videoPush(1, "one", files{"check": m.script("check-one", isPublic)}), len(video)))

	// No revert follows a deferral, but the check of the first push runs again.
	deferring := files{"ready": m.script("ready", "chmod 600 media/video", "exit 75")}
	check(t, m.start(m.stages(m.videoPush(2, "two", deferring), 0)))
	m.ends(online, messages.Deferred, 1)
	if status, err := m.Check(t.Context()); err != nil || status.Unhealthy != "" {
		t.Fatalf("got %+v, %v", status, err)
	}

	own := files{"check": m.script("check-three", isPrivate)}
	m.applies(m.stages(m.videoPush(3, "three", own, "chmod 600 media/video"), 0))
	m.ran("one check-one ready check-one three check-three")
}

func TestCheckGetsItsFileOnceThereIsRoomAgain(t *testing.T) {
	m := newMachine(t, "")
	m.applies(m.stages(m.videoPush(1, "one", files{"check": m.script("check-one")}), len(video)))
	deferring := files{"ready": m.script("ready", "chmod 600 media/video", "exit 75")}
	check(t, m.start(m.stages(m.videoPush(2, "two", deferring), 0)))
	m.ends(online, messages.Deferred, 1)

	disk := durable.DiskSpace{Size: 1 << 30, Free: uint64(len(video)) - 1}
	m.options.SpaceOf = func(string) (durable.DiskSpace, error) { return disk, nil }
	m.reboot()
	if status := m.checks(); !strings.Contains(status.Unhealthy, videoPath) {
		t.Fatalf("without room, got %+v", status)
	}

	disk.Free++
	if status := m.checks(); status.Unhealthy != "" {
		t.Fatalf("with room, got %+v", status)
	}
	m.ran("one check-one ready check-one")
}

func TestAFileThatIsOpenForWritingIsNotReused(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("macOS cannot tell")
	}
	m := newMachine(t, "")
	first := m.applies(m.stages(m.videoPush(1, "one", nil), len(video)))
	second := m.videoPush(2, "two", nil)
	m.lacks(second, 0)

	held, err := os.OpenFile(m.pathIn(first, videoPath), os.O_WRONLY, 0)
	check(t, err)
	defer held.Close()
	m.applies(m.stages(second, len(video)))
}

func TestWithoutHardLinksEachAttemptGetsACopy(t *testing.T) {
	largefiles.HardLink = func(string, string) error { return syscall.EPERM }
	t.Cleanup(func() { largefiles.HardLink = os.Link })

	m := newMachine(t, "")
	m.applies(m.stages(m.videoPush(1, "one", nil), len(video)))
	check(t, m.start(m.stages(m.videoPush(2, "two", nil, "echo >>media/video", "false"), len(video))))
	m.ends(online, messages.Failed, 1)
	m.ran("one two undo-two one")
}

func TestAnAdoptionNeedsNoLargeFile(t *testing.T) {
	m := newMachine(t, "")
	content := files{"apply": m.script("one", "rm music"), "music": music}
	m.applies(m.stages(m.key.Push(t, fleet, 1, nil, content), len(music)))

	m.request.Adopt = true
	m.applies(m.key.Push(t, fleet, 2, nil, content).File)
	m.ran("one")
}

func TestACommandsFolderHasNoLargeFiles(t *testing.T) {
	m := newMachine(t, "")
	content := files{"apply": m.script("unused"), "music": music}
	runWith := func(archive []byte, want messages.RunState) {
		c := m.command("run", "test -s music")
		c.Folder = &signed.Folder{SHA256: fmt.Sprintf("%x", sha256.Sum256(archive)), Size: int64(len(archive))}
		m.archive = archive
		m.obeys(m.order(c), birch, want)
	}

	bundle := m.stages(m.key.Push(t, fleet, 1, nil, content), len(music))
	header, err := signed.ReadHeader(bytes.NewReader(bundle))
	check(t, err)
	runWith(bundle[len(header.Raw):], messages.RunRefused)
	m.ran("")

	runWith(bundletest.Archive(t, content), messages.RunSucceeded) // control
	m.ran("run")
}

func TestSparseFileStaysSparse(t *testing.T) {
	m := newMachine(t, "")
	image := string(make([]byte, 2<<20)) + "data" + string(make([]byte, 2<<20))
	push := m.key.Push(t, fleet, 1, nil, files{"apply": m.script("one"), "image": image})
	path := m.pathIn(m.applies(m.stages(push, len(image))), "image")

	content, err := os.ReadFile(path)
	check(t, err)
	var stat syscall.Stat_t
	check(t, syscall.Stat(path, &stat))
	if string(content) != image || (runtime.GOOS == "linux" && stat.Blocks*512 > 1<<20) {
		t.Errorf("%d bytes take %d blocks", len(content), stat.Blocks)
	}
}

// The first push's copy has lost its bytes, but the second push has brought a good one.
func TestARevertUsesTheGoodCopyOfAnotherPush(t *testing.T) {
	m := newMachine(t, "")
	first := m.applies(m.stages(m.videoPush(1, "one", nil), len(video)))
	check(t, os.Truncate(m.pathIn(first, videoPath), 1))
	check(t, os.Remove(filepath.Join(m.home.Dir, "work", "bundle", videoPath))) // It is the same file, and in the way.

	check(t, m.start(m.stages(m.videoPush(2, "two", nil, "false"), len(video))))
	m.ends(online, messages.Failed, 1)
	m.ran("one two undo-two one")
}
