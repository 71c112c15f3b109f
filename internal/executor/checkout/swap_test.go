package checkout

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"pace-node/internal/executor/workdir"
)

func TestSwapChangesOnlyWhatAPushHasBrought(t *testing.T) {
	s := newSite(t)
	s.swap(tree{
		"same": "1", "new": "1", "gone/a": "1", "used/a": "1", "db": "1", "file": "1", "dir/a": "1", "case": "1",
	})
	s.put(s.Path(), tree{"used/data": "mine", "db": "mine", "built": "mine"})

	s.swap(tree{"same": "1", "new": "2", "file/a": "2", "dir": "2", "CASE": "1"})
	s.holds(tree{
		"same": "1", "new": "2", "file/a": "2", "dir": "2", "CASE": "1",
		"used/data": "mine", "db": "mine", "built": "mine",
	})
	if exists(s.path("gone")) {
		t.Error("an empty folder has stayed")
	}
}

func TestAnythingElseAtAPushedPathStopsTheSwap(t *testing.T) {
	for name, c := range map[string]struct{ mine, next tree }{
		"a changed file":        {tree{"db": "2"}, tree{"db": "1"}},
		"a file of a script":    {tree{"built": "x"}, tree{"built": "y"}},
		"a file for a folder":   {tree{"built": "x"}, tree{"built/a": "y"}},
		"data for a new file":   {tree{"dir/data": "x"}, tree{"dir": "y"}},
		"a folder of a script":  {tree{"cache/a": "x"}, tree{"cache": "y"}},
		"another file's bytes":  {tree{"db": "old"}, tree{"db": "1"}},
		"a file that has grown": {tree{"db": "1 and more"}, tree{"db": "1"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			want := tree{"apply": "old", "db": "1", "dir/a": "1"}
			first := s.swap(want)
			s.put(s.Path(), c.mine)
			for name, content := range c.mine {
				want[name] = content
			}

			c.next["apply"] = "new"
			next := s.unpack(c.next)
			for _, err := range []error{s.Test(t.Context(), next), s.Swap(t.Context(), next)} {
				if _, ok := errors.AsType[*InTheWayError](err); !ok {
					t.Errorf("got %v", err)
				}
			}
			s.holds(want)
			if !s.Has(first) {
				t.Error("the running bundle has lost its turn")
			}
		})
	}
}

func TestAnySwapFinishesOneThatWasCutShort(t *testing.T) {
	s := newSite(t)
	first := s.swap(tree{"a": "1", "b": "1", "c": "1"})
	second := s.unpack(tree{"a": "2", "b": "2", "d": "2"})
	s.put(s.ownCopy(second.Attempt), tree{"b": "damaged"})
	if s.Swap(t.Context(), second) == nil || s.Has(first) || s.Has(second) {
		t.Fatal("half a swap counts as complete")
	}
	s.holds(tree{"a": "1", "b": "1"})
	s.put(s.Path(), tree{"a": "2", "d": "2", temporaryOf("b"): "half"}) // what a power cut may leave
	s.RemoveExcept(t.Context(), nil)

	s.swap(tree{"a": "3", "b": "3"})
	s.holds(tree{"a": "3", "b": "3"})
}

func TestManyFilesAreFlushedBeforeAnyGetsItsName(t *testing.T) {
	s := newSite(t)
	files := tree{}
	for i := range workdir.ManyFiles + 1 {
		files[strconv.Itoa(i)] = "1"
	}
	b, errDisk := s.unpack(files), errors.New("the disk has failed")
	s.Flush = func() error { return errDisk }
	if err := s.Swap(t.Context(), b); !errors.Is(err, errDisk) {
		t.Errorf("got %v", err)
	}
	s.holds(tree{})

	s.Flush = func() error { return nil }
	s.must(s.Swap(t.Context(), b))
	s.holds(files)
}

func TestRevertMovesOnlyWhatHasChangedDuringItsAttempt(t *testing.T) {
	s := newSite(t)
	good := s.swap(tree{"shop.db": "empty", "app.ini": "1", "motd": "1"})
	s.put(s.Path(), tree{"shop.db": "orders"})

	failed := s.unpack(tree{"empty.db": "empty", "app.ini.in": "2", "motd": "2"})
	s.must(s.NoteChanged(t.Context(), good, failed))
	s.must(s.Swap(t.Context(), failed))
	s.put(s.Path(), tree{"app.ini": "built", "motd": "edited", "shop.db": "more orders"})

	s.SetAsideChanged(t.Context(), good, failed, noSecrets)
	s.must(s.SwapInRevert(t.Context(), good))
	s.holds(tree{"shop.db": "more orders", "app.ini": "1", "motd": "1"})
	s.holdsIn(s.failurePath(1), tree{"app.ini": "built", "motd": "edited"})
}

func TestRevertBringsBackAFileWhereTheFailedPushHasUsedAFolder(t *testing.T) {
	s := newSite(t)
	good := s.swap(tree{"app": "1", "state": "1"})
	s.must(os.Remove(s.path("state")))
	s.put(s.Path(), tree{"state/db": "mine"})

	failed := s.unpack(tree{"app/main.py": "2", "state/README": "2"})
	s.must(s.NoteChanged(t.Context(), good, failed))
	s.must(s.Swap(t.Context(), failed))
	s.put(s.Path(), tree{"app/main.pyc": "built"})

	s.SetAsideChanged(t.Context(), good, failed, noSecrets)
	s.must(s.SwapInRevert(t.Context(), good))
	s.holds(tree{"app": "1", "state/db": "mine", "state/README": "2"})
	s.holdsIn(s.failurePath(1), tree{"app/main.py": "2", "app/main.pyc": "built"})
}

