//go:build linux

package lab

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Keep hosts off the main thread, which cannot exit.
func init() { runtime.LockOSThread() }

// Host is a machine with its own network and mounts.
// One thread holds its namespaces and starts its processes, so nothing is left behind even if the test is killed.
type Host struct {
	Addr   string // its main IP address
	Dir    string // a temporary folder
	Thread int    // names its namespaces to ip and nsenter

	t     T
	calls chan func()
	ended chan struct{}
	ports int // how many ports its loopback nodes use
}

// NewHost creates a host that has only a loopback interface.
func NewHost(t T) *Host {
	t.Helper()
	h := &Host{Addr: "127.0.0.1", Dir: TempDir(t), t: t, calls: make(chan func()), ended: make(chan struct{})}
	t.Cleanup(func() { close(h.ended) })
	go h.serveCalls()

	if err := h.Do(h.unshare); err != nil {
		t.Fatalf("cannot create namespaces: %v; run this as root", err)
	}
	h.Mount("sysfs", "/sys", "")
	if _, err := os.Stat("/etc/default/pace-node"); err == nil {
		h.ReplaceFile("/etc/default/pace-node", "") // Ignore the settings of an installed package.
	}
	h.IP("link set lo up")
	return h
}

func (h *Host) serveCalls() {
	runtime.LockOSThread() // Never unlocked, so the thread ends with the goroutine.
	for {
		select {
		case call := <-h.calls:
			call()
		case <-h.ended:
			return
		}
	}
}

func (h *Host) unshare() error {
	h.Thread = syscall.Gettid()
	if err := syscall.Unshare(syscall.CLONE_NEWNET | syscall.CLONE_NEWNS); err != nil {
		return err
	}
	return syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, "")
}

// Do calls f inside the host. Goroutines that f starts are outside.
func (h *Host) Do(f func() error) error {
	result := make(chan error, 1)
	select {
	case h.calls <- func() { result <- f() }:
		return <-result
	case <-h.ended:
		return net.ErrClosed
	}
}

// Mount mounts a virtual file system that only this host sees.
func (h *Host) Mount(kind, dir, options string) {
	h.t.Helper()
	Check(h.t, h.Do(func() error { return syscall.Mount(kind, dir, kind, 0, options) }))
}

// ReplaceFile gives the host its own version of an existing file.
func (h *Host) ReplaceFile(path, text string) {
	h.t.Helper()
	own := WriteFile(h.t, filepath.Join(h.Dir, filepath.Base(path)), text)
	Check(h.t, h.Do(func() error { return syscall.Mount(own, path, "", syscall.MS_BIND, "") }))
}

// Command prepares a process that ends with its host, and inherits no PACE_ variables.
func Command(args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "PACE_") })
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// Output runs a command on the host and returns its standard output. An error includes all output.
func (h *Host) Output(cmd *exec.Cmd) (string, error) {
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := h.Do(cmd.Start); err != nil {
		return "", err
	}
	defer time.AfterFunc(Timeout, func() { cmd.Process.Kill() }).Stop()

	if err := cmd.Wait(); err != nil {
		return stdout.String(), fmt.Errorf("%s: %w\n%s%s", cmd, err, &stdout, &stderr)
	}
	return stdout.String(), nil
}

// Run runs a command that must succeed.
func (h *Host) Run(args ...string) string {
	h.t.Helper()
	out, err := h.Output(Command(args...))
	Check(h.t, err)
	return out
}

// Background runs a command until the test ends.
func (h *Host) Background(cmd *exec.Cmd) {
	h.t.Helper()
	Check(h.t, h.Do(cmd.Start))
	h.t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
}

// IP runs commands of the ip program.
func (h *Host) IP(commands ...string) {
	h.t.Helper()
	cmd := Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	_, err := h.Output(cmd)
	Check(h.t, err)
}

