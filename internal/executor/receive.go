package executor

// This file creates and deletes the folders of attempts.

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strconv"

	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// receive fills the folder of an attempt, and returns the bundle's large files.
// It copies the archive to a file, verifies it while copying, and only then unpacks that file.
// So it never parses bytes that the signature does not cover.
func (a *applier) receive(attempt int64, h signed.Header, file io.Reader, j Job) ([]largeFile, error) {
	if err := durable.MakeFolder(a.home.Dir); err != nil {
		return nil, err
	}
	if err := os.RemoveAll(a.path(attempt, "")); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(a.path(attempt, provisionedDir), 0o700); err != nil {
		return nil, err
	}

	archive, err := os.Create(a.path(attempt, archiveFile))
	if err != nil {
		return nil, err
	}
	defer os.Remove(archive.Name())
	defer archive.Close()
	if err := h.CopyArchive(archive, file); err != nil {
		return nil, err
	}

	listed, err := signed.LargeFiles(io.NewSectionReader(archive, 0, h.Size))
	if err != nil {
		return nil, err
	}
	large, err := describeLargeFiles(listed)
	if err != nil {
		return nil, err
	}
	if err := a.placeLargeFiles(attempt, large, j.maxHashAge()); err != nil {
		return nil, err
	}
	if err := unpack(io.NewSectionReader(archive, 0, h.Size), a.path(attempt, filesDir), skipLargeFiles); err != nil {
		return nil, err
	}

	hasList := firstFile(a.path(attempt, filesDir), signed.FileList) != ""
	if hasList != h.Files {
		return nil, fmt.Errorf("%w: its header and its archive disagree about the list of files", signed.ErrDamaged)
	}
	if !h.Files && findScript(a.path(attempt, filesDir), signed.ApplyScript, runtime.GOOS) == "" {
		return nil, fmt.Errorf("the bundle has no script for %s; add apply, or for Windows apply.ps1", runtime.GOOS)
	}

	return large, writeProvisioned(a.path(attempt, provisionedDir), j.Files)
}

// syncAttempt makes the folder of a new attempt survive a power cut. Its large files were synced when they were staged.
func (a *applier) syncAttempt(attempt int64, large []largeFile) error {
	alreadySynced := map[string]bool{}
	for _, file := range large {
		alreadySynced[filepath.Join(a.home.Dir, file.pathIn(attempt))] = true
	}
	return syncFolders(a.path(attempt, ""), alreadySynced)
}

// removeUnusedFolders deletes the folders of all attempts that s no longer needs.
// It ignores errors, because the next attempt calls it again.
func (a *applier) removeUnusedFolders(s state) {
	var unused []string
	entries, _ := os.ReadDir(a.home.Dir)
	for _, entry := range entries {
		attempt, err := strconv.ParseInt(entry.Name(), 10, 64)
		if err != nil {
			continue // It is not the folder of an attempt.
		}

		holds := func(b *unpacked) bool { return b != nil && b.Attempt == attempt }
		if !holds(s.LastGood) && !holds(s.Trying) {
			unused = append(unused, filepath.Join(a.home.Dir, entry.Name()))
		}
	}
	a.inventory.removeAll(unused...)
}
