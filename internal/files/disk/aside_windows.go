package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/windows"

	"pace-node/internal/system/durable"
)

// makeAsideFolder makes sure that f has an AsideFolder that no user owns.
// No junction is followed, so all folders of a path are on one drive.
func (f *folder) makeAsideFolder(*folder) error {
	var sddl string // An ordinary user's own node must not lock itself out.
	if f.isGuarded() {
		sddl = "O:BA" + durable.PrivateAccess
	}
	created, err := f.create(AsideFolder, sddl, windows.FILE_GENERIC_READ, windows.FILE_DIRECTORY_FILE)
	if err == nil {
		return created.Close()
	}
	if !errors.Is(err, fs.ErrExist) {
		return err
	}

	info, err := f.Lstat(AsideFolder)
	if err != nil {
		return err
	}
	if info.Mode().Type() != fs.ModeDir {
		return fmt.Errorf("%s is not a plain folder", filepath.Join(f.path, AsideFolder))
	}
	existing, err := f.enter(AsideFolder, info) // This checks the owner.
	if err != nil {
		return err
	}
	return existing.Close()
}
