// Package values keeps a copy of this machine's answer in a folder, for a service that cannot read the node's files.
//
// It promises four things:
//
//   - Each file is replaced in one step, and the command runs only while all files are from one answer.
//   - The command is repeated until it has succeeded for the files of the copy, also after a crash.
//   - It overwrites or deletes only the files that it wrote.
//   - It works only in a folder that no other account can change, and only one process does so at a time.
//
// It usually runs as root, and the node's account may be hacked. So it validates all that the node sends.
package values

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/cli/ui"
	"pace-node/internal/files/disk"
	"pace-node/internal/files/ledger"
	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/util/display"
)

// No file of an answer has one of these names.
const (
	recordFile = ".pace-values.json"
	lockFile   = ".pace-values.lock"
)

// Folder is the place of a copy.
type Folder struct {
	path   string // absolute
	group  string // as the user has named it, or ""
	access ledger.Access
	tree   disk.Tree
	lock   *os.File // nil until claim has succeeded
}

// Open checks that a folder is safe for a copy that group may read. It changes nothing.
// failpoint is called before each later change, and may be nil.
func Open(folder, group string, failpoint func(string)) (*Folder, error) {
	absolute, err := filepath.Abs(folder)
	if err != nil {
		return nil, err
	}
	access, exists := disk.ReadableBy(group)
	if !exists {
		return nil, ui.UsageError("Create the group, or correct --group.", "there is no group %q", group)
	}

	f := &Folder{path: absolute, group: group, access: access}
	f.tree.Allows = func(string) error { return nil }
	f.tree.Failpoint = func(name string) {
		if failpoint != nil {
			failpoint("values." + name)
		}
	}
	return f, f.explain(".", f.tree.CheckOwnFolder(f.path, false))
}

// Close lets another process use the folder.
func (f *Folder) Close() {
	if f.lock != nil {
		f.lock.Close()
		f.lock = nil
	}
}

// locate returns the absolute path for a name in the folder.
func (f *Folder) locate(name string) string { return filepath.Join(f.path, filepath.FromSlash(name)) }

// checkSubfolders refuses an unsafe folder on the way to one of the names. claim has checked the folder itself.
func (f *Folder) checkSubfolders(names []string) error {
	for _, folder := range foldersOf(names) {
		if folder == "." {
			continue
		}
		if err := f.tree.CheckOwnSubfolder(f.locate(folder)); err != nil {
			return f.explain(folder, err)
		}
	}
	return nil
}

// explain adds the path and advice to an error of the file system. It returns nil for nil.
func (f *Folder) explain(name string, err error) error {
	if err == nil {
		return nil
	}
	if _, isUnsafe := errors.AsType[disk.BlockedError](err); isUnsafe {
		return ui.Refusal(api.CodeRefusedByRule,
			"Name a new folder with --to. No other account may be able to change the folders above it.",
			"cannot copy the values to %s: %v", f.locate(name), err)
	}
	return host.WithFix(err, fmt.Sprintf("cannot update %s: %v", f.locate(name), disk.Plain(err)),
		"Check the disk. Unless you are an administrator, name a folder and a group of your own.")
}

// claim creates the folder if it is missing, and locks it until Close.
// The lock outlasts a pass, because two watchers with different flags would undo each other's work for ever.
func (f *Folder) claim(ctx context.Context) error {
	if err := f.tree.CheckOwnFolder(f.path, true); err != nil {
		return f.explain(".", err)
	}
	if f.holdsLock() {
		return nil
	}

	f.Close()
	if err := f.tree.CreatePrivate(f.locate(lockFile)); err != nil {
		return f.explain(lockFile, err)
	}
	lock, err := statedir.OpenLock(f.locate(lockFile))
	if errors.Is(err, statedir.ErrInUse) {
		return ui.Refusal(api.CodeRefusedByRule, "Stop that process, or name another folder with --to.",
			"another process already copies the values to %s", f.path)
	} else if err != nil {
		return f.explain(lockFile, err)
	}
	f.lock = lock

	// A crash may have left a temporary file, with a key in it.
	kept, err := f.readRecord(ctx)
	for _, folder := range foldersOf(kept.names()) {
		f.tree.RemoveTemporaries(ctx, filepath.Join(f.locate(folder), "any"))
	}
	return err
}

// holdsLock is false again if somebody has deleted the lock's file, or the whole folder.
func (f *Folder) holdsLock() bool {
	if f.lock == nil {
		return false
	}
	held, _ := f.lock.Stat()
	named, err := os.Lstat(f.locate(lockFile))
	return err == nil && os.SameFile(held, named)
}

// admitGroup lets the group enter the folders of the copy, such as one that was made with umask 077.
// It opens no folder that has other files, because they may rely on its mode.
func (f *Folder) admitGroup(kept record) error {
	for _, folder := range foldersOf(kept.names()) {
		if f.group == "" || !f.tree.LocksOut(f.locate(folder), f.access) {
			continue
		}
		err := fs.WalkDir(os.DirFS(f.path), folder, func(name string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() || name == recordFile || name == lockFile || kept.Files[name] != nil {
				return f.explain(name, err)
			}
			return ui.Refusal(api.CodeRefusedByRule,
				"Name a new folder with --to. Or, to let all accounts enter it, run: sudo chmod 755 "+
					display.Argument(f.locate(folder)),
				"the group %s cannot enter %s, which also has other files", f.group, f.locate(folder))
		})
		if err != nil {
			return err
		}
		if err := os.Chmod(f.locate(folder), 0o755); err != nil {
			return f.explain(folder, err)
		}
	}
	return nil
}

// ClosedParent returns a folder above the copy that the group cannot enter, or "".
// That is no error, because a service may get the copy through a mount.
func (f *Folder) ClosedParent() string {
	for folder := f.path; f.group != "" && folder != filepath.Dir(folder); {
		if folder = filepath.Dir(folder); f.tree.LocksOut(folder, f.access) {
			return folder
		}
	}
	return ""
}

// foldersOf returns "." and all folders on the way to the names, each once.
func foldersOf(names []string) []string {
	folders := []string{"."}
	for _, name := range names {
		for folder := path.Dir(name); folder != "."; folder = path.Dir(folder) {
			folders = append(folders, folder)
		}
	}
	slices.Sort(folders)
	return slices.Compact(folders)
}
