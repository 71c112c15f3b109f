//go:build linux && packages && nightly

package setup

import (
	"testing"

	"pace-node/test/packages/kit"
)

// needrestart restarts services without asking, as on Ubuntu 24.04. This test downloads it from Debian.
func TestScriptSurvivesNeedrestart(t *testing.T) {
	hosts := kit.BootLAN(t, 2)
	alder := hosts[1]
	w := newWorkstation(t, hosts[0])
	w.allow(alder, "alder", "", knownHostKey)
	w.does("pacectl init alder --yes")

	alder.Download("needrestart", "libc6")
	alder.Run("cp /var/cache/apt/archives/libc6_*.deb /root/libc6.deb", "apt-get -qy install needrestart")
	alder.Write("/etc/needrestart/conf.d/ubuntu.conf", "$nrconf{restart} = 'a';")

	// As a control, needrestart must restart another service.
	const sshdStart = "systemctl show -p InvocationID ssh"
	before := alder.Run(sshdStart).Output
	w.does("pacectl new site")
	w.does(`printf '#!/bin/sh -e\necho start >>/root/log\n` +
		`apt-get -qy install --reinstall /root/libc6.deb\necho end >>/root/log\n' >site/before-files`)
	w.does("pacectl push site --soak=0")
	alder.Run("cat /root/log").Prints("start", "end")
	alder.Run(sshdStart).Omits(before)
}

func TestProgramOutsideThePath(t *testing.T) {
	hosts := kit.BootLAN(t, 3)
	alder, birch := hosts[1], hosts[2]
	w := newWorkstation(t, hosts[0])
	w.allow(alder, "alder", "", knownHostKey)
	w.allow(birch, "birch", "", knownHostKey)
	w.does("pacectl init alder --yes")

	birch.Run("install -D "+birch.Program(kit.Old)+" /opt/bin/pace-node", "mount --bind -o ro /usr /usr",
		"/opt/bin/pace-node --install-service --discovery=")
	w.does("pacectl add birch --yes")

	w.Copy(kit.Root+"docs/examples/upgrade", "/home/alice/site")
	w.Run("install -D /tmp/deb/usr/bin/pace-node /home/alice/site/linux-amd64/pace-node")
	w.does("pacectl push site --soak=0")
	birch.Run("/opt/bin/pace-node --version").Contains(kit.New)

	birch.Run("/opt/bin/"+purge+" --yes", "test -x /opt/bin/pace-node").Contains("delete /opt/bin/pace-node")
	birch.Try("find /etc /var/lib -name '*pace-node*'").Prints()
}
