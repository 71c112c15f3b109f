//go:build unix

package process

import (
	"os/exec"
	"syscall"
)

func prepare(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }

// processGroup is a process group. It has the id of its first process.
type processGroup struct{ pid int }

func adopt(cmd *exec.Cmd) (*processGroup, error) { return &processGroup{cmd.Process.Pid}, nil }

func (g *processGroup) kill()  { _ = syscall.Kill(-g.pid, syscall.SIGKILL) }
func (g *processGroup) close() {}
