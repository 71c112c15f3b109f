package compat

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// checksumsFile, in testdata, lists every frozen file in the format of sha256sum. "make freeze" appends to it.
const checksumsFile = "SHA256SUMS"

func TestFrozenFilesNeverChange_Quick(t *testing.T) {
	for _, change := range frozenChanges(t, os.DirFS("testdata")) {
		t.Errorf("test/compat/testdata/%s. Users have such data, so undo that change, and fix the program instead",
			change)
	}
}

func TestEachChangeToFrozenFilesIsFound_Quick(t *testing.T) {
	sum := sha256.Sum256([]byte("frozen"))
	testdata := fstest.MapFS{
		checksumsFile:   {Data: fmt.Appendf(nil, "%x  1.0.0/same\n%[1]x  1.0.0/edited\n%[1]x  0.9.0/gone\n", sum)},
		"README.md":     {},
		"1.0.0/same":    {Data: []byte("frozen")},
		"1.0.0/edited":  {Data: []byte("thawed")},
		"1.0.0/sub/new": {},
	}
	want := []string{"0.9.0/gone was removed", "1.0.0/edited was changed", "1.0.0/sub/new was added"}
	if got := frozenChanges(t, testdata); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// frozenChanges says how the folders in testdata differ from checksumsFile.
func frozenChanges(t *testing.T, testdata fs.FS) (changes []string) {
	listed := readChecksums(t, testdata)
	err := fs.WalkDir(testdata, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || path.Dir(name) == "." {
			return err
		}

		content, err := fs.ReadFile(testdata, name)
		if want, isListed := listed[name]; !isListed {
			changes = append(changes, name+" was added")
		} else if fmt.Sprintf("%x", sha256.Sum256(content)) != want {
			changes = append(changes, name+" was changed")
		}
		delete(listed, name)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	for name := range listed {
		changes = append(changes, name+" was removed")
	}
	slices.Sort(changes)
	return changes
}

// readChecksums returns the checksums by path.
func readChecksums(t *testing.T, testdata fs.FS) map[string]string {
	text, err := fs.ReadFile(testdata, checksumsFile)
	if err != nil {
		t.Fatal(err)
	}

	checksums := map[string]string{}
	for line := range strings.Lines(string(text)) {
		checksum, name, _ := strings.Cut(strings.TrimSpace(line), "  ")
		if _, isRepeated := checksums[name]; isRepeated {
			t.Fatalf("%s lists %s twice; keep the first line, and restore that file", checksumsFile, name)
		}
		checksums[name] = checksum
	}
	return checksums
}

// wasFrozen reports whether a folder's name is taken. Deleting the folder does not free its name.
func wasFrozen(t *testing.T, folder string) bool {
	testdata := os.DirFS("testdata")
	_, err := fs.Stat(testdata, folder)
	isInFolder := func(name string) bool { return path.Dir(name) == folder }
	return err == nil || slices.ContainsFunc(slices.Collect(maps.Keys(readChecksums(t, testdata))), isInFolder)
}
