//go:build e2e

// Package fleet tests an administrator's tasks from start to end, with real terminals, helpers and signals.
package fleet

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"pace-node/test/lab"
)

// TestReadme types the README's commands into terminals on two machines. Both must end up configured.
func TestReadme(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile(lab.Source("README.md"))
	lab.Check(t, err)
	lan, home := lab.NewLAN(t), t.TempDir()
	alder := lan.Host().Node("alder").Found()
	birch := lan.Host().Node("birch").Start()
	birch.Asks(alder)
	nodes := map[string]*lab.Node{"alder": alder, "birch": birch}

	for _, line := range regexp.MustCompile(`(?m)^(alder|birch)\$ (.*)`).FindAllStringSubmatch(string(readme), -1) {
		n, command := nodes[line[1]], strings.ReplaceAll(line[2], "/etc/motd", home+"/$PACE_NAME")
		cmd := n.Shell(command)
		cmd.Dir, cmd.Env = home, append(cmd.Env, "HOME="+home)
		approves := strings.HasSuffix(command, "approve")
		if approves {
			cmd.Stdin = strings.NewReader("yes\n")
		}

		out, err := n.Host.Output(cmd)
		t.Logf("%s\n%s", line[0], out)
		lab.Check(t, err)
		if approves {
			birch.Follows(alder)
		}
	}
	for name := range nodes {
		motd, err := os.ReadFile(filepath.Join(home, name))
		lab.Check(t, err)
		lab.Contains(t, string(motd), name)
	}
}
