package pack

// This file limits the files with rules for git. git reads such a file whole, and newer versions skip a huge one,
// so that the files that it ignores would be packed.

import (
	"fmt"
	"os"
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
