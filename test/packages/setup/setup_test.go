//go:build linux && packages

package setup

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"pace-node/test/packages/kit"
)

func TestFourCommands(t *testing.T) {
	hosts := kit.BootLAN(t, 6)
	alder, birch, cedar, elm, fir := hosts[1], hosts[2], hosts[3], hosts[4], hosts[5]
	password, passphrase := "it's $"+rand.Text(), rand.Text()
	answers := map[string]string{
		`\(yes/no/\[fingerprint\]\)\?`: "yes", `\(yes, no\)`: "yes",
		`[Pp]assword for sudo on \w+:`: password, `[Pp]assphrase .*:`: passphrase,
	}

	// fir's node is older than alder's will be. With discovery, alder would ask to join it.
	fir.Run("rpm -i --nodeps " + fir.Package(kit.New, "rpm"))

	w := newWorkstation(t, hosts[0])
	w.allow(alder, "alder", password, "ControlMaster auto", "ControlPath ~/.ssh/shared-%C", "ControlPersist 10m")
	birch.Write("/etc/ssh/sshd_config.d/port.conf", "Port 2222")
	w.allow(birch, "birch", password, "Port 2222", "ProxyJump fir")
	birch.Run("mount -t tmpfs -o noexec none /tmp", "echo 'echo Welcome' >/home/alice/.bashrc")
	birch.Run("systemd-run -q python3 -c 'import fcntl, signal; " +
		`fcntl.lockf(lock := open("/var/lib/dpkg/lock-frontend", "w"), fcntl.LOCK_EX); signal.pause()'`)
	w.allow(cedar, "cedar", password, "RemoteCommand tmux attach", "RequestTTY force")
	w.allow(fir, "fir", password, knownHostKey)
	w.allow(elm, "elm", "", knownHostKey, "User root")
	elm.Run("cp -r /home/alice/.ssh /root", "rm /usr/bin/sudo")
	argumentLists := watchArguments(t)

	// The four commands. The first time, ssh asks about each host's key.
	plan := w.types("pacectl init alder birch cedar --voters=3 --dry-run", answers).Exits(0)
	if asked := strings.Count(plan.Output, "(yes/no/[fingerprint])"); asked != 3 {
		t.Errorf("ssh has asked about %d host keys", asked)
	}
	alder.Run("test ! -e /usr/bin/pace-node")
	w.types("pacectl init alder birch cedar --voters=3", answers).Exits(0)
	w.does("pacectl new site")
	w.does(`printf '#!/bin/sh\necho "role=$PACE_LABEL_role" >/root/applied\n' >site/apply && rm site/check`)
	w.types("pacectl push site --soak=0", answers).Exits(0).Contains("Passphrase")
	for _, h := range []*kit.Host{alder, birch, cedar} {
		h.Run("cat /root/applied").Prints("role=")
		h.Run("cat /etc/pace-hello").Contains("Hello from host")
	}
	birch.IsConfined()
	alder.Run("test ! -e /etc/systemd/system/pace-node.service.d", "journalctl -u pace-node").Omits("Found the fleet")

	// elm claims to have an ARM processor, and damages its upload. That does not stop fir, which has the package.
	w.Run("mkdir -p /home/alice/.local/lib/pace-node")
	w.Copy(kit.Prepared(t, "linux-arm64")+"/", "/home/alice/.local/lib/pace-node/linux-arm64")
	elm.Write("/usr/local/bin/uname", `[ "$1" = -m ] && echo aarch64 || /usr/bin/uname "$1"`)
	elm.Write("/usr/local/bin/sha256sum", "cat >/srv/received")
	elm.Run("chmod +x /usr/local/bin/*")
	w.types("pacectl add elm fir", answers).Exits(1).Contains("#1")
	elm.Run("ls -A /usr/bin").Omits("pace")
	elm.Run("chmod +x /srv/received", "rm /usr/local/bin/*")
	kit.Exec(t, nil, "qemu-aarch64-static", elm.Path("/srv/received"), "--version").Exits(0).Contains("linux/arm64")
	fir.Until("cat /root/applied").Prints("role=")
	fir.Run("rpm -V --nodeps --noconfig pace-node", "test ! -e /etc/systemd/system/pace-node.service")
	fir.Run("id -nG alice").Omits("pace-admin")

	// elm gives its invite to a second machine. Then a firewall blocks it. In the end, it joins with its label.
	elm.Write("/usr/local/bin/pacectl", `[ "$2" = - ] || exit 0`, `export PACE_JOIN="$(cat)"`,
		"pace-node --state-dir=/srv/second --name=second --listen=:0 --listen-raft=:0 "+
			"--admin-listen= --discovery= >/srv/log 2>&1 &",
		"until grep -qs learner /srv/second/formation.json; do sleep 0.1; done; kill $!")
	elm.Run("chmod +x /usr/local/bin/pacectl")
	advice := w.try("pacectl add elm --yes").Exits(1).Output
	w.does(regexp.MustCompile(`pacectl remove \w+`).FindString(advice) + " --yes").Contains("second")
	elm.Run("rm /usr/local/bin/pacectl")

	elm.Run("nft 'table ip wall { chain out { type filter hook output priority 0; tcp dport 6674 reject; }; }'")
	w.try("pacectl add elm --label=role=db --yes").Exits(1).Contains("6674", "doctor")
	elm.Run("nft delete table ip wall")
	w.does("mkdir listed && echo 'machines: {elm: {labels: {role: db}}}' >listed/pace.yaml")
	w.does("pacectl add root@elm --labels-from=listed --yes")
	elm.Until("cat /root/applied").Prints("role=db")
	w.does("pacectl invite list --json").Contains(`"invites":[]`)

	// Nothing has leaked. As a control, the same search finds what Alice leaks on purpose.
	secrets := []string{password, passphrase, startOfInvites(t, alder.Node().Fleet())}
	if found := search(t, hosts, argumentLists(), secrets); found != "" {
		t.Errorf("secrets are in: %s", found)
	}
	argumentLists = watchArguments(t)
	alder.Run("pacectl invite >/tmp/invite", leakAsArgument+`"$(cat /tmp/invite)"`)
	if found := search(t, hosts[1:2], argumentLists(), secrets); found != "arguments journal /tmp/invite" {
		t.Errorf("the control was found in: %s", found)
	}

	alder.PowerOff()
	birch.Until(kit.KnowsLeader, `! pacectl status --json | grep -q '"leader":{[^}]*"host2"'`)
	w.does("echo 'echo again >/root/applied' >>site/apply")
	w.types("pacectl push site --soak=0 --only=role=db --yes", answers).Exits(0) // Voters would wait for alder.
	elm.Run("cat /root/applied").Prints("again")
}

