//go:build linux && packages

package remote

import (
	"cmp"
	"fmt"
	"os"
	"time"

	"pace-node/test/packages/kit"
)

// sshMegabytes is the size of the file that scp copies. Setting it also makes the copy on a thin link last minutes.
var sshMegabytes = os.Getenv("PACE_SSH_MEGABYTES")

const (
	behindNAT   = "host3"
	behindProxy = "host5"
)

// logInThroughVoter uses ssh and the programs that build on it, as docs/fleet/login.md describes.
func (w *world) logInThroughVoter() {
	w.turnSSHOn()
	w.onlyAdministratorsLogIn()

	restoreLeader := w.loseLeader()
	for _, machine := range []string{behindNAT, behindProxy} {
		w.runOverSSH(machine)
		w.copyOverSSH(machine)
	}
	w.forwardPort(behindProxy)
	w.playOverSSH()
	restoreLeader()

	w.copyOverThinLink()
}

// turnSSHOn pushes the example to the machine behind NAT. The other two get an sshd with Alice's key by hand.
// But of those, only the one behind the proxy was installed with PACE_SSH_PORT.
func (w *world) turnSSHOn() {
	w.workstation.Copy(kit.Root+"docs/examples/ssh", "/srv")
	w.does("cp -r /srv/ssh . && cat " + operatorKey + ".pub >>ssh/authorized_keys")
	w.does("pacectl push ssh --soak=0 --only=" + behindNAT)
	w.does("pacectl ssh --config >>.ssh/config")
	w.does(`printf '  User root\n  StrictHostKeyChecking accept-new\n  LogLevel error\n' >>.ssh/config`)

	for _, h := range []*kit.Host{w.only443, w.proxied} {
		h.Write("/root/.ssh/authorized_keys", w.workstation.Run("cat "+operatorKey+".pub").Output)
		h.Run("systemctl start ssh")
	}
	w.try("pacectl ssh host4 true").Exits(255).Contains("PACE_SSH_PORT")
}

func (w *world) onlyAdministratorsLogIn() {
	w.voter.Run("id deploy || useradd -m -G pace-deploy deploy")
	const banner = "pacectl ssh --stdio " + behindNAT + " </dev/null"
	w.voter.Try("runuser -u deploy -- " + banner).Exits(4).Omits("SSH-2.0")
	w.voter.Try("runuser -u nobody -- " + banner).Fails().Omits("SSH-2.0")
	w.only443.Try(banner).Exits(4).Omits("SSH-2.0")
	w.voter.Run("runuser -u alice -- " + banner).Contains("SSH-2.0") // control

	w.voter.Until("journalctl -u pace-node | grep \"Audit:.*" + behindNAT + ".*uid $(id -u alice)\"")

	// The example's sshd offers no password, and the machine gets no agent, whatever the user's configuration says.
	w.try("pacectl ssh nobody@" + behindNAT + " true").Exits(255).Contains("(publickey)")
	w.does("cp .ssh/config saved && sed -i '1i ForwardAgent yes' .ssh/config")
	const hasAgent = " printenv SSH_AUTH_SOCK"
	w.try("ssh-agent pacectl ssh " + behindNAT + hasAgent).Exits(1)
	w.does("ssh-agent ssh " + behindNAT + ".pace" + hasAgent) // control
	w.does("pacectl ssh --config >/dev/null").Contains("forwardagent")
	w.does("cp saved .ssh/config")
}

// loseLeader adds a second voter and stops it, so that the first one has no majority.
func (w *world) loseLeader() (restore func()) {
	const start = "systemd-run -q --unit=second pace-node --state-dir=/root/second --name=second --discovery="
	w.workstation.Run(start + " --join=$(echo " + w.invite() + " | cut -d= -f2)")
	w.voter.Until("pacectl promote second --yes")
	w.voter.Until("pacectl machines voter | grep second")
	w.workstation.Run("systemctl stop second")

	const hasNoLeader = `pacectl node --json | grep '"leader":null'`
	w.voter.Until(hasNoLeader)
	return func() {
		w.voter.Run(hasNoLeader)
		w.workstation.Run(start)
		w.voter.Until("pacectl remove second --yes")
		w.workstation.Run("systemctl stop second", "rm -r /root/second")
	}
}

func (w *world) runOverSSH(machine string) {
	w.try("echo abc | pacectl ssh "+machine+" 'hostname; wc -c; exit 7'").Exits(7).Prints(machine, "4")
}

func (w *world) copyOverSSH(machine string) {
	host := machine + ".pace"
	w.does(fmt.Sprintf("head -c %sM /dev/urandom >sent", cmp.Or(sshMegabytes, "3")))
	w.times("scp sent " + host + ":copy")
	w.times("scp " + host + ":copy back && cmp sent back")
	w.times("rsync -a " + host + ":copy synced && cmp sent synced && rm back synced")
}

// forwardPort reaches the machine's own web server with ssh -L.
func (w *world) forwardPort(machine string) {
	ssh := "ssh -S master " + machine + ".pace"
	w.does(ssh + " -M -f -N -L 7000:127.0.0.1:6690 >/dev/null 2>&1")
	w.does("curl -sf http://127.0.0.1:7000/metrics >/dev/null && " + ssh + " -O exit")
}

// times is like does. With -v, it also prints how long the command took.
func (w *world) times(command string) kit.Result {
	w.t.Helper()
	began := time.Now()
	result := w.does(command)
	w.t.Logf("That took %s.", time.Since(began).Round(time.Millisecond))
	return result
}

// playOverSSH runs a play on the workstation, with this machine's Ansible.
func (w *world) playOverSSH() {
	const modules = "/usr/lib/python3/dist-packages/"
	kit.Exec(w.t, nil, "cp", "-a", modules+"ansible", modules+"packaging", modules+"resolvelib",
		w.workstation.Path(modules)).Exits(0)
	w.workstation.Write("/home/alice/play.yml",
		"- hosts: all",
		"  gather_facts: false",
		"  vars: {ansible_python_interpreter: /usr/bin/python3}",
		"  tasks:",
		`    - copy: {content: "{{ inventory_hostname }}", dest: /root/played}`)

	w.does("pacectl machines " + behindNAT + " " + behindProxy + " --format=ansible-ssh >inventory.yml")
	w.does("python3 -m ansible.cli.playbook --inventory=inventory.yml play.yml")
	w.pinned.Run("cat /root/played").Prints(behindNAT)
	w.proxied.Run("cat /root/played").Prints(behindProxy)
}

// copyOverThinLink fills a link of 2 Mbit/s in both directions, with copies that never end.
func (w *world) copyOverThinLink() {
	defer w.shop.Throttle(2_000_000)()
	const host = behindNAT + ".pace"
	w.workstation.Run(
		"systemd-run -q --unit=upload --uid=alice sh -c 'ssh "+host+" \"cat >upload\" </dev/urandom'",
		"systemd-run -q --unit=download --uid=alice sh -c 'ssh -n "+host+" cat /dev/urandom >~/download'")
	w.pinned.Until("test $(stat -c %s /root/upload) -gt 200000")
	w.workstation.Until("test $(stat -c %s /home/alice/download) -gt 200000")

	end := time.Now()
	if sshMegabytes != "" {
		end = end.Add(2 * time.Minute)
	}
	for {
		w.times("pacectl run " + behindNAT + " -- hostname")
		w.does("pacectl machines online").Contains(behindNAT)
		if time.Now().After(end) {
			break
		}
	}

	w.workstation.Run("systemctl is-active upload", "systemctl is-active download", "systemctl stop upload download")
}
