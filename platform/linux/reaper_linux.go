package linux

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// runAsProcessOne is for a container in which pace-node is process 1, and so inherits every orphaned process.
// It runs this program again as a child, which becomes the node. It forwards signals to the node, and reaps orphans.
// It exits with the child's status, and returns only if the child cannot start.
//
// The node cannot reap orphans itself: waiting for any child would take exit statuses away from os/exec.
func runAsProcessOne() error {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT)
	exited := make(chan os.Signal, 1)
	signal.Notify(exited, syscall.SIGCHLD)

	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("cannot run as process 1 without /proc: %w", err)
	}
	child, err := os.StartProcess(program, os.Args, &os.ProcAttr{
		Files: []*os.File{os.Stdin, os.Stdout, os.Stderr},
		// Without a session of its own, the child would get Ctrl-C twice: from the terminal, and from this process.
		// A second signal kills the node without a clean shutdown.
		Sys: &syscall.SysProcAttr{Setsid: true},
	})
	if err != nil {
		return fmt.Errorf("cannot start the node from process 1: %w", err)
	}

	for {
		select {
		case received := <-signals:
			_ = child.Signal(received) // fails only if the child has exited
		case <-exited:
			reap(child.Pid)
		}
	}
}

// reap collects all children that have exited, because one SIGCHLD can stand for several.
// If the node is among them, this process exits with its status.
func reap(nodePID int) {
	for {
		var status syscall.WaitStatus
		pid, _ := syscall.Wait4(-1, &status, syscall.WNOHANG, nil) // any child
		switch {
		case pid <= 0: // No further child has exited.
			return
		case pid == nodePID && status.Signaled():
			os.Exit(128 + int(status.Signal())) // as a shell reports it
		case pid == nodePID:
			os.Exit(status.ExitStatus())
		}
	}
}
