package pack

import (
	"archive/tar"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"pace-node/internal/format/signed"
)

// walkedFolder is a folder whose entries are known, but not their content.
type walkedFolder struct {
	*openedFolder
	entries []*tar.Header
	scripts signed.Scripts // the systems for which the folder has an apply script
	ignored []string       // see Packed.Ignored
	forced  []string       // see Packed.Forced
}

// walk finds the entries to pack. On its way, it asks git about the repositories inside the folder.
func walk(opened *openedFolder) (*walkedFolder, error) {
	f := &walkedFolder{openedFolder: opened}
	if err := fs.WalkDir(os.DirFS(f.folder), ".", f.visit); err != nil {
		return nil, cannotPack(f.folder, err)
	}
	return f, nil
}

// visit is a fs.WalkDirFunc that collects the entries.
func (f *walkedFolder) visit(name string, found fs.DirEntry, err error) error {
	switch {
	case err != nil:
		f.refuse(name, err)
		return nil
	case name == ".":
		return nil
	case found.Name() == ".git": // In a submodule or a worktree, it is a file.
		return skip(found)
	case strings.HasPrefix(found.Name(), noteName): // That includes its temporary file.
		return skip(found)
	}

	leaveOut := f.applyFilter(name, found.IsDir())
	if leaveOut {
		if found.IsDir() {
			name += "/"
		}
		f.ignored = append(f.ignored, name)
		return skip(found)
	}

	if len(f.entries) > signed.MaxEntries {
		return f.onlyCount(name)
	}
	entry, err := f.validEntry(name, found)
	if err == nil && found.IsDir() {
		err = f.enter(name)
	}
	if err != nil {
		f.refuse(name, err)
		return skip(found)
	}
	f.entries = append(f.entries, entry)
	f.scripts.Add(entry)
	return nil
}

// onlyCount notes a name in a folder that has too many entries, so that checkSize can name the part with the most.
// It ends the walk of a huge folder.
func (f *walkedFolder) onlyCount(name string) error {
	f.entries = append(f.entries, &tar.Header{Name: name})
	if len(f.entries) > 2*signed.MaxEntries {
		return fs.SkipAll
	}
	return nil
}

// validEntry returns the archive's entry for a file, or why the archive may not hold that file.
func (f *openedFolder) validEntry(name string, found fs.DirEntry) (*tar.Header, error) {
	entry, err := f.describe(name, found)
	if err != nil {
		return nil, err
	}
	if err := signed.CheckEntry(entry); err != nil {
		return nil, err
	}
	if strings.EqualFold(name, signed.FileList) {
		return nil, errors.New("this name is reserved for the signed list; delete the file")
	}
	if hasLargeRules(name, entry.Size) {
		return nil, errLargeRules
	}
	if f.git.file(name).unmerged {
		return nil, errors.New("it has a merge conflict; resolve that, and add the file to git")
	}
	return entry, nil
}

// skip returns what makes fs.WalkDir leave out a file, or a folder with all that it contains.
func skip(found fs.DirEntry) error {
	if found.IsDir() {
		return fs.SkipDir
	}
	return nil
}

// enter asks git about a subfolder that git's earlier answers do not cover. There are two such cases: the subfolder is
// a repository of its own, or it has rules for git but belongs to no repository. An empty submodule is an error.
func (f *openedFolder) enter(name string) error {
	folder := filepath.Join(f.folder, name)
	if exists(filepath.Join(folder, ".git")) {
		return f.enterRepository(folder, name)
	}
	coveredByGit := f.git.within(f.git.asked, name)
	if !coveredByGit && hasOwnRules(folder) {
		return f.git.addWithoutRepository(folder, name+"/")
	}

	if f.git.file(name).mode != gitSubmodule {
		return nil
	}
	files, err := os.ReadDir(folder)
	if err == nil && len(files) == 0 {
		return errors.New("this submodule is empty; to fill it, run: git submodule update --init")
	}
	return err
}

// enterRepository records what git says about a submodule, or about another checkout inside the packed folder.
func (f *openedFolder) enterRepository(folder, name string) error {
	r, err := openCheckout(folder, folder)
	if err != nil {
		return err
	}

	// The outer repository does not report changed files in a submodule, so ask the submodule. See hasChanges.
	if f.git.file(name).mode == gitSubmodule {
		f.git.askLater(name+"/", func() (err error) {
			if !f.git.origin.Uncommitted {
				f.git.origin.Uncommitted, err = r.hasChanges()
			}
			return err
		})
	}
	return f.git.add(r, name+"/")
}

// describe returns the archive's entry for a file, without owner or time.
func (f *openedFolder) describe(name string, found fs.DirEntry) (*tar.Header, error) {
	info, err := found.Info()
	if err != nil {
		return nil, err
	}
	file := filepath.Join(f.folder, name)
	entry := &tar.Header{Name: name, Mode: f.modeOf(name, info)}

	switch {
	case info.IsDir():
		entry.Typeflag = tar.TypeDir
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := os.Readlink(file)
		return f.link(name, target), err
	case !info.Mode().IsRegular():
		entry.Typeflag = tar.TypeFifo // CheckEntry refuses it.
	case !f.knowsModes && f.git.file(name).mode == gitLink: // Git for Windows puts the target in a plain file.
		target, err := f.root.ReadFile(name)
		return f.link(name, string(target)), err
	default:
		entry.Typeflag = tar.TypeReg
		entry.Size = info.Size()
	}
	return entry, nil
}

// modeOf returns one of two modes, as git does. Any other bit would depend on the workstation's umask or file system.
func (f *openedFolder) modeOf(name string, info fs.FileInfo) int64 {
	const ownerMayExecute = 0o100
	executable := f.knowsModes && info.Mode()&ownerMayExecute != 0
	if mode := f.git.file(name).mode; mode != "" {
		executable = mode == gitExecutable
	}

	// The bundle's own scripts, such as apply and check, are always executable.
	if executable || info.IsDir() || signed.IsScript(name) {
		return 0o755
	}
	return 0o644
}

// link returns the entry for a symbolic link. A target in the folder becomes relative, so that it works anywhere.
func (f *openedFolder) link(name, target string) *tar.Header {
	entry := &tar.Header{Typeflag: tar.TypeSymlink, Name: name, Mode: 0o755, Linkname: filepath.ToSlash(target)}
	if path.IsAbs(entry.Linkname) && !filepath.IsAbs(target) { // Keep a target such as /etc/motd on Windows.
		return entry
	}

	parent := filepath.Dir(filepath.Join(f.folder, name))
	if !filepath.IsAbs(target) {
		target = filepath.Join(parent, target)
	}
	if inFolder, err := filepath.Rel(f.folder, target); err == nil && filepath.IsLocal(inFolder) {
		relative, _ := filepath.Rel(parent, target) // Both are in the folder, so it cannot fail.
		entry.Linkname = filepath.ToSlash(relative)
	}
	return entry
}