// leakAsArgument starts a command that keeps its last argument visible, however slowly watchArguments looks.
const leakAsArgument = "sudo -b >/dev/null 2>&1 </dev/null sh -c 'sleep 600; :' "

// startOfInvites returns the text with which each of a fleet's invites starts.
func startOfInvites(t *testing.T, fleetID string) string {
	id, err := hex.DecodeString(fleetID)
	kit.Must(t, err)
	return "pace1-" + base64.RawURLEncoding.EncodeToString(id[:15])
}

// watchArguments collects the argument lists of all processes, also in the hosts, until stop is called.
// It may miss a very short process, but ssh, sudo and "pacectl join" all wait for something.
func watchArguments(t *testing.T) (stop func() string) {
	done, result := make(chan struct{}), make(chan string, 1)
	go func() {
		var lists strings.Builder
		seen := map[string]bool{}
		look := func() {
			files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
			for _, file := range files {
				if list, _ := os.ReadFile(file); !seen[string(list)] {
					seen[string(list)] = true
					lists.Write(list)
				}
			}
		}

		for {
			look()
			select {
			case <-time.After(100 * time.Millisecond):
			case <-t.Context().Done():
				return
			case <-done:
				look()
				result <- lists.String()
				return
			}
		}
	}()
	return func() string {
		close(done)
		return <-result
	}
}

// search returns the places that hold one of the secrets. It leaves out /srv, where the test keeps its own files.
func search(t *testing.T, hosts []*kit.Host, argumentLists string, secrets []string) string {
	var places []string
	for _, secret := range secrets {
		if strings.Contains(argumentLists, secret) {
			places = append(places, "arguments")
		}
	}

	for _, h := range hosts {
		kit.Must(t, os.WriteFile(h.Path("/srv/secrets"), []byte(strings.Join(secrets, "\n")), 0o600))
		found := h.Run("journalctl --sync",
			"if journalctl -o export | grep -qaF -f /srv/secrets; then echo journal; fi",
			"grep -rlsF -f /srv/secrets --exclude-dir=journal /etc /home /root /tmp /var /run /dev/shm || true")
		places = append(places, strings.Fields(found.Output)...)
	}
	return strings.Join(places, " ")
}
