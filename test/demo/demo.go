package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

const (
	// waitTimeout bounds each wait. On a busy machine, a lost attempt may be retried only a minute later.
	waitTimeout = 3 * time.Minute
	// The ports lie below the ephemeral range, so no outgoing connection takes one before its node binds it.
	firstPort, lastPort = 12000, 20000
)

// demo runs nodes and commands. After the first error, which stays in err, it starts no more processes.
type demo struct {
	ctx    context.Context // ends on Ctrl-C and when a node or service exits by itself
	cancel context.CancelCauseFunc
	err    error

	binary, dir      string
	port, beaconPort int // port is the last one handed out
	programs         sync.WaitGroup
	nodes            map[string]*program // by machine
	leader           string              // the voter that takes the operator's commands
}

// program is a node or a service that runs in the background.
type program struct {
	cmd    *exec.Cmd
	killed atomic.Bool   // the demo has killed it on purpose
	exited chan struct{} // is closed when it has exited
}

func newDemo(ctx context.Context, binary string) (*demo, error) {
	binary, err := filepath.Abs(binary)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "pace-demo-")
	if err != nil {
		return nil, err
	}
	d := &demo{binary: binary, dir: dir, nodes: map[string]*program{}, leader: "alder"}
	d.port = firstPort + rand.IntN(lastPort-firstPort-1000)
	d.ctx, d.cancel = context.WithCancelCause(ctx)
	d.beaconPort = d.freePort()
	return d, nil
}

// stop ends the nodes and services, and deletes all files.
func (d *demo) stop() {
	d.cancel(nil)
	d.programs.Wait()
	os.RemoveAll(d.dir)
}

// ok records err and reports whether everything has succeeded so far.
func (d *demo) ok(err error) bool {
	d.err = cmp.Or(d.err, context.Cause(d.ctx), err)
	return d.err == nil
}

func (d *demo) require(holds bool, format string, args ...any) {
	if !holds {
		d.ok(fmt.Errorf(format, args...))
	}
}

func (d *demo) await(what string, done func() bool) {
	for began := time.Now(); d.ok(nil) && !done(); time.Sleep(50 * time.Millisecond) {
		d.require(time.Since(began) < waitTimeout, "timed out waiting for %s", what)
	}
}

// freePort returns a new port that is free for TCP and UDP.
func (d *demo) freePort() int {
	for d.port++; d.port < lastPort; d.port++ {
		tcp, err := net.Listen("tcp4", fmt.Sprint("127.0.0.1:", d.port))
		if err != nil {
			continue
		}
		tcp.Close()
		if udp, err := net.ListenPacket("udp4", fmt.Sprint(":", d.port)); err == nil {
			udp.Close()
			return d.port
		}
	}
	d.ok(errors.New("no free port on loopback"))
	return 0
}

func (d *demo) path(name string) string { return filepath.Join(d.dir, name) }

// tool returns the path of a program that make has built beside this one.
func (d *demo) tool(name string) string {
	self, err := os.Executable()
	d.ok(err)
	return filepath.Join(filepath.Dir(self), name)
}

func (d *demo) write(name, content string, mode os.FileMode) {
	d.ok(os.MkdirAll(filepath.Dir(d.path(name)), 0o700))
	d.ok(os.WriteFile(d.path(name), []byte(content), mode))
}

func (d *demo) read(name string) string {
	content, err := os.ReadFile(d.path(name))
	d.ok(err)
	return string(content)
}

// writeKey creates name and name.pub, as ssh-keygen would.
func (d *demo) writeKey(name string) {
	public, private, err := ed25519.GenerateKey(nil)
	if !d.ok(err) {
		return
	}
	if block, err := ssh.MarshalPrivateKey(private, ""); d.ok(err) {
		d.write(name, string(pem.EncodeToMemory(block)), 0o600)
	}
	if key, err := ssh.NewPublicKey(public); d.ok(err) {
		d.write(name+".pub", string(ssh.MarshalAuthorizedKey(key)), 0o644)
	}
}

// command prepares a program on a machine. It drops the user's PACE_ variables, which may name a real fleet.
func (d *demo) command(ctx context.Context, machine, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = d.dir
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "PACE_") })
	cmd.Env = append(cmd.Env, "PACE_STATE_DIR="+d.path("machines/"+machine+"/state"))
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 20 * time.Second
	return cmd
}

