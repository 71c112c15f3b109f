//go:build unix

package pager

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

func TestMain(m *testing.M) {
	if os.Getenv("SHOW_PAGE") != "" {
		Show("text\n", os.Stdout, os.Stderr)
		return
	}
	m.Run()
}

// sshd starts a forced command in a new session. An interactive shell starts a command in a new process group.
func TestOnlyALoginWithAShellChoosesItsPager(t *testing.T) {
	for _, hasShell := range []bool{true, false} {
		command := exec.Command(os.Args[0])
		command.Env = []string{"SHOW_PAGE=1", "SSH_CONNECTION=192.0.2.1 1 192.0.2.2 22", "PAGER=echo chosen"}
		command.SysProcAttr = &syscall.SysProcAttr{Setpgid: hasShell, Setsid: !hasShell}

		output, err := command.Output()
		if err != nil || strings.Contains(string(output), "chosen") != hasShell {
			t.Errorf("with a shell: %v; it printed %q: %v", hasShell, output, err)
		}
	}
}
