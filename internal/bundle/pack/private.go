package pack

// This file refuses to send a private file, unless its entry or Filter.Include says so. Every machine can read
// a bundle. And a bundle has no private modes, so a new file would get mode 644 or 755.

import (
	"archive/tar"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"pace-node/internal/bundle/list"
	"pace-node/internal/format/signed"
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
	known := map[string]fs.FileMode{}
	usual := f.readersOf(OptionsFile, known)

	// A later entry wins, so it can give a mode to one file of a folder.
	isLater := map[[2]string]bool{} // by destination and selector
	for i, entry := range slices.Backward(entries) {
		key := [2]string{entry.To, strings.Join(entry.Only, "\x00")}
		isReplaced := isLater[key] || isLater[[2]string{entry.To, ""}]
		isLater[key] = true

		getsUsualMode := entry.From != "" && entry.Mode == "" && len(entry.Secrets) == 0
		if isReplaced || !getsUsualMode {
			continue
		}
		if isPrivate(f.readersOf(entry.From, known), usual) {
			f.refuseEntry(lines[i], f.errPrivateSource(entry))
		}
	}
}

// checkPrivateFiles refuses each private file that no entry lists, until Filter decides about it or its private folder.
// The bundle's own scripts are always meant for the machines.
func (f *loadedFolder) checkPrivateFiles(files *list.List) {
	if !f.knowsModes || len(f.obstacles) > 0 { // After an obstacle, the list may lack entries.
		return
	}
	isDecided := map[string]bool{}
	if files != nil {
		byName := f.entriesByName()
		for _, entry := range files.Entries {
			if source := resolve(byName, entry.From); source != nil {
				isDecided[source.Name] = true
			}
		}
	}

	known, usual := map[string]fs.FileMode{}, f.usualReaders()
	for _, entry := range f.entries {
		hasText := entry.Typeflag == tar.TypeReg && entry.Size > 0 && !f.isVault[entry.Name]
		if !hasText || isDecided[entry.Name] || signed.IsScript(entry.Name) {
			continue
		}
		if !isPrivate(f.readersOf(entry.Name, known), usual) || f.filter.includesByName(entry.Name) {
			continue
		}

		cause := entry.Name // It becomes the outermost private folder, if there is one.
		for isPrivate(f.readersOf(path.Dir(cause), known), usual) {
			cause = path.Dir(cause)
		}
		if !isDecided[cause] && !f.filter.includesByName(cause) {
			isDecided[cause] = true
			f.refuse(cause, fmt.Errorf("it is private here, and a password belongs in pacectl secret set; %s",
				includeOrExclude(cause)))
		}
	}
}

// usualReaders returns the readers of an ordinary file, which is OptionsFile or else the apply script.
// The folder of a command may have neither, so its own readers count then.
func (f *openedFolder) usualReaders() fs.FileMode {
	for _, name := range []string{OptionsFile, "apply", "apply.ps1", "apply.cmd"} {
		if _, err := f.root.Stat(name); err == nil {
			return f.readersAllowedBy(name)
		}
	}
	return f.readersAllowedBy(".")
}

func isPrivate(readers, usual fs.FileMode) bool {
	return readers&othersMayRead == 0 && usual&^readers != 0
}

// readersOf returns whether the group and others may read a file. A private subfolder makes its files private too.
// known has the earlier results, by name.
func (f *openedFolder) readersOf(name string, known map[string]fs.FileMode) fs.FileMode {
	if name == "." {
		return groupMayRead | othersMayRead
	}
	readers, isKnown := known[name]
	if !isKnown {
		readers = f.readersAllowedBy(name) & f.readersOf(path.Dir(name), known)
		known[name] = readers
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
