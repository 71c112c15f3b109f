package pack

// This file checks the files with rules for git. git reads such a file whole, and newer versions skip a huge one,
// so that the files that it ignores would be packed.

import (
	"archive/tar"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"

	"pace-node/internal/util/bounded"
)

// maxRules limits a file with rules for git, or with settings for Ansible, in bytes.
const maxRules = 16 << 20

// ruleFiles are the names of the files with rules that any folder of a checkout may have.
var ruleFiles = []string{".gitignore", ".gitattributes"}

var errLargeRules = fmt.Errorf("%w; shorten or delete it", bounded.TooLargeError{Limit: maxRules})

// checkRules refuses the first of some files that is too large.
func checkRules(files ...string) error {
	for _, file := range files {
		// Follow no link, because a commit could point it anywhere. git follows none in a checkout either.
		if info, err := os.Lstat(file); err == nil && info.Size() > maxRules {
			return fmt.Errorf("cannot use %s: %w", file, errLargeRules)
		}
	}
	return nil
}

// rulesFor returns the paths at which a checkout may have rules for the whole of a folder.
func rulesFor(gitDir, top, folder string) []string {
	files := []string{filepath.Join(gitDir, "info", "exclude")}
	for ; ; folder = filepath.Dir(folder) {
		for _, name := range ruleFiles {
			files = append(files, filepath.Join(folder, name))
		}
		if folder == top || folder == filepath.Dir(folder) {
			return files
		}
	}
}

func hasLargeRules(name string, size int64) bool {
	return size > maxRules && slices.Contains(ruleFiles, filepath.Base(name))
}

// checkRulesEncoding refuses a .gitignore with UTF-16, as the > and >> of Windows PowerShell write it. git skips such
// rules without a word, so the private files that they name would reach every machine.
// It only looks at the rules above a file that git could leave out.
func (f *walkedFolder) checkRulesEncoding() {
	top := cmp.Or(checkoutTop(f.folder), f.folder)
	seen := map[string]bool{}
	for _, entry := range f.entries {
		isTracked := f.git.file(entry.Name) != trackedFile{}
		if entry.Typeflag == tar.TypeDir || isTracked || path.Base(entry.Name) == ".gitignore" ||
			f.filter.matchInclude(entry.Name) != includesNothing {
			continue
		}

		for dir := filepath.Join(f.folder, path.Dir(entry.Name)); !seen[dir]; dir = filepath.Dir(dir) {
			seen[dir] = true
			if rules := filepath.Join(dir, ".gitignore"); hasNUL(rules) {
				name, _ := filepath.Rel(f.folder, rules) // Both paths are absolute.
				f.refuse(filepath.ToSlash(name), errors.New("git cannot read its lines in UTF-16, so it may miss "+
					"a private file; type those lines again, and save it as UTF-8"))
			}
			if dir == top {
				break
			}
		}
	}
}

// hasNUL reports whether a regular file has a zero byte.
func hasNUL(file string) bool {
	if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() {
		return false
	}
	content, _ := bounded.ReadFile(file, maxRules) // checkRules refuses a larger file.
	return bytes.IndexByte(content, 0) >= 0
}
