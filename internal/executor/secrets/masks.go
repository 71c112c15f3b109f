package secrets

// This file finds the values that must be masked in output.

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"pace-node/internal/executor/trust"
	"pace-node/internal/util/redact"
)

// Held returns the values of the secrets that any attempt or command has on disk, so that output can mask them.
// Call it before a script starts, because the script may move the files.
func Held(h trust.Home) (values [][]byte) {
	visitHeld(h, func(dir string, file fs.DirEntry) {
		if value, ok := Read(dir, file.Name()); ok {
			values = append(values, value)
		}
	})
	return values
}

func visitHeld(h trust.Home, visit func(dir string, file fs.DirEntry)) {
	folders, _ := os.ReadDir(h.Dir) // A glob would also list each of them, and the journal is long.
	for _, folder := range folders {
		dir := filepath.Join(h.Dir, folder.Name())
		files, _ := os.ReadDir(filepath.Join(dir, valuesDir))
		for _, file := range files {
			visit(dir, file)
		}
	}
}

// Masks returns the masks for the values of Held.
func Masks(h trust.Home) redact.Masks { return redact.NewMasks(Held(h)) }

// KeptMasks is Masks for many scripts in a row. The zero value is ready for use.
type KeptMasks struct {
	stamp string // describes the files from which masks was made
	masks redact.Masks
}

// Masks reads the values again only if their files have changed. A run may bring a new value at any time.
func (k *KeptMasks) Masks(h trust.Home) redact.Masks {
	var stamp []byte
	visitHeld(h, func(dir string, file fs.DirEntry) {
		path := dir + "/" + valuesDir + "/" + file.Name()
		if info, err := os.Stat(path); err == nil {
			stamp = fmt.Appendln(stamp, path, info.Size(), info.ModTime().UnixNano())
		}
	})
	if string(stamp) != k.stamp {
		k.stamp = string(stamp)
		k.masks = Masks(h)
	}
	return k.masks
}
