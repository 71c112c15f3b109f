//go:build linux

package lab

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Node is pace-node on a host. Changes to its fields take effect at the next start.
type Node struct {
	Host       *Host
	Name       string
	Dir        string // the state directory
	Binary     string // pacectl must be in the same folder
	Flags, Env []string
	Namespaces uintptr // clone flags for more namespaces of its own

	Endpoint string // where other machines connect
	Admin    string // where it serves HTTP

	t      T
	log    string
	cmd    *exec.Cmd
	exited chan struct{}
}

// Node prepares a node on the default ports, without starting it. If the node ever panics, the test fails.
func (h *Host) Node(name string, flags ...string) *Node {
	dir := TempDir(h.t)
	n := &Node{
		Host: h, Name: name, Dir: filepath.Join(dir, "state"), Binary: Built("pace-node"), Flags: slices.Clone(flags),
		Endpoint: net.JoinHostPort(h.Addr, "6674"), Admin: "127.0.0.1:6690",
		t: h.t, log: filepath.Join(dir, "log"),
	}
	h.t.Cleanup(n.cleanUp)
	return n
}

// LoopbackNode prepares one of several nodes that share a host. Its ports depend only on the order of the calls.
func (h *Host) LoopbackNode(name string, flags ...string) *Node {
	address := func() string {
		h.ports++
		return fmt.Sprint("127.0.0.1:", 20000+h.ports)
	}
	n := h.Node(name, flags...)
	n.Endpoint, n.Admin = address(), address()
	n.Flags = append(n.Flags, "--discovery-loopback", "--listen="+n.Endpoint, "--listen-raft="+address())
	return n
}

func (n *Node) cleanUp() {
	n.Kill()
	log := n.Log()
	for _, fault := range []string{"panic: ", "fatal error: ", "WARNING: DATA RACE"} {
		if at := strings.Index(log, fault); at >= 0 {
			n.t.Errorf("%s crashed: %.4000s", n.Name, log[at:])
		}
	}
	if n.t.Failed() {
		lines := strings.Split(log, "\n")
		n.t.Logf("log of %s:\n%s", n.Name, strings.Join(lines[max(0, len(lines)-30):], "\n"))
	}
}

// Log returns the output of all the node's starts.
func (n *Node) Log() string {
	data, _ := os.ReadFile(n.log)
	return string(data)
}

// Launch starts the process and returns at once.
func (n *Node) Launch() {
	n.t.Helper()
	log, err := os.OpenFile(n.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	Check(n.t, err)
	defer log.Close()

	cmd := Command(append([]string{n.Binary, "--state-dir=" + n.Dir, "--admin-listen=" + n.Admin}, n.Flags...)...)
	if n.Name != "" {
		cmd.Args = append(cmd.Args, "--name="+n.Name)
	}
	cmd.Env = append(cmd.Env, n.Env...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr.Cloneflags = n.Namespaces
	Check(n.t, n.Host.Do(cmd.Start))

	exited := make(chan struct{})
	n.cmd, n.exited = cmd, exited
	go func() {
		cmd.Wait()
		close(exited)
	}()
}

// Start starts the process and waits until it answers commands.
func (n *Node) Start() *Node {
	n.t.Helper()
	n.Launch()
	n.Await("answers", func(Status) bool { return true })
	return n
}

// PID returns the id of the latest process.
func (n *Node) PID() int { return n.cmd.Process.Pid }

// Running reports whether the process is alive.
func (n *Node) Running() bool {
	select {
	case <-n.exited:
		return false
	default:
		return n.cmd != nil
	}
}

// Wait waits for the process to exit, and returns its status.
func (n *Node) Wait() int {
	n.t.Helper()
	select {
	case <-n.exited:
	case <-time.After(Timeout):
		n.t.Fatalf("%s did not exit", n.Name)
	}
	return n.cmd.ProcessState.ExitCode()
}

// Terminate asks the process to stop, as a service manager does.
func (n *Node) Terminate() { n.cmd.Process.Signal(syscall.SIGTERM) }

// Stop terminates the process, and expects a clean exit.
func (n *Node) Stop() {
	n.t.Helper()
	n.Terminate()
	if status := n.Wait(); status != 0 {
		n.t.Errorf("%s stopped with status %d", n.Name, status)
	}
}

// Kill ends the process without warning.
func (n *Node) Kill() {
	if n.Running() {
		n.cmd.Process.Kill()
		<-n.exited
	}
}

// FailsToStart expects a start to fail with an error that contains all parts.
func (n *Node) FailsToStart(parts ...string) {
	n.t.Helper()
	before := len(n.Log())
	n.Launch()
	if status := n.Wait(); status <= 0 {
		n.t.Errorf("%s exited with status %d, want a failure", n.Name, status)
	}
	Contains(n.t, n.Log()[before:], parts...)
}

// Try runs pacectl for this node. If the first argument is a flag, it runs pace-node instead.
func (n *Node) Try(args ...string) (string, error) {
	program := "pacectl"
	if strings.HasPrefix(args[0], "--") {
		program = "pace-node"
	}
	program = filepath.Join(filepath.Dir(n.Binary), program)
	return n.Host.Output(Command(append([]string{program, "--state-dir=" + n.Dir}, args...)...))
}

// Run is Try for a command that must succeed at once.
func (n *Node) Run(args ...string) string {
	n.t.Helper()
	out, err := n.Try(args...)
	Check(n.t, err)
	return out
}

// Retry repeats a command until it succeeds. Use it where the fleet may be electing a leader.
func (n *Node) Retry(args ...string) {
	n.t.Helper()
	Until(n.t, n.Name+" accepts "+args[0], func() (bool, any) {
		_, err := n.Try(args...)
		return err == nil, err
	})
}

// Refuses expects a command to exit with the status for a refusal.
func (n *Node) Refuses(args ...string) {
	n.t.Helper()
	_, err := n.Try(args...)
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 4 {
		n.t.Errorf("%s: %q was not refused: %v", n.Name, args, err)
	}
}

// Shell prepares a command line as the node's administrator would type it. All hosts share their files.
func (n *Node) Shell(line string) *exec.Cmd {
	tools := TempDir(n.t)
	Script(n.t, tools+"/sudo", `exec env "$@"`)

	cmd := Command("script", "--quiet", "--return", "--command", line, os.DevNull)
	cmd.Env = append(cmd.Env, "SHELL=/bin/sh", "PACE_STATE_DIR="+n.Dir, "PACE_NAME="+n.Name,
		"PATH="+tools+":"+filepath.Dir(n.Binary)+":"+os.Getenv("PATH"))
	return cmd
}
