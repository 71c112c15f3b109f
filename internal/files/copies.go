package files

// This file keeps the copies of foreign content: the originals that we have replaced, and edits that we have
// overwritten. They are named by their digests, and only root may read them.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/files/disk"
	"pace-node/internal/files/ledger"
	"pace-node/internal/system/durable"
)

const (
	copiesDir    = "saved"   // in Machine.Dir
	secretSuffix = ".secret" // ends the name of a copy that may hold a secret

	// These limit the copies that are not the original of a placed file. The oldest go first.
	maxCopies    = 1000
	maxCopyBytes = 64 << 20
)

func (m Machine) copyPath(saved ledger.Copy) string {
	name := fmt.Sprintf("%.16s", saved.SHA256)
	if saved.Secret {
		name += secretSuffix
	}
	return filepath.Join(m.Dir, copiesDir, name)
}

// hasCopy is always true for a link, because the ledger has its target.
func (m Machine) hasCopy(saved ledger.Copy) bool {
	_, err := os.Lstat(m.copyPath(saved))
	return saved.Kind != ledger.File || !errors.Is(err, fs.ErrNotExist)
}

// saveCopy copies the file at path, and waits for the disk. It fails with disk.ErrOtherContent if the file is no longer
// the one that saved describes. alice could otherwise swap her file for /etc/shadow, and later get that copy "back".
func (w *work) saveCopy(path string, saved ledger.Copy) error {
	if saved.Kind != ledger.File || saved.Lost {
		return nil
	}
	folder := filepath.Join(w.Dir, copiesDir)
	if err := durable.MakeFolder(folder); err != nil {
		return err
	}

	w.Tree.Failpoint("save copy")
	partial := filepath.Join(folder, "partial"+secretSuffix)
	file, err := os.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("cannot save a copy of it: %w", err)
	}
	err = w.Tree.Read(w.ctx, path, saved.Content, file)
	if err = errors.Join(err, file.Sync(), file.Close()); err == nil {
		err = durable.Rename(partial, w.copyPath(saved))
	}
	if err != nil {
		_ = os.Remove(partial)
		if errors.Is(err, disk.ErrOtherContent) {
			return disk.ErrOtherContent
		}
		return fmt.Errorf("cannot save a copy of it: %w", err)
	}
	return nil
}

func (m Machine) describeCopy(saved ledger.Copy) string {
	switch {
	case saved.Kind == ledger.Link:
		return fmt.Sprintf("it was a link to %q", saved.Target)
	case saved.Lost:
		return fmt.Sprintf("the old file was not saved, because it had more than %d MiB", ledger.MaxCopy>>20)
	}
	return "the old file is saved as " + m.copyPath(saved)
}

// pruneCopies ignores errors, because the next attempt calls it again.
func (p *Placer) pruneCopies() {
	originals := map[string]bool{}
	for _, record := range p.ledger.Records {
		if original := record.Original.Copy; original != nil {
			originals[filepath.Base(p.copyPath(*original))] = true
		}
	}

	var copies []fs.FileInfo
	entries, _ := os.ReadDir(filepath.Join(p.Dir, copiesDir))
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && !originals[entry.Name()] {
			copies = append(copies, info)
		}
	}
	slices.SortFunc(copies, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })

	var size int64
	for newer, info := range copies {
		if newer < maxCopies && size+info.Size() <= maxCopyBytes {
			size += info.Size()
		} else {
			_ = os.Remove(filepath.Join(p.Dir, copiesDir, info.Name()))
		}
	}
}

// DeleteSecretCopies deletes the saved copies that may hold a secret. dir is Machine.Dir.
func DeleteSecretCopies(dir string) (err error) {
	folder := filepath.Join(dir, copiesDir)
	entries, _ := os.ReadDir(folder)
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), secretSuffix) {
			err = errors.Join(err, durable.Remove(filepath.Join(folder, entry.Name())))
		}
	}
	return err
}
