//go:build linux && packages

package kit

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

// Host is a Debian container that runs systemd. Host N has the name hostN and the address 10.79.0.N.
type Host struct {
	Number int

	t      *testing.T
	dir    string // the state of all hosts on the LAN
	prefix string // of the LAN's namespaces
	site   *Site  // nil on the LAN
}

var lans atomic.Int32

// Boot starts one host, and marks the test as parallel.
func Boot(t *testing.T) *Host {
	t.Helper()
	return BootLAN(t, 1)[0]
}

// BootLAN starts hosts on a private LAN, and marks the test as parallel.
func BootLAN(t *testing.T, count int) []*Host {
	t.Helper()
	needRoot(t)
	t.Parallel()

	dir, prefix := filepath.Join(t.TempDir(), "lab"), fmt.Sprintf("pk%d-%d", os.Getpid(), lans.Add(1))
	var hosts []*Host
	for i := range count {
		hosts = append(hosts, &Host{Number: i + 1, t: t, dir: dir, prefix: prefix})
	}
	last := hosts[count-1]
	t.Cleanup(func() { last.control("down") })
	last.control("up")

	t.Cleanup(func() {
		for _, h := range hosts {
			if t.Failed() {
				journal, _ := h.tryIfOn("journalctl -n 30 -u 'pace-node*' | cut -c1-200")
				t.Logf("host %d:\n%s", h.Number, journal.Output)
			}
		}
	})
	return hosts
}

// Use makes the host report its failures to a subtest, until that subtest ends.
func (h *Host) Use(t *testing.T) {
	parent := h.t
	h.t = t
	t.Cleanup(func() { h.t = parent })
}

// control runs a command of hosts.sh with the host's number.
func (h *Host) control(command string, args ...string) {
	h.t.Helper()
	env := append(os.Environ(), "ROOTFS="+Prepared(h.t, "rootfs"), "LAB="+h.dir, "P="+h.prefix, "NET=10.79.0")
	argv := []string{Root + "test/packages/kit/hosts.sh", command, fmt.Sprint(h.Number)}
	Exec(h.t, env, append(argv, args...)...).Exits(0)
}

// Unplug disconnects the network cable.
func (h *Host) Unplug() { h.control("cut") }

// Plug connects the network cable.
func (h *Host) Plug() { h.control("join") }

// RemoveAddress takes the host's address away, as if DHCP had not answered yet.
func (h *Host) RemoveAddress() { h.control("unaddress") }

// RestoreAddress gives the address back.
func (h *Host) RestoreAddress() { h.control("address") }

// AddDisk mounts an empty ext4 disk in a host that is off. All other files are in memory, and survive CutPower.
func (h *Host) AddDisk(path string) { h.control("disk", path) }

// CutPower kills all of the host's processes. The disk from AddDisk loses what was not synced.
func (h *Host) CutPower() { h.control("crash") }

// PowerOff shuts the host down cleanly.
func (h *Host) PowerOff() { h.control("off") }

// PowerOn boots the host after CutPower or PowerOff.
func (h *Host) PowerOn() { h.control("boot") }

// Wipe replaces the host with a newly installed system. It keeps its name and its address.
func (h *Host) Wipe() { h.control("wipe") }

// SaveImage keeps the files of a host that is off, for BootImage.
func (h *Host) SaveImage() { h.control("save") }

// BootImage replaces the files of a host that is off with those of SaveImage, and boots it.
func (h *Host) BootImage() { h.control("reimage") }

// Reboot shuts the host down cleanly and boots it.
func (h *Host) Reboot() {
	h.PowerOff()
	h.PowerOn()
}

// pidFile has the process id of the host's systemd-nspawn. It outlasts a reboot, and is gone while the host is off.
func (h *Host) pidFile() string { return fmt.Sprintf("%s/%d/pid", h.dir, h.Number) }

// AwaitPowerOff waits until the host has switched itself off.
func (h *Host) AwaitPowerOff() {
	h.t.Helper()
	Poll(h.t, fmt.Sprintf("host %d to power off", h.Number), func() (string, bool) {
		_, err := os.Stat(h.pidFile())
		return "", err != nil
	})
}

// Try runs shell commands until one fails.
func (h *Host) Try(commands ...string) Result {
	h.t.Helper()
	result, on := h.tryIfOn(commands...)
	if !on {
		h.t.Fatal(result.Output)
	}
	return result
}

func (h *Host) tryIfOn(commands ...string) (result Result, on bool) {
	h.t.Helper()
	nspawn, err := os.ReadFile(h.pidFile())
	systemd := onlyChild(strings.TrimSpace(string(nspawn)))
	if err != nil || systemd == "" || !isSystemd(systemd) {
		return Result{Output: fmt.Sprintf("host %d is off", h.Number), Status: -1}, false
	}

	env := []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8",
		"DEBIAN_FRONTEND=noninteractive"}
	script := "{ " + strings.Join(commands, "\n} && { ") + "\n}"
	// With --all, nsenter would skip the namespaces that an exiting host has lost, and run the script on this machine.
	// A shutdown pauses all processes. If nsenter forked, it would pause with its child, and block the host.
	result = Exec(h.t, env, "nsenter", "-t", systemd, "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup",
		"--no-fork", "--", "sh", "-c", `sh -c "$0"; exit $?`, script)
	result.command = fmt.Sprintf("host %d: %s", h.Number, strings.Join(commands, " && "))
	return result, true
}

