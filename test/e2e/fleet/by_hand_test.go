//go:build e2e

// Package fleet tests an administrator's tasks from start to end, with real terminals, helpers and signals.
package fleet

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/test/lab"
)

const passphrase = "correct horse battery"

// TestSetupByHand types the manual's commands on a workstation and on two machines. Both must end up configured.
func TestSetupByHand(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(lab.Source("docs/security/signers.md"))
	lab.Check(t, err)
	_, section, found := strings.Cut(string(page), "\n## Trust a key by hand\n")
	if !found {
		t.Fatal("the page has lost that section")
	}
	section, _, _ = strings.Cut(section, "\n## ")

	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	birch := lan.Host().Node("birch").Start()
	birch.Asks(alder)
	nodes := map[string]*lab.Node{"alder": alder, "birch": birch, "laptop": lan.Host().Node("laptop")}
	homes := map[string]string{"alder": t.TempDir(), "birch": t.TempDir(), "laptop": t.TempDir()}
	placed := t.TempDir()
	tools := sshTools(t, homes, alder, birch)

	// The machines share one disk, so each gets its own file in place of /etc/pace-hello.
	ownFile := strings.NewReplacer(
		"to: /etc/pace-hello}", "to: "+placed+"/alder, only: alder}, "+
			"{from: hello.tmpl, to: "+placed+"/birch, only: birch}",
		"/etc/pace-hello", placed+"/$PACE_NAME")

	typed := regexp.MustCompile(`(?m)^(alder|birch|laptop)\$ (.*)`)
	for _, line := range typed.FindAllStringSubmatch(section, -1) {
		node := nodes[line[1]]
		command := ownFile.Replace(line[2])
		cmd := node.Shell("PATH=" + tools + ":$PATH; " + command)
		cmd.Dir = homes[node.Name]
		cmd.Env = append(cmd.Env, "HOME="+cmd.Dir, "SSH_ASKPASS="+tools+"/askpass", "SSH_ASKPASS_REQUIRE=force")

		approves := strings.HasSuffix(command, "approve")
		if approves {
			cmd.Stdin = typesAgain("yes")
		} else if strings.Contains(command, "pacectl push") || strings.Contains(command, "pacectl run") {
			cmd.Stdin = typesAgain(passphrase)
		}

		out, err := node.Host.Output(cmd)
		t.Logf("%s\n%s", line[0], out)
		lab.Check(t, err)
		if approves {
			birch.Follows(alder)
		}
	}

	key, err := os.ReadFile(filepath.Join(homes["laptop"], "ops"))
	lab.Check(t, err)
	_, err = ssh.ParsePrivateKeyWithPassphrase(key, []byte(passphrase)) // This fails for an unencrypted key.
	lab.Check(t, err)

	for _, name := range []string{"alder", "birch"} {
		hello, err := os.ReadFile(filepath.Join(placed, name))
		lab.Check(t, err)
		lab.Contains(t, string(hello), name)
	}
}

// typesAgain is a person who keeps typing a line, because a question discards what was typed before it.
type typesAgain string

func (line typesAgain) Read(keys []byte) (int, error) {
	time.Sleep(200 * time.Millisecond)
	return copy(keys, line+"\n"), nil
}

// sshTools returns a folder with stand-ins for ssh, scp, usermod and ssh-keygen's askpass.
// As on a hardened machine, root cannot log in. An account reaches its node only as a member of pace-admin.
func sshTools(t *testing.T, homes map[string]string, nodes ...*lab.Node) string {
	ssh := `while [ "$1" != -- ]; do shift; done; cd /` + "\n"
	scp := ""
	for _, node := range nodes {
		ssh += `[ "$2" = ` + node.Name + ` ] && grep -qw pace-admin ` + homes[node.Name] + `/groups && ` +
			`exec env PACE_STATE_DIR=` + node.Dir + ` sh -c "$3"` + "\n"
		scp += `[ "$2" = ` + node.Name + `: ] && exec cp "$1" ` + homes[node.Name] + "\n"
	}

	tools := lab.TempDir(t)
	lab.Script(t, tools+"/ssh", ssh+"exit 255")
	lab.Script(t, tools+"/scp", scp+"exit 255")
	lab.Script(t, tools+"/usermod", `echo "$@" >>"$HOME/groups"`)
	lab.Script(t, tools+"/askpass", "echo "+passphrase)
	return tools
}
