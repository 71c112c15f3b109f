package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

var comparedWord = regexp.MustCompile(`\.(Role|Mode) [!=]= "([^"]+)"`)

// Roles and modes are types of string, so the compiler accepts any literal in a comparison, even a misspelled one.
func TestRolesAndModesAreComparedWithConstants(t *testing.T) {
	for _, name := range layers {
		pkg := load(t, name)
		for _, file := range pkg.GoFiles {
			source, err := os.ReadFile(filepath.Join(pkg.Dir, file))
			if err != nil {
				t.Fatal(err)
			}

			for _, match := range comparedWord.FindAllString(string(source), -1) {
				t.Errorf("%s/%s has a literal in %s: use a constant", name, file, match)
			}
		}
	}
}
