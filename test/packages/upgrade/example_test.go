//go:build linux && packages

package upgrade

import (
	"testing"

	"pace-node/test/packages/kit"
)

const rollback = "pacectl rollback --key=/root/ops --soak=0 --yes"

// site is a voter and its canary. The voter pushes docs/examples/upgrade.
type site struct{ voter, canary *kit.Host }

func newSite(t *testing.T) site {
	hosts := kit.BootFleet(t, kit.Old, 1, 1)
	s := site{voter: hosts[0], canary: hosts[1]}
	s.voter.WriteScript("apply", "true") // The fleet's bundle has no package to go back to.
	s.voter.Run(kit.PushSite, "rm -r /root/site")
	s.voter.Copy(kit.Root+"docs/examples/upgrade", "/root/site")
	return s
}

func (s site) push(deb, flags string) kit.Result {
	s.voter.Run("cp " + deb + " /root/site/pace-node_1_amd64.deb")
	return s.voter.Try(kit.PushSite + " " + flags)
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
	s := newSite(t)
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

func TestExampleRollsBack(t *testing.T) {
	s := newSite(t)
	const started = "systemctl show -p InvocationID pace-node"
	before := s.canary.Run(started).Output
	s.push(s.voter.Package(kit.Old, "deb"), "").Exits(0)
	s.canary.Run(started).Prints(before)

	s.push(s.voter.Package(kit.Next, "deb"), "").Exits(0)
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
}
