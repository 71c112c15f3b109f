package files

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"pace-node/internal/system/durable"
)

// PlacedPaths returns the paths in the ledger of a Machine.Dir that hold a file or a link now. They are sorted.
func PlacedPaths(dir string) ([]string, error) {
	file := filepath.Join(dir, ledgerFile)
	if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() {
		return nil, nil
	}

	var saved struct {
		Records map[string]json.RawMessage `json:"records"`
	}
	if err := durable.ReadJSON(file, ledgerFormat, &saved); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(saved.Records)), func(path string) bool {
		_, err := os.Lstat(path)
		return err != nil
	}), nil
}
