//go:build unix

package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"pace-node/internal/machine/host"
)

// ownsPathOrAncestor reports whether uid owns path or a directory above it.
// The owner of any such directory controls path, because that owner can replace the directory's entries with links.
func ownsPathOrAncestor(uid int, path string) bool {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if info, err := os.Stat(path); err == nil && int(info.Sys().(*syscall.Stat_t).Uid) == uid {
		return true
	}

	parent := filepath.Dir(path)
	return parent != path && ownsPathOrAncestor(uid, parent)
}

// othersCanChange reports whether any account but root may be able to change or replace a file.
func othersCanChange(path string) bool {
	abs, err := filepath.Abs(path)
	return err != nil || host.CheckProgram(abs) != nil
}

// runAs runs f with the rights of another account, in all threads, and then returns to root's rights.
// Only the effective user changes. The real user stays root, so the other account cannot attach a debugger to f.
// f must not start a program, because that program would inherit the real user, and could become root again.
func runAs(uid, gid int, f func() error) (err error) {
	oldGID := os.Getegid()
	oldGroups, err := os.Getgroups()
	if err != nil {
		return fmt.Errorf("list the groups of this process: %w", err)
	}

	defer func() {
		// Become root first, because only root may restore the groups.
		restoreErr := errors.Join(syscall.Seteuid(0), syscall.Setegid(oldGID), syscall.Setgroups(oldGroups))
		if err == nil {
			err = restoreErr
		}
	}()

	// Change the user last, because only root may change the groups.
	if err := errors.Join(syscall.Setgroups([]int{gid}), syscall.Setegid(gid), syscall.Seteuid(uid)); err != nil {
		return host.WithFix(err, "cannot switch to the service's account: "+err.Error(),
			"Run the command as user pace-node.")
	}
	return f()
}
