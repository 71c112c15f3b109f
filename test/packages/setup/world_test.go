//go:build linux && packages

// Package setup tests pacectl init and add, as an ordinary user, against empty hosts with the real sshd and sudo.
package setup

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"pace-node/internal/util/display"
	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

// workstation is the computer of Alice. It has pacectl where "make install" puts it, and runs no node.
type workstation struct {
	*kit.Host
	t *testing.T
}

func newWorkstation(t *testing.T, h *kit.Host) workstation {
	w := workstation{h, t}
	w.Copy(kit.Person, "/usr/local/bin/person")
	w.Run("dpkg -x "+w.Package(kit.New, "deb")+" /tmp/deb", "useradd -m alice")
	w.does("install -D /tmp/deb/usr/bin/pace-node .local/bin/pacectl")
	w.does("mkdir .ssh && ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519")
	return w
}

// try types a command in Alice's home folder. With -v, the test prints a transcript.
func (w workstation) try(command string) kit.Result {
	w.t.Helper()
	result := w.Try("runuser -l alice -c " + display.SingleQuote(command))
	w.t.Logf("$ %s\n%s", command, result.Output)
	return result
}

// does is like try, but the command must succeed.
func (w workstation) does(command string) kit.Result {
	w.t.Helper()
	return w.try(command).Exits(0)
}

// types is like try, but in a terminal. answers has Alice's answer to each question; see kit.Person.
func (w workstation) types(command string, answers map[string]string) kit.Result {
	w.t.Helper()
	encoded, err := json.Marshal(answers)
	kit.Must(w.t, err)
	kit.Must(w.t, os.WriteFile(w.Path("/srv/answers"), encoded, 0o644))
	return w.try("person /srv/answers " + command)
}

// allow lets Alice log in to a host under an alias, and use sudo there. settings are more lines for her ssh.
// With an empty password, sudo asks for none.
func (w workstation) allow(h *kit.Host, alias, password string, settings ...string) {
	w.t.Helper()
	h.Run("useradd -m -s /bin/bash -G sudo alice", "systemctl start ssh")
	h.Write("/home/alice/.ssh/authorized_keys", w.Run("cat /home/alice/.ssh/id_ed25519.pub").Output)
	if password == "" {
		h.Write("/etc/sudoers.d/alice", "alice ALL=(ALL) NOPASSWD: ALL")
	} else {
		kit.Must(w.t, os.WriteFile(h.Path("/srv/password"), []byte("alice:"+password+"\n"), 0o600))
		h.Run("chpasswd -c SHA256 </srv/password")
	}

	// For each setting, ssh takes the first value.
	settings = append(settings, fmt.Sprint("HostName 10.79.0.", h.Number))
	w.Run("cat >>/home/alice/.ssh/config <<'END'\nHost " + alias + "\n" + strings.Join(settings, "\n") + "\nEND")
}

const knownHostKey = "StrictHostKeyChecking accept-new"
