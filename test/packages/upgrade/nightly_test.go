//go:build linux && packages && nightly

package upgrade

import (
	"slices"
	"testing"

	"pace-node/test/packages/kit"
)

const (
	rollback    = "pacectl rollback --key=/root/ops --soak=0 --yes"
	bareProgram = "/root/site/linux-amd64/pace-node"
)

// fleet is three voters. The operator works on the first.
type fleet struct {
	t     *testing.T
	hosts []*kit.Host
	first *kit.Host
}

// writer changes a fleet setting in a loop, and logs each success.
const writer = `while sleep 0.2; do
	i=$((i % 60 + 1))
	pacectl set enrollment.per-source=$i >/dev/null 2>&1 && echo $i >>/root/written
done`

// A bundle installs the next version, one voter at a time, while every voter keeps writing.
// A change that only the next version knows must be refused until all voters have that version.
func TestBundleUpgradesThreeVoters(t *testing.T) {
	hosts := kit.BootFleet(t, kit.Old, 3, 0)
	f := &fleet{t, hosts, hosts[0]}
	const (
		newChange = "pacectl set format.next=true"
		mixed     = "pacectl node --json | grep -q mixed-node-versions"
	)
	before := map[*kit.Host]kit.Node{}
	for _, h := range f.hosts {
		before[h] = h.Node()
		h.Run("echo '# edited' >>/etc/default/pace-node", "echo 'log_level: info' >>/etc/pace-node/pace-node.yaml")
		h.Write("/root/writer", writer)
		h.Run("touch /root/written", "systemd-run --quiet --unit=writer sh /root/writer")
	}
	awaitWrites(f.hosts)
	f.pushUpgrade()

	var upgraded *kit.Host
	for range f.hosts {
		h := f.nextToUpgrade()
		others := slices.Concat(f.hosts[:h.Number-1], f.hosts[h.Number:])
		awaitWrites(others)
		if upgraded != nil {
			upgraded.Until(mixed)
			upgraded.Try(newChange + " --json").Fails().Contains(`"remedy"`)
		}
		for _, other := range others {
			other.Run("test ! -e /root/waiting")
		}

		h.Run("touch /root/continue")
		h.Until("test -e /root/upgraded")
		h.ServiceIs("enabled", "active")
		h.Run("tail -qn 1 /etc/default/pace-node /etc/pace-node/pace-node.yaml").Prints("# edited", "log_level: info")
		f.checkUpgraded(h, before[h])
		upgraded = h
	}
	f.first.Until("grep -q ^status= /root/push.log", "cat /root/push.log").Contains("status=0")

	awaitWrites(f.hosts)
	for _, h := range f.hosts {
		h.Run("cat /root/upgraded", "systemctl stop writer").Prints("once")
	}
	f.first.AwaitMachines(3, "version", kit.Next)
	f.first.Until(newChange)
	for _, h := range f.hosts {
		h.Until(`pacectl status --json | grep -q '"format.next","value":"true"'`, "! "+mixed)
	}
}

// awaitWrites waits for two more changes from each host. The first may have been committed earlier.
func awaitWrites(hosts []*kit.Host) {
	for _, h := range hosts {
		h.Run(": >/root/written")
	}
	for _, h := range hosts {
		h.Until("test $(wc -l </root/written) -ge 2")
	}
}

// pushUpgrade starts the rollout of the next version. Its apply stops the node and waits for /root/continue.
func (f *fleet) pushUpgrade() {
	f.first.Run("mv " + f.first.Package(kit.Next, "deb") + " /root/site/pace-node.deb")
	f.first.WriteScript("apply", "systemctl stop pace-node", "touch /root/waiting",
		"until [ -e /root/continue ]; do sleep 0.1; done", "systemctl start pace-node",
		"apt-get install -qy -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold ./pace-node.deb",
		"echo once >>/root/upgraded")
	f.first.Run("systemd-run --quiet sh -c 'exec >/root/push.log 2>&1; " + kit.PushSite + "; echo status=$?'")
}

// nextToUpgrade returns the host on which the apply of pushUpgrade is waiting.
func (f *fleet) nextToUpgrade() (h *kit.Host) {
	kit.Poll(f.t, "a host to start the upgrade", func() (string, bool) {
		for _, h = range f.hosts {
			if h.Try("rm /root/waiting").Status == 0 {
				return "", true
			}
		}
		return f.first.Try("cat /root/push.log").Output, false
	})
	return h
}

// checkUpgraded checks that a host runs the next version, and has kept its identity and fleet.
func (f *fleet) checkUpgraded(h *kit.Host, before kit.Node) {
	now := h.Node()
	if now.ID != before.ID || now.Key != before.Key || now.Fleet() != before.Fleet() || now.Version != kit.Next {
		f.t.Errorf("host %d is %+v, was %+v", h.Number, now, before)
	}
}

func TestExampleUndoesOtherKindsOfBadVersions(t *testing.T) {
	const crashesLater = `[ $# != 0 ] || (sleep 4; kill -KILL $$) &
exec $good "$@"`
	pushBadVersionsAndAGoodOne(t, "exit 78", crashesLater)
}

func TestExampleStopsNoNodeThatCouldNotStartAgain(t *testing.T) {
	const started = "systemctl show -p InvocationID pace-node"
	s := newSite(t, (*kit.Host).Install)
	before := s.canary.Run("echo PACE_LISTEN=1 >>/etc/default/pace-node", started).Output
	deb := s.voter.Package(kit.New, "deb")
	s.push(deb, "").Exits(1)
	s.canary.Run(started).Prints(before)

	s.canary.Run("sed -i /^PACE_LISTEN=1/d /etc/default/pace-node")
	s.push(deb, "--yes").Exits(0)
	s.wantVersion(kit.New)
}

// pushBothForms pushes a version as a deb and as a bare program.
func (s site) pushBothForms(version string) kit.Result {
	s.voter.Run("install -D " + s.voter.Program(version) + " " + bareProgram)
	return s.push(s.voter.Package(version, "deb"), "")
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
	s.voter.Run(rollback + " 3")
	s.wantVersion(kit.Next)
	s.voter.Until("pacectl set format.next=true")
	s.canary.Until(`pacectl status --json | grep -q '"format.next","value":"true"'`)
	s.voter.Try(rollback + " 2").Exits(1)
	s.wantVersion(kit.Next)

	// A bad version may also write a bad unit.
	s.voter.Write(bareProgram, "#!/bin/sh", "echo '[Service]' >/etc/systemd/system/pace-node.service",
		"touch /root/bad-version-ran", "systemctl daemon-reload", "systemctl restart pace-node")
	s.push(s.voter.Package(kit.Next, "deb"), "--yes").Exits(1)
	s.wantVersion(kit.Next)
	s.canary.Run("test -e /root/bad-version-ran", "! dpkg -s pace-node")
	s.canary.IsConfined()

	// A machine from "pacectl add" has no package, but the bundle may have only the deb.
	s.voter.Run("rm " + bareProgram)
	s.push(s.voter.Package(kit.Next, "deb"), "--yes").Exits(0)
}
