//go:build linux && packages

// Package upgrade tests upgrades by a bundle, on Debian machines.
package upgrade

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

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
	s.voter.Run("pacectl new /root/site --example=upgrade")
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

func TestExampleUndoesABadVersionOnItsCanary(t *testing.T) { pushBadVersionsAndAGoodOne(t, "exit 1") }

// pushBadVersionsAndAGoodOne takes the scripts of faultyPackage.
func pushBadVersionsAndAGoodOne(t *testing.T, scripts ...string) {
	s := newSite(t, (*kit.Host).Install)
	for _, script := range scripts {
		s.push(s.faultyPackage(script), "--soak=1m --check-timeout=3s").Exits(1)
		s.wantVersion(kit.Old)
		s.voter.Run("dpkg-query -W pace-node").Contains(kit.Old)
	}

	s.push(s.voter.Package(kit.New, "deb"), "").Exits(0)
	s.wantVersion(kit.New)
}
