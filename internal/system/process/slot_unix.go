//go:build unix

package process

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
)

// supervisor returns a shell that runs argv and records its exit status.
func (s Slot) supervisor(argv []string) (*exec.Cmd, error) {
	// The program writes to a named pipe and not to the output file, because "echo >/dev/stderr" would empty a file.
	// The copier is a cat that copies the pipe to the file.
	//
	// "ulimit -f" limits the file's size, in blocks of 512 bytes, even while pace-node is not running. The limit is one
	// block above MaxSlotOutput, so that Slot.Run can see that the program has printed too much.
	// The system kills a cat that passes the limit, and "ulimit -c 0" prevents the core dump.
	//
	// A closed pipe would kill the program. So if the file or the disk is full, a second cat reads and drops the rest.
	// The copier ignores SIGTERM, so that the pipe stays open while the program cleans up after that signal.
	// LC_ALL saves cat from loading a locale.
	pipe := s.path(pipeFile)
	if err := errors.Join(os.RemoveAll(pipe), syscall.Mkfifo(pipe, 0o600)); err != nil {
		return nil, err
	}
	copier := fmt.Sprintf(
		`(trap "" TERM; export LC_ALL=C; ulimit -c 0; ulimit -f %d; cat || cat >/dev/null) <"$pipe" 2>/dev/null 3>&- &`,
		MaxSlotOutput/512+1)

	// The shell inherits the Slot's locked lockFile as descriptor 3. "3>&-" closes that descriptor for the program,
	// because a daemon that the program starts would hold the lock forever.
	// $0 begins the shell's own errors. After the shift, "$@" is argv.
	script := `exit_file=$1; pipe=$2; copier=$3; shift 3; ` + copier + ` echo $! >"$copier"; ` + setUmask +
		`; "$@" >"$pipe" 2>&1 3>&-; code=$?; echo $code >"$exit_file"; exit $code`
	arguments := append([]string{"-c", script, argv[0], s.path(statusFile), pipe, s.path(copierFile)}, argv...)
	return exec.Command("/bin/sh", arguments...), nil
}

// takeLock locks a file until the result is closed. While any process holds a lock on the file, takeLock fails with
// errLocked. That includes a child which has inherited the open file.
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

// createOutput creates an empty file for appending, and locks it. The lock lasts until every process has closed the
// file. So after the program has exited, the lock shows whether more output may still arrive.
func createOutput(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_APPEND, 0o600)
	if err == nil {
		_ = syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) // At worst, Slot.Run misses late output.
	}
	return file, err
}

// endOrphan ends a supervisor that pace-node started before a restart, and the supervisor's program.
// pid is the supervisor's process id, which is also the id of its process group and of its session.
func endOrphan(pid int) {
	// If the program restarted this node with an init script, the node is in that group too. Leave the group, so
	// that the node does not end itself.
	if syscall.Getpgrp() == pid {
		_, _ = syscall.Setsid()
	}
	group := processGroup(pid)

	// group.members lists the whole session. The node is still in that session if it leads a process group of its own
	// there, because a group's leader cannot call setsid. So remove the node from the list.
	others := func() []liveProcess {
		return slices.DeleteFunc(group.members(), func(p liveProcess) bool { return p.pid == os.Getpid() })
	}
	terminateAll(others, group.askToEnd)
	group.kill()
}
