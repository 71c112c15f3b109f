package checkout

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func (s *site) stat(name string) os.FileInfo {
	s.t.Helper()
	info, err := os.Lstat(s.path(name))
	s.must(err)
	return info
}

func TestLinksAndOddNamesArePushed(t *testing.T) {
	s := newSite(t)
	for _, files := range []tree{
		{"link": linkTo + "one", "M\xfcller/" + strings.Repeat("n", 255): "1"},
		{"link": linkTo + "two"},
		{"link/file": "3"},
	} {
		s.swap(files)
		s.holds(files)
	}
}

func TestNothingIsChangedThroughAPlantedLink(t *testing.T) {
	s := newSite(t)
	first := s.swap(tree{"conf/a": "1"})
	s.must(os.Rename(s.path("conf"), s.path("elsewhere")))
	s.put(s.Path(), tree{"conf": linkTo + "elsewhere"})

	second := s.unpack(tree{"conf/a": "2"})
	if _, ok := errors.AsType[*InTheWayError](s.Swap(t.Context(), second)); !ok {
		t.Error("the link is not in the way")
	}
	s.must(s.SwapInRevert(t.Context(), second))
	s.must(s.SwapInRevert(t.Context(), first))
	s.swap(tree{"other": "3"})
	s.holds(tree{"conf": linkTo + "elsewhere", "elsewhere/a": "1", "other": "3"})
}

func TestFilesGetTheirPushedModesButFoldersKeepThoseOfScripts(t *testing.T) {
	s := newSite(t)
	files := tree{"tool": "1", "db": "1", "data/keep": "", "private/key": ""}
	s.swap(files)
	s.must(errors.Join(os.Chmod(s.path("tool"), 0o666), os.Chmod(s.path("db"), 0o600), os.Chmod(s.path("data"), 0o710)))
	service, err := os.OpenFile(s.path("db"), os.O_WRONLY|os.O_APPEND, 0)
	s.must(err)
	defer service.Close()

	next := s.unpackOld(files)
	own := s.ownCopy(next.Attempt)
	s.must(errors.Join(os.Chmod(own+"/private", 0o711), os.Chmod(own+"/tool", 0o755), os.Chmod(own+"/db", 0o640)))
	s.must(s.WriteList(next.Attempt, nil))
	s.must(s.Swap(t.Context(), next))
	for name, want := range map[string]os.FileMode{"tool": 0o755, "db": 0o640, "data": 0o710, "private": 0o711} {
		if got := s.stat(name).Mode().Perm(); got != want {
			t.Errorf("%s has the mode %o, want %o", name, got, want)
		}
	}

	_, err = service.WriteString(" order")
	s.must(err)
	files["db"] = "1 order"
	s.holds(files)
}

// unpackRecorded returns a folder of commit 1a19f71e9, with the marks that it has written.
// The push has brought conf.d/a and conf.d/old, but not conf.d/mine.
func (s *site) unpackRecorded() Bundle {
	good := s.unpackOld(tree{"conf.d/a": "a\n", "conf.d/old": "old\n", "conf.d/mine": "old\n"})
	s.put(s.attemptDir(good.Attempt), tree{builtFile: `{"pushed": [1119312383480255165, 2235978949807462815,
		2832136515412083285, 6242088273510696828, 8318560164778618578, 10006904495186605925, 10346321832883622321,
		15293993796035064896, 16371045133889298894, 17158159194664390310]}`})
	for name, nanoseconds := range map[string]int64{"a": 592591303, "old": 592921952, "mine": 592921952} {
		unpacked := time.Unix(1799457597, nanoseconds)
		s.must(os.Chtimes(filepath.Join(s.ownCopy(good.Attempt), "conf.d", name), unpacked, unpacked))
	}
	return good
}

// A push that upgrades pace-node leaves the new version such a folder.
func TestAnOldFolderWithoutDataIsDeleted(t *testing.T) {
	s := newSite(t)
	s.unpackRecorded()
	s.must(os.Remove(filepath.Join(s.ownCopy(s.unpackRecorded().Attempt), "conf.d", "mine")))
	places := s.RemoveExcept(t.Context(), nil)
	if len(places) != 1 || len(s.Attempts()) > 0 {
		t.Fatalf("set aside %q, and left %v", places, s.Attempts())
	}
	s.holdsIn(places[0], tree{"conf.d/a": "a\n", "conf.d/old": "old\n", "conf.d/mine": "old\n"})
}

func TestAnOldFolderLosesWhatItsPushHasBrought(t *testing.T) {
	s := newSite(t)
	good := s.unpackRecorded()
	next := s.unpack(tree{"conf.d/a": "new"})
	s.must(s.Adopt(good, next))
	s.must(s.Swap(t.Context(), next))
	s.holds(tree{"conf.d/a": "new", "conf.d/mine": "old\n"})
	if places := s.RemoveExcept(t.Context(), []int64{next.Attempt}); len(places) > 0 {
		t.Errorf("set aside %q", places)
	}
}

// mountDisk skips the test if this account cannot mount.
func mountDisk(t *testing.T, folder string) {
	if err := unix.Mount("tmpfs", folder, "tmpfs", 0, "size=256k"); err != nil {
		t.Skip("needs root:", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(folder, unix.MNT_DETACH) })
}

func TestAMountGetsPushedFilesAndKeepsItsOwn(t *testing.T) {
	s := newSite(t)
	s.swap(tree{"data/readme": "1"})
	mountDisk(t, s.path("data"))
	s.put(s.Path(), tree{"data/db": "mine"})

	s.swap(tree{"data/readme": "2"})
	s.holds(tree{"data/readme": "2", "data/db": "mine"})
	s.swap(tree{"apply": "3"})
	s.holds(tree{"apply": "3", "data/db": "mine"})
}

func TestRevertNeedsNoFreeSpace(t *testing.T) {
	s := newSite(t)
	mountDisk(t, s.Dir)
	files := tree{"apply": "1", "dropped": strings.Repeat("1", 20_000)}
	good := s.swap(files)
	s.swap(tree{"apply": "2"})
	if os.WriteFile(filepath.Join(s.Dir, "log"), make([]byte, 1<<20), 0o600) == nil {
		t.Fatal("the disk is not full")
	}

	s.must(s.SwapInRevert(t.Context(), good))
	s.holds(files)
}
