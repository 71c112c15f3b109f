package disk

// This file is for a folder that only root may change. For an ordinary user's process, that user counts as root too.

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"pace-node/internal/files/ledger"
)

// CheckOwnFolder fails if path is a link, or if another account could change that folder or one above it.
// With create, it makes the missing folders. Otherwise it checks only that it could make them safely.
func (t Tree) CheckOwnFolder(path string, create bool) error {
	route := []string{path}
	for route[0] != filepath.Dir(route[0]) {
		route = slices.Insert(route, 0, filepath.Dir(route[0]))
	}
	for _, folder := range route { // From the top down, so that nothing is made below an unsafe folder.
		if err := t.checkOwn(folder, create, folder == path); err != nil {
			return Plain(err)
		}
	}
	return nil
}

// CheckOwnSubfolder is CheckOwnFolder for a folder whose parent has passed that check. It may be missing.
func (t Tree) CheckOwnSubfolder(path string) error { return Plain(t.checkOwn(path, false, true)) }

// checkOwn checks one folder. Unless it is the last, others may add entries to it, as to /tmp.
func (t Tree) checkOwn(path string, create, isLast bool) error {
	own, err := t.parentOf(filepath.Join(path, "any"), create)
	if _, isMissing := errors.AsType[missingError](err); isMissing {
		return nil
	} else if err != nil {
		return err
	}
	defer own.Close()

	if isLast && t.isLink(path) {
		return blocked("%s is a link to %s", path, own.path)
	}
	if shared, err := own.othersMayChange(isLast); err != nil || !shared {
		return err
	}
	return blocked("another account can change %s", own.path)
}

func (t Tree) isLink(path string) bool {
	parent, err := t.parentOf(path, false)
	if err != nil {
		return false
	}
	defer parent.Close()
	info, err := parent.Lstat(filepath.Base(path))
	return err == nil && !info.IsDir()
}

// CreatePrivate creates an empty file that no other account can open, unless the name exists.
// Unlike WriteFile, it never replaces a file, so it suits a file that processes lock.
func (t Tree) CreatePrivate(path string) error {
	parent, err := t.parentOf(path, false)
	if err != nil {
		return Plain(err)
	}
	defer parent.Close()

	file, err := createTemporary(parent, filepath.Base(path), Private())
	if errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return Plain(err)
	}
	return file.Close()
}

// SameReaders reports whether a file that Look has found with the access got needs no change to have the access want.
// want is from Private or ReadableBy.
func SameReaders(got, want ledger.Access) bool {
	return got.UID == want.UID && got.GID == want.GID && got.Mode == want.Mode && sameACL(got.ACL, want.ACL)
}
