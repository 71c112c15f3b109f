package pack

// This file finds the files that nothing reads because of their names. Notepad adds .txt, and Explorer hides that.

import (
	"os"
	"slices"
	"strings"

	"pace-node/internal/bundle/paceyaml"
	"pace-node/internal/util/lazy"
)

var (
	// optionsLookalike matches the names that people give to OptionsFile by mistake.
	optionsLookalike = lazy.Regexp(`(?i)^[ ._]?pace( ?\(\d+\))?(\.(ya?ml|yam|ymal|txt|rtf|json|tmpl))+[ .]*$`)
	// scriptLookalike matches the names that people give to a script by mistake, and also the right ones for Unix.
	scriptLookalike = lazy.Regexp(`(?i)^(before[-_ ]?files|apply|check|undo|ready|facts)(\.(ps1|cmd))?` +
		`(\.(sh|bash|py|bat|tmpl|txt|rtf|ps1|cmd))* *$`)
	windowsScript = lazy.Regexp(`(?i)^(before-files|apply|check|undo|ready|facts)\.(ps1|cmd)$`)
)

// MisnamedOptions returns the files of a folder that are probably meant as its OptionsFile.
func MisnamedOptions(folder string) (names []string) {
	entries, _ := os.ReadDir(folder) // Packing reports a folder that cannot be read.
	right, _ := os.Lstat(folder + "/" + OptionsFile)
	for _, entry := range entries {
		if entry.IsDir() || !optionsLookalike().MatchString(entry.Name()) {
			continue
		}
		// Windows and macOS read Pace.yaml as pace.yaml.
		if info, err := os.Lstat(folder + "/" + entry.Name()); err == nil && !os.SameFile(info, right) {
			names = append(names, entry.Name())
		}
	}
	return names
}

// looksLikeScript reports whether a file is probably meant as a script, although no system runs it.
// The caller must leave out the scripts for Unix.
func (f *checkedFolder) looksLikeScript(name string) bool {
	isPlaced := func(entry paceyaml.FileEntry) bool { return strings.TrimPrefix(entry.From, "./") == name }
	return scriptLookalike().MatchString(name) && !windowsScript().MatchString(name) &&
		!slices.ContainsFunc(f.written.Files, isPlaced)
}
