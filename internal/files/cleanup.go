package files

// This file deletes what placing files leaves behind: temporary files and empty folders.

import (
	"path/filepath"
	"slices"

	"pace-node/internal/files/ledger"
)

// removeTemporaries deletes the temporary files that a crash may have left. It reads each folder once.
func (w *work) removeTemporaries() {
	pathIn := map[string]string{} // by folder
	for path := range w.ledger.Records {
		pathIn[filepath.Dir(path)] = path
	}
	for _, path := range pathIn {
		w.Tree.RemoveTemporaries(w.ctx, path)
	}
}

// removeFolders deletes the folders that we have made, once they are empty and no file of the target belongs there.
//
// On Windows, a folder goes only to make room for a listed path. Say a rollback takes back C:\Tools\setup.cmd, and then
// runs its former command. If C:\Tools were gone, any user could create it again, with a setup.cmd of her own.
func (w *work) removeFolders() {
	listed, needed := map[string]bool{}, map[string]bool{}
	for _, want := range w.target.Wants {
		listed[want.Path] = true
		for folder := filepath.Dir(want.Path); want.Kind != ledger.Nothing && !needed[folder]; {
			needed[folder] = true
			folder = filepath.Dir(folder)
		}
	}

	var kept []string
	for _, folder := range slices.Backward(slices.Sorted(slices.Values(w.ledger.Folders))) { // subfolders first
		keepsUsersOut := w.pass.Windows && !isAtOrBelow(folder, listed)
		mustStay := needed[folder] || keepsUsersOut
		if mustStay || w.stopped() || !w.Tree.RemoveEmptyFolder(folder) {
			kept = append(kept, folder)
		}
	}
	w.ledger.Folders = kept
}

func isAtOrBelow(path string, paths map[string]bool) bool {
	for !paths[path] && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	return paths[path]
}
