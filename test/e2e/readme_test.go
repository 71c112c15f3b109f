//go:build e2e

package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// programs returns a folder for PATH with our programs, and a sudo and an scp for machines that share their files.
func programs(t *testing.T) string {
	t.Helper()
	path := t.TempDir()
	for _, err := range []error{
		os.WriteFile(filepath.Join(path, "sudo"), []byte("#!/bin/sh\nexec env \"$@\"\n"), 0o700),
		os.WriteFile(filepath.Join(path, "scp"), []byte("#!/bin/sh\ntest -f \"$1\"\n"), 0o700),
		os.Symlink(binary, filepath.Join(path, "pace-node")),
		os.Symlink(binary, filepath.Join(path, "pacectl")),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	return path
}

// TestReadme types the README's commands into terminals on two machines. Both must end up configured.
func TestReadme(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	l := newLAN(t, 2)
	alder := l.hosts[0].start(t, "alder")
	nextSecond(t)
	birch := l.hosts[1].start(t, "birch")
	birch.asks(alder)
	nodes := map[string]*node{"alder": alder, "birch": birch}
	home, path := t.TempDir(), programs(t)

	for _, line := range regexp.MustCompile(`(?m)^(alder|birch)\$ (.*)`).FindAllStringSubmatch(string(readme), -1) {
		n, command := nodes[line[1]], strings.ReplaceAll(line[2], "/etc/motd", home+"/$PACE_NAME")
		cmd := n.inside("script", "--quiet", "--return", "--command", command, os.DevNull)
		cmd.Dir = home
		cmd.Env = append(os.Environ(), "SHELL=/bin/sh", "HOME="+home, "PATH="+path+":"+os.Getenv("PATH"),
			"PACE_STATE_DIR="+n.dir, "PACE_NAME="+n.name)
		approves := strings.HasSuffix(command, "approve")
		if approves {
			cmd.Stdin = strings.NewReader("yes\n")
		}
		out, err := cmd.CombinedOutput()
		t.Logf("%s\n%s", line[0], out)
		if err != nil {
			t.Fatal(err)
		}
		if approves {
			birch.inMode("learner", alder)
			birch.follows(alder)
		}
	}
	for name := range nodes {
		if motd, err := os.ReadFile(filepath.Join(home, name)); !strings.Contains(string(motd), name) {
			t.Errorf("%s is not configured: %q, %v", name, motd, err)
		}
	}
}
