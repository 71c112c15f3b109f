//go:build e2e

package fleet

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"pace-node/test/lab"
)

// sshSite is a workstation, the voter alder and the learner birch on one host. A real sshd with its default limits
// serves both machines.
type sshSite struct {
	t    *testing.T
	host *lab.Host
	home string // of the account that logs in
}

func newSSHSite(t *testing.T) *sshSite {
	host := lab.NewHost(t)
	alder := host.LoopbackNode("alder").Found()
	host.LoopbackNode("birch", "--ssh-port=22").Join(alder)
	s := &sshSite{t: t, host: host, home: lab.TempDir(t)}

	host.Mount("tmpfs", "/run", "mode=0755")
	host.Run("mkdir", "/run/sshd")
	host.Run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", s.home+"/key")
	s.configure("/bin/bash", "")
	lab.WriteFile(t, s.home+"/banner", "Authorized use only.\n")
	config := lab.WriteFile(t, s.home+"/sshd_config", fmt.Sprintf(`HostKey %[1]s/key
AuthorizedKeysFile %[1]s/key.pub
Banner %[1]s/banner
StrictModes no
UsePAM no
SetEnv PATH=%[2]s:/usr/bin:/bin PACE_STATE_DIR=%[3]s
`, s.home, filepath.Dir(lab.Built("pacectl")), alder.Dir))

	host.Background(lab.Command("/usr/sbin/sshd", "-D", "-f", config))
	lab.Until(t, "sshd accepts the key", func() (bool, any) {
		_, err := host.Output(lab.Command("ssh", "alder", "true"))
		return err == nil, err
	})
	return s
}

// configure sets the account's login shell, and the workstation's ssh settings. Only this host sees the files.
func (s *sshSite) configure(shell, settings string) {
	s.host.ReplaceFile("/etc/passwd", "root:x:0:0::"+s.home+":"+shell+"\nsshd:x:100:65534::/run/sshd:/bin/false\n")
	s.host.ReplaceFile("/etc/ssh/ssh_config", fmt.Sprintf(`%[2]s
IdentityFile %[1]s/key
IdentityAgent none
StrictHostKeyChecking no
UserKnownHostsFile %[1]s/known_hosts
KexAlgorithms curve25519-sha256
Host alder
HostName 127.0.0.1
`, s.home, settings))
}

func (s *sshSite) pacectl(args ...string) (string, error) {
	cmd := lab.Command(append([]string{lab.Built("pacectl")}, args...)...)
	cmd.Env = append(cmd.Env, "HOME="+s.home, "XDG_CONFIG_HOME="+s.home)
	return s.host.Output(cmd)
}

// TestSettingsOfSSH tries each way in which pacectl uses ssh: a whole command, the relay, and a login to a machine.
func TestSettingsOfSSH(t *testing.T) {
	t.Parallel()
	s := newSSHSite(t)
	lab.WriteFile(t, s.home+"/.bashrc", "printf Welcome; trap 'echo Goodbye' EXIT\n")
	lab.WriteFile(t, s.home+"/.cshrc", "echo Welcome\n")
	lab.Check(t, os.MkdirAll(s.home+"/.config/fish", 0o700))
	lab.WriteFile(t, s.home+"/.config/fish/config.fish", "echo Welcome\n")

	const onVoter = "Host alder\n"
	for _, c := range []struct{ name, shell, settings string }{
		{"bashrc", "bash", ""},
		{"fish", "fish", ""},
		{"csh", "tcsh", ""},
		{"tmux", "sh", "RemoteCommand tmux attach\nRequestTTY force"},
		{"local command", "sh", onVoter + "PermitLocalCommand yes\nLocalCommand cat; echo Connected"},
		{"port in use", "sh", onVoter + "LocalForward 22 localhost:80\nExitOnForwardFailure yes"},
		{"only a tunnel", "sh", onVoter + "SessionType none\nStdinNull yes\nForkAfterAuthentication yes"},
		{"shared", "sh", onVoter + "ControlMaster auto\nControlPersist 1\nControlPath " + s.home + "/shared"},
	} {
		t.Run(c.name, func(t *testing.T) {
			shell, err := exec.LookPath(c.shell)
			if err != nil {
				t.Skip("needs " + c.shell)
			}
			s.configure(shell, c.settings+"\nHost *")

			for _, args := range [][]string{
				{"key", "--via=alder"}, {"machines", "--via=alder", "--columns=os,arch"}, {"use", "alder"},
			} {
				out, err := s.pacectl(append(args, "--json")...)
				if err != nil || !json.Valid([]byte(out)) {
					t.Errorf("%s prints %q: %v", args[0], out, err)
				}
			}
			out, err := s.pacectl("ssh", "--via=alder", "birch", "echo", "logged", "in")
			if err != nil || !strings.Contains(out, "logged in") {
				t.Errorf("ssh prints %q: %v", out, err)
			}
		})
	}

	t.Run("a login that runs something else is no success", func(t *testing.T) {
		s.configure(lab.Script(t, s.home+"/menu", "echo Closed for today"), "")
		for _, args := range [][]string{{"reject", "cedar", "--via=alder"}, {"key", "--via=alder"}} {
			_, err := s.pacectl(args...)
			lab.Contains(t, fmt.Sprint(err), "exit status 5", "Closed for today")
		}
	})
}

