//go:build !windows

package statedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"pace-node/internal/system/durable"
)

func TestModesIgnoreTheUmask(t *testing.T) {
	for _, mask := range []int{0, 0o277} {
		path := filepath.Join(t.TempDir(), "parent", "state")
		old := syscall.Umask(mask)
		d := start(t, path)
		must(t, durable.WriteFileAtomic(d.file("public"), nil, 0o644, nil))
		must(t, writeCheapBackup(d.file("backup"), writeExample))
		syscall.Umask(old)

		for name, want := range map[string]fs.FileMode{
			"..": 0o755, ".": 0o700, KeyFile: 0o600, RecordFile: 0o600, LockFile: 0o600,
			"public": 0o644, "backup": 0o600,
		} {
			if info, err := os.Stat(d.file(name)); err != nil || info.Mode().Perm() != want {
				t.Errorf("%s with umask %o: got %v, %v", name, mask, info, err)
			}
		}
	}
}

func TestUnsafePathsAreRefused(t *testing.T) {
	attacks := map[string]func(path string) error{
		"group-writable": func(p string) error { return os.Chmod(p, 0o720) },
		"world-writable": func(p string) error { return os.Chmod(p, 0o702) },
		"link":           func(p string) error { return errors.Join(os.Rename(p, p+"2"), os.Symlink(p+"2", p)) },
	}
	if os.Geteuid() == 0 {
		attacks["another owner"] = func(p string) error { return os.Chown(p, 65534, -1) }
	}
	for name, attack := range attacks {
		for _, file := range []string{".", KeyFile, RecordFile, LockFile, ArchiveDir} {
			t.Run(name+" "+file, func(t *testing.T) {
				d := stopped(t)
				must(t, durable.MakeFolder(d.file(ArchiveDir)), attack(d.file(file)))
				wantRefusal(t, d.path, file, ErrUnsafe)
				wantErr(t, Examine(d.path).Err, ErrUnsafe)
			})
		}
	}
}

func TestKeyMustBeAPrivateFile(t *testing.T) {
	d := stopped(t)
	must(t, os.Chmod(d.file(KeyFile), 0o640))
	wantRefusal(t, d.path, KeyFile, ErrUnsafe)
	_, err := Reset(d.path, Options{})
	must(t, err, syscall.Mkfifo(d.file(KeyFile), 0o600))
	wantRefusal(t, d.path, KeyFile, ErrUnsafe)
}

func TestWritableParentMustBeSticky(t *testing.T) {
	d := stopped(t)
	must(t, os.Chmod(d.file(".."), 0o777))
	wantRefusal(t, d.path, "..", ErrUnsafe)
	must(t, os.Chmod(d.file(".."), 0o777|fs.ModeSticky))
	start(t, d.path)
}

func TestLost(t *testing.T) {
	for name, lose := range map[string]func(*Dir){
		"removed":     func(d *Dir) { os.RemoveAll(d.path) },
		"key removed": func(d *Dir) { os.Remove(d.file(KeyFile)) },
		"replaced":    func(d *Dir) { os.RemoveAll(d.path); start(t, d.path) },
	} {
		d := start(t, newPath(t))
		must(t, d.Lost())
		if lose(d); d.Lost() == nil {
			t.Errorf("%s: not noticed", name)
		}
	}
}

func TestExplainQuotesThePath(t *testing.T) {
	err := Explain(syscall.ENOSPC, "/it's; rm x")
	wantErr(t, err, syscall.ENOSPC)
	equal(t, strings.Contains(err.Error(), `"/it's; rm x"`), true)
	must(t, Explain(nil, "/"))
}
