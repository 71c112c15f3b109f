//go:build unix

package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
)

// makeAsideFolder makes sure that f has an AsideFolder for the files of source, which no user can enter or swap.
func (f *folder) makeAsideFolder(source *folder) error {
	here, hereErr := f.Stat(".")
	there, thereErr := source.Stat(".")
	if err := errors.Join(hereErr, thereErr); err != nil {
		return err
	}
	if here.Sys().(*syscall.Stat_t).Dev != there.Sys().(*syscall.Stat_t).Dev {
		return syscall.EXDEV
	}
	if f.foreign || (f.open && !f.sticky) {
		return fmt.Errorf("others than root can change %s", f.path)
	}

	if err := f.Mkdir(AsideFolder, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	info, err := f.Lstat(AsideFolder)
	if err != nil {
		return err
	}
	if !info.IsDir() || !ownedByRoot(info) || info.Mode()&0o077 != 0 {
		return fmt.Errorf("%s is not a folder of root's with mode 700", filepath.Join(f.path, AsideFolder))
	}
	return nil
}
