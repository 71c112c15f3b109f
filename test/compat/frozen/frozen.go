// Package frozen lets a package's own tests keep a file in each release's folder of test/compat/testdata.
// It imports nothing of the program, so those tests compile quickly.
package frozen

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"testing"
)

// Version is the release that "make freeze" writes. It is empty in all other runs.
var Version = flag.String("freeze", "", "keep this version's data in test/compat/testdata/`VERSION`")

// testdata is relative to a package directly below internal.
const testdata = "../../test/compat/testdata"

// Check calls check with each release's file of this name, which holds compressed JSON.
// During "make freeze", it first stores the result of record as the new release's file.
func Check[T any](t *testing.T, name string, record func(*testing.T) T, check func(*testing.T, T)) {
	if *Version != "" {
		if err := write(filepath.Join(testdata, *Version, name), record(t)); err != nil {
			t.Fatal(err)
		}
	}

	folders, _ := filepath.Glob(filepath.Join(testdata, "[0-9]*"))
	if len(folders) == 0 {
		t.Fatal("testdata has no version; run: make freeze VERSION=1.2.3")
	}
	for _, folder := range folders {
		t.Run(filepath.Base(folder), func(t *testing.T) {
			var data T
			if err := read(filepath.Join(folder, name), &data); err != nil {
				t.Fatal(err)
			}
			check(t, data)
		})
	}
}

// write never replaces a file, because that file may belong to a released version.
func write(path string, data any) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	zipped := gzip.NewWriter(file)
	encoder := json.NewEncoder(zipped)
	encoder.SetEscapeHTML(false) // A json.RawMessage must keep its bytes.
	return errors.Join(encoder.Encode(data), zipped.Close(), file.Close())
}

func read(path string, data any) error {
	zipped, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	plain, err := gzip.NewReader(bytes.NewReader(zipped))
	if err != nil {
		return err
	}
	return json.NewDecoder(plain).Decode(data)
}
