//go:build linux && packages

package packages

import (
	"fmt"
	"strings"
	"time"
)

// These are steps of TestThreeHostsFormAFleet. The operator works on host 1.
const (
	rootSocket  = "/run/pace-node-bundle.sock"
	pushSite    = "pacectl push /root/site --key=/root/ops"
	exampleFile = "/etc/systemd/journald.conf.d/50-fleet.conf"
)

// writeScript replaces a script of the operator's bundle.
func (l *lab) writeScript(name string, lines ...string) {
	l.t.Helper()
	l.run(1, "cat >/root/site/"+name+" <<'END'\n#!/bin/sh -e\n"+strings.Join(lines, "\n")+"\nEND")
}

// waitMachines waits until count machines have a configuration state.
func (l *lab) waitMachines(count int, state string) {
	l.t.Helper()
	const command = `pacectl machines; test $(pacectl machines --json | grep -o '"configuration":"%s"' | wc -l) = %d`
	l.until(1, patience, fmt.Sprintf(command, state, count))
}

// trust makes a host trust a key, and checks that only root can do that.
func (l *lab) trust(host int, keyFile string) {
	l.t.Helper()
	l.script(commandTime, "push", fmt.Sprint(host), keyFile+".pub", "/srv/ops.pub")
	l.run(host, "chmod 644 /srv/ops.pub; ! runuser -u pace-node -- pacectl trust /srv/ops.pub")
	l.run(host, "systemctl start pace-node-bundle.socket; test ! -e "+rootSocket)
	l.run(host, "pacectl trust /srv/ops.pub")
	l.same("the socket", l.run(host, "stat -c '%a %U %G' "+rootSocket), "660 root pace-node")
}

// pushExample rolls out docs/examples/config-file to hosts 1 and 2.
func (l *lab) pushExample(keyFile string) {
	l.t.Helper()
	l.script(commandTime, "push", "1", keyFile, "/root/ops")
	l.run(1, "mkdir /root/site")
	for _, name := range []string{"apply", "undo", "journald.conf"} {
		l.script(commandTime, "push", "1", "../../docs/examples/config-file/"+name, "/root/site/"+name)
	}
	const journald = "systemctl show -p InvocationID systemd-journald"
	before := l.run(2, journald)
	l.t.Log(l.run(1, pushSite))
	if l.run(2, "test -s "+exampleFile+" && "+journald) == before {
		l.t.Error("the example did not restart its service")
	}
}

// serviceCannotBecomeRoot checks that the service's account can change nothing that root runs or trusts.
func (l *lab) serviceCannotBecomeRoot(host int) {
	l.t.Helper()
	const find = "runuser -u pace-node -- find /etc/pace-node /etc/pace-node/trusted-keys /var/lib/pace-node-bundle " +
		"/usr/bin/pace-node /usr/lib/systemd/system/pace-node* /var/lib/pace-node -maxdepth 0 -writable"
	l.same("writable by the service", l.run(host, find), "/var/lib/pace-node")
	l.run(host, "chown pace-node /etc/pace-node/trusted-keys && ! pacectl trust")
	l.run(host, "chown root /etc/pace-node/trusted-keys && pacectl trust")
}

// canaryGoesBack pushes a bundle that damages the example's file and then runs lastLine. It must stop at host 3.
func (l *lab) canaryGoesBack(lastLine string) {
	l.t.Helper()
	l.writeScript("apply", "touch /root/tried", "echo '# broken' >"+exampleFile, lastLine)
	l.t.Log(l.run(1, "! "+pushSite+" --canary=host3"))
	l.waitMachines(1, "failed")
	l.run(3, "rm /root/tried && grep -q SystemMaxUse "+exampleFile)
	l.run(1, "test ! -e /root/tried")
	l.run(2, "test ! -e /root/tried")
}

// cutOffMachineComesBack pushes a firewall that drops everything.
func (l *lab) cutOffMachineComesBack() {
	l.t.Helper()
	const dropIn = "/etc/systemd/system/pace-node-bundle.service.d"
	const reload = "; systemctl daemon-reload; systemctl stop pace-node-bundle.service"
	l.run(3, "mkdir "+dropIn+`; printf '[Service]\nEnvironment=PACE_CONFIRM_TIMEOUT=3s\n' >`+dropIn+"/t.conf"+reload)
	l.writeScript("undo", "nft delete table inet cut", "touch /root/reconnected")
	l.canaryGoesBack("nft 'table inet cut { chain in { type filter hook input priority 0; policy drop; }; }'")
	l.run(3, "set -e; rm -r /root/reconnected "+dropIn+reload)
	l.run(1, "rm /root/site/undo")
}

// pushUpgrade starts the rollout of the next version. Its apply stops the node and waits for /root/continue.
func (l *lab) pushUpgrade() {
	l.t.Helper()
	l.pushFrom("next", nextVersion, "deb", 1)
	l.run(1, "mv /root/"+nextVersion+".deb /root/site/pace-node.deb")
	l.writeScript("apply", "systemctl stop pace-node", "touch /root/waiting",
		"until [ -e /root/continue ]; do sleep 0.1; done", "systemctl start pace-node",
		"dpkg -i pace-node.deb", "echo once >>/root/upgraded")
	l.run(1, "systemd-run --quiet sh -c '"+pushSite+" >/root/push.log 2>&1; echo $? >/root/push.status'")
}

// nextToUpgrade returns the host on which the apply of pushUpgrade is waiting.
func (l *lab) nextToUpgrade() int {
	l.t.Helper()
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(200 * time.Millisecond) {
		for host := 1; host <= 3; host++ {
			if l.try(host, "rm /root/waiting && echo yes") == "yes" {
				return host
			}
		}
	}
	l.t.Fatalf("no host started the upgrade:\n%s", l.try(1, "cat /root/push.log; pacectl rollout"))
	return 0
}
