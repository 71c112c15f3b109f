//go:build unix

package process

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
)

// supervisor returns a shell that runs argv and records its exit status.
func (s Slot) supervisor(argv []string) (*exec.Cmd, error) {
	// Descriptor 3 is the lock. The program does not get it, because a daemon that it starts would hold it forever.
	const script = `"$@" 3>&-; code=$?; echo $code >"$0"; exit $code`
	return exec.Command("/bin/sh", append([]string{"-c", script, s.path(statusFile)}, argv...)...), nil
}

// takeLock fails with errLocked until every process has closed the file that an earlier call returned.
func takeLock(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}

	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		return file, nil
	}
	file.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, errLocked
	}
	return nil, err
}

// killOrphan kills a supervisor that an earlier process started, and its group.
func killOrphan(pid int) {
	// If the program restarted this node with an init script, the node is in that group too.
	if syscall.Getpgrp() == pid {
		_, _ = syscall.Setsid()
	}
	processGroup(pid).kill()
}