// isSystemd is false while systemd-nspawn prepares a boot. Until then, its child sees this machine's files.
func isSystemd(pid string) bool {
	name, _ := os.ReadFile("/proc/" + pid + "/comm")
	return string(name) == "systemd\n"
}

// Run runs shell commands that must all succeed.
func (h *Host) Run(commands ...string) Result {
	h.t.Helper()
	return h.Try(commands...).Exits(0)
}

// Until retries shell commands until they all succeed. The host may reboot meanwhile.
func (h *Host) Until(commands ...string) (result Result) {
	h.t.Helper()
	Poll(h.t, fmt.Sprintf("%q on host %d", commands, h.Number), func() (string, bool) {
		result, _ = h.tryIfOn(commands...)
		return result.Output, result.Status == 0
	})
	return result
}

// Copy copies a file or folder from this machine to the host.
func (h *Host) Copy(from, to string) {
	h.t.Helper()
	Exec(h.t, nil, "cp", "-r", from, h.Path(to)).Exits(0)
}

// Path returns where this machine sees a file of the host. That also works while the host is off.
func (h *Host) Path(file string) string { return fmt.Sprintf("%s/%d/root%s", h.dir, h.Number, file) }

// Write writes a file, and creates its directory if needed.
func (h *Host) Write(path string, lines ...string) {
	h.t.Helper()
	h.Run("mkdir -p "+filepath.Dir(path), "cat >"+path+" <<'END'\n"+strings.Join(lines, "\n")+"\nEND")
}

// Override replaces a service's drop-in with these settings.
func (h *Host) Override(service string, settings ...string) {
	h.t.Helper()
	h.Write("/etc/systemd/system/"+service+".service.d/test.conf", append([]string{"[Service]"}, settings...)...)
	h.Run("systemctl daemon-reload")
}

// Package copies the deb or rpm of a version to the host, and returns its path there.
func (h *Host) Package(version, format string) string {
	h.t.Helper()
	path := "/root/" + version + "." + format
	h.Copy(Prepared(h.t, version+"/*."+format), path)
	return path
}

// Download puts Debian's packages into the host's cache, for a later apt-get install.
// The host has no internet, so its apt downloads in this machine's network.
func (h *Host) Download(packages ...string) {
	h.t.Helper()
	Exec(h.t, nil, "cp", "--remove-destination", "/etc/resolv.conf", "/etc/hosts", h.Path("/etc")).Exits(0)

	// Linux shares the processors between sessions, and each service of each host is one. In the session that all tests
	// share, apt would need minutes to unpack its lists.
	Exec(h.t, nil, "setsid", "--wait", "chroot", h.Path(""), "sh", "-ec",
		"apt-get -q update -o Acquire::Languages=none; "+
			"apt-get -qy install --download-only --reinstall "+strings.Join(packages, " ")).Exits(0)
}

// Install installs the deb of a version, with settings in the environment.
func (h *Host) Install(version string, settings ...string) {
	h.t.Helper()
	h.Run(strings.Join(settings, " ") + " dpkg -i " + h.Package(version, "deb"))
}

// Program copies the bare program of a version to the host, and returns its path there.
func (h *Host) Program(version string) string {
	h.t.Helper()
	folder := "/root/unpacked-" + version
	h.Run("dpkg-deb -x " + h.Package(version, "deb") + " " + folder)
	return folder + "/usr/bin/pace-node"
}

// InstallBare installs a version without a package, as pacectl init does, with settings in the environment.
func (h *Host) InstallBare(version string, settings ...string) {
	h.t.Helper()
	h.Run("install "+h.Program(version)+" /usr/bin/", "ln -s pace-node /usr/bin/pacectl",
		strings.Join(settings, " ")+" pace-node --install-service --discovery-reply-port=6682")
}

// ServiceIs checks the output of systemctl's is-enabled and is-active.
func (h *Host) ServiceIs(enabled, active string) {
	h.t.Helper()
	h.Try("systemctl is-enabled pace-node; systemctl is-active pace-node").Prints(enabled, active)
}

// Crash sends a signal to the node, and waits until systemd has restarted it.
func (h *Host) Crash(signal string) {
	h.t.Helper()
	const restarts = "systemctl show -p NRestarts --value pace-node"
	before := h.Run(restarts, "systemctl kill --kill-who=main -s "+signal+" pace-node").Output
	h.Until("test $("+restarts+") -gt "+before, "systemctl -q is-active pace-node")
}