// SetAddress replaces the addresses and routes of eth0 with one address, such as 10.2.0.2/16.
func (h *Host) SetAddress(prefix string) {
	h.t.Helper()
	h.Addr, _, _ = strings.Cut(prefix, "/")
	option := "brd +"
	if strings.Contains(prefix, ":") {
		option = "nodad"
	}
	h.IP("addr flush dev eth0", "addr add "+prefix+" dev eth0 "+option)
}

// Filter adds nftables rules at the input or output hook.
func (h *Host) Filter(hook, rules string) {
	h.t.Helper()
	h.Run("nft", fmt.Sprintf("table inet fw { chain %s { type filter hook %[1]s priority 0; %s; }; }", hook, rules))
}

// Count starts to count the packets that match an nftables expression. The result returns their bytes so far.
func (h *Host) Count(hook, match string) func() int {
	h.t.Helper()
	table := fmt.Sprint("count", time.Now().UnixNano())
	h.Run("nft", fmt.Sprintf("table inet %s { chain c { type filter hook %s priority 0; %s counter; }; }",
		table, hook, match))

	return func() (bytes int) {
		_, count, _ := strings.Cut(h.Run("nft", "list table inet "+table), " bytes ")
		_, err := fmt.Sscan(count, &bytes)
		Check(h.t, err)
		return bytes
	}
}

// Dial connects from the host to an IP address and port.
func (h *Host) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return h.DialFrom(ctx, nil, network, address)
}

// DialFrom is Dial with a source address.
func (h *Host) DialFrom(ctx context.Context, source net.Addr, network, address string) (conn net.Conn, err error) {
	dialer := net.Dialer{Timeout: 10 * time.Second, LocalAddr: source}
	err = h.Do(func() (err error) {
		conn, err = dialer.DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// Get sends an HTTP request from the host. If that fails, it returns status 0 and the error.
func (h *Host) Get(url string) (status int, body string) {
	client := http.Client{Timeout: Timeout, Transport: &http.Transport{DialContext: h.Dial, DisableKeepAlives: true}}
	response, err := client.Get(url)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()

	data, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err.Error()
	}
	return response.StatusCode, string(data)
}

// Serve runs an HTTP server on the host until the test ends.
func (h *Host) Serve(address string, handler http.Handler) *http.Server {
	h.t.Helper()
	server := &http.Server{Handler: handler}
	h.t.Cleanup(func() { server.Close() })
	Check(h.t, h.Do(func() error {
		listener, err := net.Listen("tcp4", address)
		if err == nil {
			go server.Serve(listener)
		}
		return err
	}))
	return server
}

// LAN is one network segment.
type LAN struct {
	bridge *Host
	ports  int
}

// NewLAN creates a segment without hosts.
func NewLAN(t T) *LAN {
	t.Helper()
	l := &LAN{bridge: NewHost(t)}
	l.bridge.IP("link add br0 up type bridge")
	return l
}

// Host adds a host. The first one has 10.1.0.2/16 on eth0, the next one 10.1.0.3/16, and so on.
func (l *LAN) Host() *Host {
	h := NewHost(l.bridge.t)
	h.Addr = fmt.Sprint("10.1.0.", l.ports+2)
	l.Connect(h, "eth0", h.Addr+"/16")
	h.IP("route add default via 10.1.255.254")
	return h
}

// Connect gives a host a new interface on this segment.
func (l *LAN) Connect(h *Host, name, prefix string) {
	l.ports++
	l.bridge.IP(fmt.Sprintf("link add p%d up master br0 type veth peer name %s netns %d", l.ports, name, h.Thread))

	// Duplicate address detection would add the IPv6 link-local address seconds later, in the middle of a test.
	// Chromium aborts its requests when an address changes.
	h.Run("sysctl", "--ignore", "-w", "net.ipv6.conf."+name+".accept_dad=0")
	h.IP("addr add "+prefix+" brd + dev "+name, "link set "+name+" up")

	// The kernel activates links in the background. A beacon sent before that would be lost.
	Until(h.t, name+" is up", func() (bool, any) {
		state := h.Run("ip", "link", "show", name) + l.bridge.Run("ip", "link", "show", fmt.Sprint("p", l.ports))
		return strings.Count(state, "state UP") == 2, state
	})
}