// By default, sshd starts to drop new connections once ten have not logged in yet.
func TestManyLoginsAtOnce(t *testing.T) {
	t.Parallel()
	s := newSSHSite(t)
	for name, settings := range map[string]string{
		"plain": "",
		// The first login must not take the others with it when it ends.
		"quiet and shared": "LogLevel QUIET\nHost alder\nControlMaster auto\nControlPath " + s.home + "/shared",
	} {
		s.configure("/bin/sh", settings+"\nHost *")

		failures := make([]error, 30)
		var logins sync.WaitGroup
		for i := range failures {
			args := []string{"ssh", "--via=alder", "birch", "true"}
			if i%5 == 4 {
				args = []string{"machines", "--via=alder"}
			}
			logins.Go(func() { _, failures[i] = s.pacectl(args...) })
		}
		logins.Wait()
		if err := errors.Join(failures...); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// For an account that PAM denies after a good key, ssh prints nearly the same as for a busy sshd.
// A site may lock the account or ban the address after a few such logins.
func TestDeniedLoginIsNotRetriedLikeABusyOne(t *testing.T) {
	t.Parallel()
	s := newSSHSite(t)
	s.host.Mount("tmpfs", "/etc/pam.d", "mode=0755")
	s.host.Run("sh", "-c", "echo account required pam_deny.so >/etc/pam.d/sshd")
	log := lab.WriteFile(t, s.home+"/denied.log", "")
	s.host.Background(lab.Command("/usr/sbin/sshd", "-D", "-f", s.home+"/sshd_config", "-E", log,
		"-oUsePAM=yes", "-oBanner=none", "-oPort=2222"))
	count := func(text string) int {
		lines, _ := os.ReadFile(log)
		return strings.Count(string(lines), text)
	}
	lab.Until(t, "sshd listens", func() (bool, any) { return count("listening") > 0, nil })
	s.configure("/bin/sh", "Host denied\nHostName 127.0.0.1\nPort 2222\nHost behind\nProxyJump denied\nHost *")
	s.host.Output(lab.Command("ssh", "denied", "true")) // ssh learns the host's key. That note would end the retries.
	key := "--key=" + s.home + "/key"
	for _, args := range [][]string{{"trust", "--via=alder", s.home + "/key.pub"}, {"new", s.home + "/site"}} {
		_, err := s.pacectl(args...)
		lab.Check(t, err)
	}

	for _, args := range [][]string{
		{"machines", "--via=denied"}, {"machines", "--via=behind"}, {"use", "denied"},
		{"ssh", "--via=denied", "birch", "true"},
		{"run", key, "--via=denied", "--all", "--", "true"}, {"push", key, "--via=denied", s.home + "/site"},
		{"init", key, "--yes", "denied"}, {"add", key, "--yes", "--via=alder", "denied"},
	} {
		before := count("by PAM")
		_, err := s.pacectl(args...)
		if denied := count("by PAM") - before; err == nil || denied < 1 || denied > 2 {
			t.Errorf("%q: got %d denied logins: %v", args, denied, err)
		}
	}
}