func TestAPushThatFailsEveryDayFillsNoDisk(t *testing.T) {
	s := newSite(t)
	s.put(filepath.Join(s.Dir, setAsideDir), tree{"20270104-093000-K3TQ7WZA/data": "mine"})
	want := tree{"20270104-093000-K3TQ7WZA/data": "mine"}
	const days = KeptFailures + 6
	for day := 1; day <= days; day++ {
		failed := s.swap(tree{"app.ini": "pushed"})
		s.put(s.Path(), tree{"app.ini": strconv.Itoa(day)})
		s.SetAsideChanged(t.Context(), Bundle{}, failed, noSecrets)
		if day > days-KeptFailures {
			want["failed/"+strconv.Itoa(day)+"/app.ini"] = strconv.Itoa(day)
		}
	}
	s.holdsIn(filepath.Join(s.Dir, setAsideDir), want)
}

func TestACopyWithManyFilesIsDeletedAfterItsAttempt(t *testing.T) {
	version := func(content string) tree {
		files := tree{}
		for i := range workdir.ManyFiles + 1 {
			files[fmt.Sprint(i%7, "/", i)] = content
		}
		return files
	}
	s := newSite(t)
	first, second := s.swap(version("1")), s.swap(version("2"))

	places := s.RemoveExcept(t.Context(), []int64{second.Attempt})
	if len(places) > 0 || exists(s.attemptDir(first.Attempt)) {
		t.Fatalf("set aside %q, and left %v", places, s.Attempts())
	}
	if kept := UsersFolders(s.Dir); len(kept) > 0 {
		t.Errorf("a purge would keep %q", kept)
	}
	s.RemoveBusy()
	if exists(s.inWork(busyDir)) {
		t.Error("the first copy is still on the disk")
	}
	s.holds(version("2"))
	s.holdsIn(s.ownCopy(second.Attempt), version("2"))
}

func TestAnOldFolderLastsWhereItIs(t *testing.T) {
	s := newSite(t)
	old := tree{"apply": "1", "same": "1", "data/db": "mine"}
	good, deferred := s.unpackOld(old), s.unpackOld(tree{"data/db": "other"})

	failed := s.unpack(tree{"apply": "2", "same": "1", "added": "2"})
	s.must(s.Adopt(good, failed))
	s.must(s.Swap(t.Context(), failed))
	s.must(s.SwapInRevert(t.Context(), good))
	s.holdsIn(s.ownCopy(good.Attempt), old)
	places := s.RemoveExcept(t.Context(), []int64{good.Attempt})
	if len(places) != 1 || exists(s.attemptDir(deferred.Attempt)) || exists(s.attemptDir(failed.Attempt)) {
		t.Fatalf("set aside %q, and left %v", places, s.Attempts())
	}
	s.holdsIn(places[0], tree{"data/db": "other"})

	// Nothing says whether the old apply is as it was pushed. So it is set aside, once.
	next := s.unpack(tree{"apply": "3", "same": "1"})
	s.must(s.Adopt(good, next))
	s.must(s.Swap(t.Context(), next))
	places = s.RemoveExcept(t.Context(), []int64{next.Attempt})
	s.holdsIn(s.ownCopy(good.Attempt), tree{"apply": "3", "same": "1", "data/db": "mine"})
	if len(places) != 1 || len(s.RemoveExcept(t.Context(), nil)) != 0 {
		t.Fatalf("set aside %q", places)
	}
	s.holdsIn(places[0], tree{"apply": "1"})
}

func TestTheFirstRevertInAnOldFolderUndoesAnEditInPlace(t *testing.T) {
	s := newSite(t)
	old := tree{"apply": "1", "app.ini": "1"}
	good, failed := s.unpackOld(old), s.unpack(tree{"apply": "2", "app.ini": "1"})
	s.must(s.Adopt(good, failed))
	s.must(s.Swap(t.Context(), failed))
	s.put(s.Path(), tree{"app.ini": "edited"})

	s.SetAsideChanged(t.Context(), good, failed, noSecrets)
	s.must(s.SwapInRevert(t.Context(), good))
	s.holds(old)
}

func TestTheSamePushReplacesNoChangedFileInAnOldFolder(t *testing.T) {
	s := newSite(t)
	good, again := s.unpackOld(tree{"shop.db": "orders"}), s.unpack(tree{"shop.db": "empty"})
	again.Content = good.Content
	s.must(s.Adopt(good, again))
	if _, ok := errors.AsType[*InTheWayError](s.Swap(t.Context(), again)); !ok {
		t.Error("the database is not in the way")
	}
	s.holds(tree{"shop.db": "orders"})
}

func TestAFileKeepsItsInodeUntilAPushChangesIt(t *testing.T) {
	s := newSite(t)
	s.swap(tree{"same": "1", "other": "1"})
	mounted := t.TempDir()
	s.must(os.Link(s.path("same"), filepath.Join(mounted, "same")))
	s.must(os.Link(s.path("other"), filepath.Join(mounted, "other")))

	s.swap(tree{"same": "1", "other": "2"})
	s.put(s.Path(), tree{"same": "written"})
	s.holdsIn(mounted, tree{"same": "written", "other": "1"})
}
