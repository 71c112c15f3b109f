package run

// This file has the folder of "pacectl run --folder". It stays if the command has written there, and only a person then
// deletes it. It stays at its path, which the command may have printed, or given to a service.
// So it is outside the Workspace, which has the secrets, and is always deleted.

import (
	"fmt"
	"os"
	"path/filepath"

	"pace-node/internal/executor/checkout"
	"pace-node/internal/executor/workdir"
	"pace-node/internal/files"
)

func (s *Service) folderOf(id string) string {
	return filepath.Join(s.home.Dir, files.RunsDir, id, workdir.FilesDir)
}

// openFolder gives a command the folder that was signed with it. Call closeFolder when the command has ended.
func (s *Service) openFolder(id string, w *Workspace) (closeFolder func(), err error) {
	folder := s.folderOf(id)
	remove := func() { _ = workdir.RemoveAll(filepath.Dir(folder)) } // folderNotice names what stays.

	if err := os.MkdirAll(filepath.Dir(folder), 0o700); err != nil {
		return nil, err
	}
	if _, err := w.unpackTo(folder, workdir.NoLargeFiles); err != nil {
		remove()
		return nil, err
	}
	sent, err := checkout.DescribeSent(folder)
	if err != nil {
		remove()
		return nil, err
	}

	return func() {
		if !sent.MayHoldData() {
			remove()
		}
	}, nil
}

// folderNotice returns a line for the output if the folder of an ended command is still there, and otherwise "".
func (s *Service) folderNotice(id string) string {
	if _, err := os.Lstat(s.folderOf(id)); err != nil {
		return ""
	}
	return fmt.Sprintf("[the command's folder may hold data, so it stays until you delete it: %s]\n", s.folderOf(id))
}
