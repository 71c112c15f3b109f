package pack

// This file refuses to place a private file for all users, unless its entry says so. A bundle has no private modes, so
// a new file would get mode 644 or 755.

import (
	"fmt"
	"io/fs"
	"path"
	"slices"

	"pace-node/internal/bundle/list"
	"pace-node/internal/util/display"
)

const (
	groupMayRead  fs.FileMode = 0o040
	othersMayRead fs.FileMode = 0o004
)

// checkPrivateSources refuses each entry without a mode whose source has fewer readers than OptionsFile.
// OptionsFile shows what the operator's umask gives to an ordinary file. With umask 077, no file stands out.
func (f *loadedFolder) checkPrivateSources(entries []list.Entry, lines []int) {
	if !f.knowsModes {
		return
	}
	usual := f.readersOf(OptionsFile)

	// A later entry wins, so it can give a mode to one file of a folder.
	laterOnly := map[string][][]string{} // by destination: the selectors of the later entries
	for i, entry := range slices.Backward(entries) {
		coversEntry := func(only []string) bool { return len(only) == 0 || slices.Equal(only, entry.Only) }
		isReplaced := slices.ContainsFunc(laterOnly[entry.To], coversEntry)
		laterOnly[entry.To] = append(laterOnly[entry.To], entry.Only)

		getsUsualMode := entry.From != "" && entry.Mode == "" && len(entry.Secrets) == 0
		if isReplaced || !getsUsualMode {
			continue
		}
		if readers := f.readersOf(entry.From); readers&othersMayRead == 0 && usual&^readers != 0 {
			f.refuseEntry(lines[i], f.errPrivateSource(entry))
		}
	}
}

// readersOf returns whether the group and others may read a file. A private subfolder makes its files private too.
func (f *openedFolder) readersOf(name string) fs.FileMode {
	readers := groupMayRead | othersMayRead
	for _, part := range withParents(name) {
		readers &= f.readersAllowedBy(part)
	}
	return readers
}

func (f *openedFolder) readersAllowedBy(name string) fs.FileMode {
	info, err := f.root.Stat(name)
	if err != nil { // Reading the file has failed too, and that was reported.
		return groupMayRead | othersMayRead
	}
	if info.IsDir() {
		return (info.Mode() << 2) & (groupMayRead | othersMayRead) // For a folder, the execute bits decide.
	}
	return info.Mode() & (groupMayRead | othersMayRead)
}

// withParents returns a relative path, and the folders on the way to it.
func withParents(name string) (parts []string) {
	for ; name != "."; name = path.Dir(name) {
		parts = append(parts, name)
	}
	return parts
}

func (f *loadedFolder) errPrivateSource(entry list.Entry) error {
	chmod := "chmod go+rX"
	for _, part := range withParents(entry.From) {
		if f.readersAllowedBy(part)&othersMayRead == 0 {
			chmod += " " + display.Argument(path.Join(f.folder, part))
		}
	}

	advice := `To keep it from other users, give its entry mode: "0600". `
	if list.IsWindowsPath(entry.To) {
		advice = "" // Such an entry can have no mode.
	} else if entry.Executable {
		advice = `To keep it from other users, give its entry mode: "0700". `
	}
	return fmt.Errorf("%s is private here, but all users could read %s. Every machine can read a bundle, "+
		"so send a password with pacectl secret set. %sIf it is not private, run: %s",
		entry.From, entry.To, advice, chmod)
}
