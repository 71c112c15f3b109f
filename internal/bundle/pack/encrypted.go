package pack

// This file keeps out the files that git stores encrypted. git-crypt and similar filters decrypt them in the checkout,
// so they look like any other file.

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// encryptingFilter is a part of the name of such a filter, as in git-crypt, git-crypt-KEYNAME, and transcrypt's crypt.
const encryptingFilter = "crypt"

// lockedStarts are the first bytes of a file that git-crypt, transcrypt or git-agecrypt has not decrypted.
var lockedStarts = []string{"\x00GITCRYPT\x00", "U2FsdGVk", "age-encryption.org/"}

// addEncrypted records the files that have such a filter, in a folder whose names start with prefix.
// That includes ignored and uncommitted files.
func (c *checkout) addEncrypted(r repository, prefix string) error {
	names, err := r.list("ls-files", "-z", "--cached", "--others")
	if err != nil || len(names) == 0 {
		return err
	}
	for _, name := range names {
		if joined := joinAccents(name); joined != name { // A rule may have either spelling.
			names = append(names, joined)
		}
	}

	fields, err := r.listWithInput(names, "check-attr", "-z", "--stdin", "filter")
	for record := range slices.Chunk(fields, 3) { // the file, the attribute, and its value
		if len(record) == 3 && strings.Contains(record[2], encryptingFilter) {
			c.encrypted[c.key(prefix+record[0])] = true
		}
	}
	return err
}

// hasOwnRules reports whether git has something to say about a folder that belongs to no repository.
func hasOwnRules(folder string) bool {
	return exists(filepath.Join(folder, ".gitignore")) ||
		strings.Contains(readRules(filepath.Join(folder, ".gitattributes")), encryptingFilter)
}

// checkUnlocked refuses a decrypted file, unless Filter.Include names it. To include its folder is not enough,
// because people do that for other files, which git ignores.
func (f *loadedFolder) checkUnlocked(name string, content []byte) error {
	if !f.git.encrypted[f.git.key(name)] || len(content) == 0 || f.filter.includesByName(name) {
		return nil
	}
	if slices.ContainsFunc(lockedStarts, func(start string) bool { return bytes.HasPrefix(content, []byte(start)) }) {
		return nil
	}
	return fmt.Errorf("git stores it encrypted, but here it is plain text, which belongs in pacectl secret set; %s",
		includeOrExclude(name))
}