// start runs a machine's node and waits until it answers. After kill, the node gets its earlier ports again.
func (d *demo) start(machine string, flags ...string) {
	log, err := os.OpenFile(d.path(machine+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if !d.ok(err) {
		return
	}
	defer log.Close()

	prompt(machine, slices.Concat([]string{"pace-node"}, slicesx.Map(flags, display.Argument), []string{"&"})...)
	if earlier := d.nodes[machine]; earlier != nil {
		flags = append(flags, earlier.cmd.Args[1:]...)
	} else {
		flags = append(flags, d.loopbackFlags(machine)...)
	}

	cmd := d.command(d.ctx, machine, d.binary, flags...)
	cmd.Stdout, cmd.Stderr = log, log
	d.nodes[machine] = d.background(machine, cmd)
	d.await(machine+" to start", func() bool { return d.node(machine).Mode != "" })
}

// loopbackFlags returns the flags that let several nodes share this machine, and keep them off its network.
func (d *demo) loopbackFlags(machine string) []string {
	flags := []string{
		"--name=" + machine, fmt.Sprint("--discovery=:", d.beaconPort), "--discovery-loopback",
		"--discovery-reply-port=0", // An installed service may have stored a port, which only one node can bind.
	}
	for _, option := range []string{"listen", "listen-raft", "admin-listen"} {
		flags = append(flags, fmt.Sprintf("--%s=127.0.0.1:%d", option, d.freePort()))
	}
	return flags
}

// kill ends a machine's node with no warning, as a power cut would.
func (d *demo) kill(machine string) {
	if !d.ok(nil) {
		return
	}
	node := d.nodes[machine]
	prompt(machine, fmt.Sprint("kill -9 ", node.cmd.Process.Pid, "   # its pace-node"))
	node.killed.Store(true)
	if d.ok(node.cmd.Process.Kill()) {
		<-node.exited
	}
}

// background starts a program that must run until the demo ends, or kills it. It returns nil after an error.
func (d *demo) background(name string, cmd *exec.Cmd) *program {
	if !d.ok(nil) {
		return nil
	}
	if err := cmd.Start(); err != nil {
		d.ok(err)
		return nil
	}

	started := &program{cmd: cmd, exited: make(chan struct{})}
	d.programs.Go(func() {
		defer close(started.exited)
		err := cmd.Wait()
		if !started.killed.Load() {
			d.cancel(fmt.Errorf("%s exited: %v", name, err))
		}
	})
	return started
}

// pacectl runs a command on a machine and returns its exit status.
func (d *demo) pacectl(machine string, stdout, stderr io.Writer, args ...string) int {
	ctx, cancel := context.WithTimeout(d.ctx, waitTimeout)
	defer cancel()
	cmd := d.command(ctx, machine, filepath.Join(filepath.Dir(d.binary), "pacectl"), args...)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	if err := cmd.Run(); cmd.ProcessState == nil {
		d.ok(err)
	}
	return cmd.ProcessState.ExitCode()
}

// query returns the JSON answer of a pacectl command, or the zero value if the command fails.
func query[T any](d *demo, machine string, args ...string) (doc T) {
	var out bytes.Buffer
	if d.ok(nil) && d.pacectl(machine, &out, nil, append(args, "--json")...) == 0 {
		d.ok(json.Unmarshal(out.Bytes(), &doc))
	}
	return doc
}

// show runs a pacectl command for the audience and returns its output.
func (d *demo) show(machine string, wantStatus int, args ...string) string {
	if !d.ok(nil) {
		return ""
	}
	prompt(machine, append([]string{"pacectl"}, args...)...)
	var out strings.Builder
	both := io.MultiWriter(&out, os.Stdout)
	status := d.pacectl(machine, both, both, args...)
	d.require(status == wantStatus, "pacectl %s exited with status %d, want %d", args[0], status, wantStatus)
	return out.String()
}

// grep prints the lines of text that match a pattern. There must be at least one.
func (d *demo) grep(pattern, text string) {
	lines := regexp.MustCompile("(?m)"+pattern+".*").FindAllString(text, -1)
	d.require(len(lines) > 0, "no line matches %s", pattern)
	fmt.Println(strings.Join(lines, "\n"))
}

func prompt(machine string, words ...string) {
	fmt.Printf("%s$ %s\n", machine, strings.Join(words, " "))
}

// printLogs prints the end of each node's log.
func (d *demo) printLogs() {
	for _, name := range names {
		if log, err := os.ReadFile(d.path(name + ".log")); err == nil {
			lines := strings.Split(strings.TrimSpace(string(log)), "\n")
			fmt.Printf("\n--- %s.log\n%s\n", name, strings.Join(lines[max(0, len(lines)-40):], "\n"))
		}
	}
}
