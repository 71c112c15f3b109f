//go:build linux && packages

package upgrade

import (
	"testing"

	"pace-node/test/packages/kit"
)

const (
	rollback    = "pacectl rollback --key=/root/ops --soak=0 --yes"
	bareProgram = "/root/site/linux-amd64/pace-node"
)

// site is a voter and its canary. The voter pushes docs/examples/upgrade.
type site struct{ voter, canary *kit.Host }

// newSite gives the voter the deb, and sets up the canary with install.
func newSite(t *testing.T, install func(h *kit.Host, version string, settings ...string)) site {
	hosts := kit.BootLAN(t, 2)
	s := site{voter: hosts[0], canary: hosts[1]}
	s.voter.FoundFleet(kit.Old)
	install(s.canary, kit.Old, s.voter.Invite())
	s.canary.Await("mode", "learner")

	s.voter.WriteScript("apply", "true") // The fleet's bundle has no package to go back to.
	s.voter.Run(kit.PushSite, "rm -r /root/site")
	s.voter.Copy(kit.Root+"docs/examples/upgrade", "/root/site")
	return s
}

func (s site) push(deb, flags string) kit.Result {
	s.voter.Run("cp " + deb + " /root/site/pace-node_1_amd64.deb")
	return s.voter.Try(kit.PushSite + " " + flags)
}

// pushBothForms pushes a version as a deb and as a bare program.
func (s site) pushBothForms(version string) kit.Result {
	s.voter.Run("install -D " + s.voter.Program(version) + " " + bareProgram)
	return s.push(s.voter.Package(version, "deb"), "")
}

// faultyPackage returns a deb whose program is this shell script. The working program is in $good.
func (s site) faultyPackage(script string) string {
	s.voter.Run("rm -rf /root/faulty", "dpkg-deb -R "+s.voter.Package(kit.New, "deb")+" /root/faulty",
		"cd /root/faulty", "sed -i 's/^Version:.*/Version: 0.0.9/' DEBIAN/control", "rm DEBIAN/md5sums",
		"mv usr/bin/pace-node usr/libexec/pace-node/good")
	s.voter.Write("/root/faulty/usr/bin/pace-node", "#!/bin/sh", "good=/usr/libexec/pace-node/good", script)
	s.voter.Run("chmod +x /root/faulty/usr/bin/pace-node", "dpkg-deb -Znone -b /root/faulty")
	return "/root/faulty.deb"
}

// wantVersion checks that both machines run a version, and that the voter reaches the canary.
func (s site) wantVersion(version string) {
	s.canary.Await("version", version)
	s.voter.Await("version", version)
	s.voter.Until("pacectl run host2 --key=/root/ops -- true")
}

func TestExampleUndoesABadVersionOnItsCanary(t *testing.T) {
	s := newSite(t, (*kit.Host).Install)
	const crashesLater = `[ $# != 0 ] || (sleep 4; kill -KILL $$) &
exec $good "$@"`
	for _, script := range []string{"exit 1", "exit 78", crashesLater} {
		s.push(s.faultyPackage(script), "--soak=1m --check-timeout=3s").Exits(1)
		s.wantVersion(kit.Old)
		s.voter.Run("dpkg-query -W pace-node").Contains(kit.Old)
	}

	s.push(s.voter.Package(kit.New, "deb"), "").Exits(0)
	s.wantVersion(kit.New)
}

// The canary is a bare install, and the voter has the deb.
func TestExampleRollsBack(t *testing.T) {
	s := newSite(t, (*kit.Host).InstallBare)
	const started = "systemctl show -p InvocationID pace-node"
	canaryBefore, voterBefore := s.canary.Run(started).Output, s.voter.Run(started).Output
	s.pushBothForms(kit.Old).Exits(0)
	s.canary.Run(started).Prints(canaryBefore)
	s.voter.Run(started).Prints(voterBefore)

	s.pushBothForms(kit.Next).Exits(0)
	s.wantVersion(kit.Next)
	s.voter.Run(rollback)
	s.wantVersion(kit.Old)

	// Once the fleet has stored a change in the new format, the old version is a bad one.
	s.voter.Run(rollback)
	s.wantVersion(kit.Next)
	s.voter.Until("pacectl set format.next=true")
	s.canary.Until(`pacectl status --json | grep -q '"format.next","value":"true"'`)
	s.voter.Try(rollback).Exits(1)
	s.wantVersion(kit.Next)

	// A bad version may also write a bad unit.
	s.voter.Write(bareProgram, "#!/bin/sh", "echo '[Service]' >/etc/systemd/system/pace-node.service",
		"touch /root/bad-version-ran", "systemctl daemon-reload", "systemctl restart pace-node")
	s.push(s.voter.Package(kit.Next, "deb"), "--yes").Exits(1)
	s.wantVersion(kit.Next)
	s.canary.Run("test -e /root/bad-version-ran", "! dpkg -s pace-node")
	s.canary.IsConfined()
}
