//go:build linux && packages

package kit

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// guarded lists the files that the tests must not change on this machine.
var guarded = []string{
	"/etc/default/pace-node*", "/etc/pace-node*", "/etc/init.d/pace-node*", "/etc/rc?.d/*pace-node*",
	"/etc/ufw/applications.d/pace-node*", "/etc/needrestart/conf.d/pace-node*",
	"/etc/systemd/system/*pace*", "/etc/systemd/system/*.wants/*pace*", "/etc/systemd/system/pace-node.service.d/*",
	"/lib/systemd/system/*pace-node*", "/usr/lib/systemd/system/*pace-node*",
	"/usr/lib/systemd/system-preset/*pace-node*",
	"/usr/lib/sysusers.d/*pace-node*", "/usr/lib/firewalld/services/*pace-node*", "/usr/libexec/pace-node*",
	"/usr/share/pace-node*", "/usr/share/doc/pace-node*",
	"/usr/bin/pace*", "/usr/sbin/pace*", "/usr/local/bin/pace*", "/opt/pace-node*", "/Library",
	"/var/lib/pace-node*", "/var/log/pace-node*", "/run/pace-node*",
	"/var/lib/systemd/deb-systemd-helper-enabled/pace-node*", "/var/lib/systemd/deb-systemd-helper-masked/pace-node*",
	"/var/lib/dpkg/info/pace-node*", "/etc/nftables.conf", "/etc/hostname",
	fmt.Sprintf("/run/systemd/nspawn/propagate/pk%d-*", os.Getpid()), fmt.Sprintf("/run/netns/pk%d-*", os.Getpid()),
}

// snapshot describes the matching files, and the accounts and processes of pace-node.
func snapshot(patterns []string) (map[string]string, error) {
	out := map[string]string{}
	note := func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil // deleted meanwhile, or unreadable
		}
		info, err := os.Lstat(path)
		if err != nil {
			return nil
		}
		text := info.Mode().String()
		switch {
		case info.Mode().IsRegular():
			data, err := os.ReadFile(path)
			if err != nil {
				return nil
			}
			text += fmt.Sprintf(" %x", sha256.Sum256(data))
		case info.Mode()&fs.ModeSymlink != 0:
			to, _ := os.Readlink(path)
			text += " " + to
		}
		out[path] = text
		return nil
	}
	for _, pattern := range patterns {
		found, err := filepath.Glob(pattern)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", pattern, err)
		}
		for _, path := range found {
			if err := filepath.WalkDir(path, note); err != nil {
				return nil, err
			}
		}
	}
	for _, file := range []string{"/etc/passwd", "/etc/group"} {
		data, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(data)) {
			if strings.Contains(line, "pace") {
				out[file+": "+strings.TrimSpace(line)] = ""
			}
		}
	}
	// Find running copies of the installed program.
	processes, _ := filepath.Glob("/proc/[0-9]*/root")
	here, err := os.Readlink("/proc/self/ns/mnt")
	if err != nil {
		return nil, err
	}
	for _, root := range processes {
		process := filepath.Dir(root)
		if there, err := os.Readlink(process + "/ns/mnt"); err != nil || there != here {
			continue // in a container, or exited
		}
		if exe, _ := os.Readlink(process + "/exe"); exe == "/usr/bin/pace-node" || exe == "/usr/local/bin/pace-node" {
			out[process] = exe
		}
	}
	return out, nil
}

// changes lists the differences between two snapshots.
func changes(before, after map[string]string) (out []string) {
	for path, was := range before {
		if is, there := after[path]; !there {
			out = append(out, path+" is gone")
		} else if is != was {
			out = append(out, path+" is changed")
		}
	}
	for path := range after {
		if _, there := before[path]; !there {
			out = append(out, path+" is new")
		}
	}
	slices.Sort(out)
	return out
}

// Main runs the tests, and fails if they changed this machine.
func Main(m *testing.M) {
	before, err := snapshot(guarded)
	status := m.Run()
	after, failed := snapshot(guarded)
	for _, err := range []error{err, failed} {
		if err != nil {
			fmt.Fprintln(os.Stderr, "FAIL: cannot inspect this machine:", err)
			status = 1
		}
	}
	if changed := changes(before, after); changed != nil {
		fmt.Fprintf(os.Stderr, "FAIL: the tests changed this machine:\n%s\n", strings.Join(changed, "\n"))
		status = 1
	}
	os.Exit(status)
}
