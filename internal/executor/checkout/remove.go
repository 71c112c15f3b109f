package checkout

// This file deletes what is no longer needed. A folder that may hold data is kept whole.

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"time"

	"pace-node/internal/executor/largefiles"
	"pace-node/internal/executor/workdir"
)

// setAsideDir, in Folder.Dir, has what may be data, and is no longer in use.
const setAsideDir = "set-aside"

// busyDir, in workDir, has what is not deleted yet: replaced files that are in use, and copies with many files.
const busyDir = "busy"

// RemoveExcept deletes the folders of all attempts but those in use. What stays is deleted by a later call.
// It returns the places of what it has set aside instead, because scripts have run there.
// It leaves the slow part to RemoveBusy.
func (f Folder) RemoveExcept(ctx context.Context, inUse []int64) (setAside []string) {
	f.RemoveBusy()
	for _, attempt := range f.Attempts() {
		if !slices.Contains(inUse, attempt) {
			setAside = append(setAside, f.remove(ctx, attempt)...)
		}
	}
	return setAside
}

// RemoveBusy deletes busyDir. It may run beside the next attempt, because a swap holds the same lock of LargeFiles.
func (f Folder) RemoveBusy() {
	if exists(f.inWork(busyDir)) {
		f.LargeFiles.RemoveAll(f.inWork(busyDir))
	}
}

// hasManySmallFiles is false if any file is large, because a large file with a link in busyDir would count as touched.
func (f Folder) hasManySmallFiles(attempt int64) bool {
	own, _ := f.Lists.read(filepath.Join(f.attemptDir(attempt), listFile))
	for _, e := range own {
		if e.Large != nil {
			return false
		}
	}
	return len(own) > workdir.ManyFiles
}

func (f Folder) remove(ctx context.Context, attempt int64) (setAside []string) {
	dir, files := f.attemptDir(attempt), f.ownCopy(attempt)
	if files == f.Path() {
		files = filepath.Join(dir, beforeDir, workdir.FilesDir)
		f.removeKnown(ctx, attempt)
	}
	if files == f.ownCopy(attempt) && f.hasManySmallFiles(attempt) {
		_ = f.move(files, filepath.Join(f.inWork(busyDir), rand.Text())) // Otherwise it is deleted in its place.
	}
	if f.HasList(attempt) || (files == f.ownCopy(attempt) && f.hasOnlyKnown(attempt)) {
		f.LargeFiles.RemoveAll(files)
	} else if exists(files) {
		setAside = f.setAside(files)
	}

	var unneeded []string
	filesStay := exists(files)
	entries, _ := os.ReadDir(dir) // A later call tries again.
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		isNeeded := filesStay && (entry.Name() == listFile || entry.Name() == beforeDir)
		if path != f.ownCopy(attempt) && !isNeeded {
			unneeded = append(unneeded, path)
		}
	}
	f.LargeFiles.RemoveAll(unneeded...)
	_ = os.Remove(dir) // This fails unless it is empty.
	return setAside
}

// removeKnown deletes each file in the beforeDir of an attempt that is no data, or that the lasting folder has too.
func (f Folder) removeKnown(ctx context.Context, attempt int64) {
	before, err := f.sourceOf(Bundle{Attempt: attempt})
	if err != nil {
		return
	}
	v, err := f.openFor(ctx, before)
	if err != nil {
		return
	}
	defer v.root.Close()

	isFolder := map[string]bool{}
	f.LargeFiles.Relink(func() {
		for _, name := range slices.Backward(before.list.names()) {
			e, info := before.list[name], v.lstat(name, isFolder)
			if !e.MayBeData || (info != nil && v.matcher(name, info)(e)) {
				_ = os.Remove(filepath.Join(before.folder, name)) // What stays is set aside.
			}
		}
	})
	_ = os.Remove(before.folder)
}

// setAside moves a folder to where only a person deletes it. It returns that place, or nil.
func (f Folder) setAside(folder string) (places []string) {
	parent := f.newSetAside()
	place := filepath.Join(parent, filepath.Base(folder))
	if f.move(folder, place) != nil {
		_ = os.Remove(parent)
		return nil
	}
	return []string{place}
}

// newSetAside returns the path for a new folder that only a person deletes.
func (f Folder) newSetAside() string {
	return filepath.Join(f.Dir, setAsideDir, time.Now().UTC().Format("20060102-150405-")+rand.Text()[:8])
}

// SetAside returns the places of all that was set aside in dir, which is Folder.Dir.
func SetAside(dir string) (places []string) {
	parents, _ := os.ReadDir(filepath.Join(dir, setAsideDir)) // It is missing on most machines.
	for _, parent := range parents {
		entries, _ := os.ReadDir(filepath.Join(dir, setAsideDir, parent.Name()))
		for _, entry := range entries {
			places = append(places, filepath.Join(dir, setAsideDir, parent.Name(), entry.Name()))
		}
	}
	return places
}

// UsersFolders returns what a purge must keep in dir, which is the Folder.Dir of an executor that has stopped.
// The lasting folder stays whole, unless it has only what a push has brought.
func UsersFolders(dir string) (folders []string) {
	f := Folder{Dir: dir, LargeFiles: largefiles.Open(largefiles.Config{Dir: dir})}
	for _, attempt := range f.Attempts() {
		if folder := f.ownCopy(attempt); !f.HasList(attempt) && exists(folder) {
			folders = append(folders, folder)
		}
		if before := filepath.Join(f.attemptDir(attempt), beforeDir); exists(before) {
			folders = append(folders, before)
		}
	}
	if exists(f.Path()) && (len(folders) > 0 || !f.hasOnlyPushed()) {
		folders = append(folders, f.inWork(""))
	}
	return folders
}

func (f Folder) hasOnlyPushed() bool {
	v, err := f.openFor(context.Background(), source{})
	if err != nil {
		return false
	}
	defer v.root.Close()
	info, err := v.root.Lstat(".")
	return err == nil && v.isPushed(".", info)
}
