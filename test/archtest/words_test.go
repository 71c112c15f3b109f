package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/formation"
)

var comparedWord = regexp.MustCompile(`\.(Role|Mode) [!=]= "([^"]+)"`)

// A role and a mode are text in documents, so the compiler accepts any literal in a comparison.
func TestComparedWordsExist(t *testing.T) {
	words := map[string][]string{"Mode": formation.ModeNames}
	for _, role := range fleet.Roles {
		words["Role"] = append(words["Role"], string(role))
	}

	for _, name := range layers {
		pkg := load(t, name)
		for _, file := range pkg.GoFiles {
			source, err := os.ReadFile(filepath.Join(pkg.Dir, file))
			if err != nil {
				t.Fatal(err)
			}

			for _, match := range comparedWord.FindAllStringSubmatch(string(source), -1) {
				if !slices.Contains(words[match[1]], match[2]) {
					t.Errorf("%s/%s has an unknown word in %s: use a constant", name, file, match[0])
				}
			}
		}
	}
}
