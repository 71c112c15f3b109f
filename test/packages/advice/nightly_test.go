//go:build linux && packages && nightly

// Package advice tests that the commands which pace-node prints end the trouble, in installing and in joining.
package advice

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

// trouble is a state in which a machine does not work. It names no cure, because the test reads those from the output.
type trouble struct {
	name     string
	arrange  func(*world)
	check    string // the health check to wait for, if any
	routed   bool   // the machine is behind a router, so it hears no beacons
	newFleet bool   // nobody has changed the voter's fleet yet

	otherCases []string // parts of advice whose printed condition is false in this state
	unaware    []string // status or doctor, if it has nothing to report
	afterwards string   // matches advice of the failed command whose condition only a cure makes true

	unpinned   bool   // the machine was never given --fleet-id
	needsReset bool   // its key cannot join, and must end up in the archive
	proof      string // a further command that must succeed on the machine in the end
}

const aptInstall = " apt-get -qy install FILE.deb"

// siteRules is the advice for a site that allows only port 443.
var siteRules = []string{"--listen-public=:443"}

var troubles = []trouble{
	// Installing.
	{name: "cut invite", unpinned: true, arrange: func(w *world) {
		w.settings = "PACE_JOIN=" + w.newInvite()
		w.fails("sudo " + w.settings[:60] + aptInstall)
	}},
	{name: "cut invite left alone", unpinned: true, arrange: func(w *world) {
		w.settings = "PACE_JOIN=" + w.newInvite()
		w.fails("sudo " + w.settings[:60] + aptInstall)
		w.printed += "\n" + w.machine.Try("apt-get -qy install").Fails().Output
	}},
	{name: "pin and invalid seed", arrange: func(w *world) {
		w.settings = w.pinned() + " PACE_FLEET_SEED=" + voterAddress
		w.fails("sudo " + w.pinned() + " PACE_FLEET_SEED=https://alder" + aptInstall)
	}},
	{name: "pin and invalid seed with rpm", arrange: func(w *world) {
		w.settings = w.pinned() + " PACE_FLEET_SEED=" + voterAddress
		w.fails("sudo " + w.pinned() + " PACE_FLEET_SEED=https://alder rpm -i FILE.rpm; systemctl is-active pace-node")
	}},
	{name: "install with mistyped pin and invite", arrange: func(w *world) {
		invite := " PACE_JOIN=" + w.newInvite()
		w.settings = w.pinned() + invite
		w.fails("sudo " + w.mispinned() + invite + aptInstall)
	}},
	{name: "install with mistyped address", arrange: func(w *world) {
		w.settings = w.pinned() + " PACE_LISTEN=10.79.0.2:6674"
		w.fails("sudo " + w.pinned() + " PACE_LISTEN=10.79.0.22:6674" + aptInstall)
	}},
	{name: "sudo has dropped the invite", routed: true, unpinned: true, check: "nobody-heard", arrange: func(w *world) {
		w.printed = w.paste(step{host: w.machine, command: "PACE_JOIN=INVITE sudo" + aptInstall}).Exits(0).Output
	}},
	{name: "seed from the README", routed: true, unpinned: true, check: "nobody-heard", arrange: func(w *world) {
		w.install()
		w.machine.Run("echo " + voterAddress + " alder >>/etc/hosts")
		readme, err := os.ReadFile(kit.Root + "README.md")
		kit.Must(w.t, err)
		line := regexp.MustCompile(`(?im)^sudo .*fleet.seed=.*`).FindString(string(readme))
		w.printed = strings.Replace(line, "./pace-node_*_amd64.deb", "FILE.deb", 1)
	}},

	// The service and its settings.
	{name: "disabled service", arrange: func(w *world) {
		w.join()
		w.machine.Run("systemctl disable --now pace-node")
	}},
	{name: "readable key", otherCases: []string{"may have leaked"}, arrange: func(w *world) {
		w.join()
		w.machine.Run("chmod 644 /var/lib/pace-node/node-key", "! systemctl restart pace-node")
	}},
	{name: "edited port", unaware: []string{status, doctor}, proof: "ss -Hltn | grep :" + freePort,
		arrange: func(w *world) {
			w.join()
			w.machine.Run("sed -i s/^#PACE_LISTEN_PUBLIC=/PACE_LISTEN_PUBLIC=:" + freePort + "/ " + settingsFile)
			w.printed = w.machine.Run("grep -B1 ^PACE_LISTEN_PUBLIC= " + settingsFile).Output
		}},
	{name: "public port in use", unaware: []string{status, doctor}, arrange: func(w *world) {
		w.join()
		w.occupy("443")
		w.fails("sudo pace-node --install-service --listen-public=:443")
	}},
	{name: "settings owned by a user", unaware: []string{status}, proof: "test -O " + settingsFile,
		arrange: func(w *world) {
			w.machine.Run("install -m 644 -o nobody /dev/null " + settingsFile)
			w.join()
		}},
	{name: "invite in the settings", unaware: []string{status}, proof: "! grep pace1- " + settingsFile,
		arrange: func(w *world) {
			w.join()
			// A start would move the invite, so only the doctor can find it.
			w.machine.Run("echo PACE_JOIN=" + w.newInvite() + " >>" + settingsFile)
		}},

	// Finding the fleet.
	{name: "no interface for beacons", routed: true, check: "discovery-no-interface", arrange: func(w *world) {
		w.install(w.pinned(), "PACE_DISCOVERY_INTERFACE=eth9")
	}},
	{name: "no address to advertise", routed: true, check: "join-failing", arrange: func(w *world) {
		w.install(w.pinned(), "PACE_DISCOVERY_INTERFACE=eth9", "PACE_FLEET_SEED="+voterAddress)
	}},
	{name: "unknown name as seed", routed: true, check: "seed-failing", arrange: func(w *world) {
		w.machine.Run("rm -f /etc/resolv.conf")
		w.install(w.pinned(), "PACE_FLEET_SEED=adler.invalid")
	}},
	{name: "wrong port as seed", routed: true, check: "seed-failing", arrange: func(w *world) {
		w.install(w.pinned(), "PACE_FLEET_SEED="+voterAddress+":6647")
	}},
	{name: "stopped seed", routed: true, check: "seed-failing", otherCases: []string{"If the seed is wrong"},
		arrange: func(w *world) {
			w.voter.Run("systemctl stop pace-node")
			w.install(w.pinned(), "PACE_FLEET_SEED="+voterAddress)
		}},
	{name: "stopped seed from DNS", routed: true, unpinned: true, check: "seed-failing",
		otherCases: []string{"If the seed is wrong", "If this machine is the seed"}, arrange: func(w *world) {
			w.voter.Run("systemctl stop pace-node")
			w.machine.Copy("testdata/dns", "/root/dns")
			w.machine.Run("systemd-run python3 /root/dns", "rm -f /etc/resolv.conf")
			w.machine.Write("/etc/resolv.conf", "search test", "nameserver 127.0.0.1")
			w.machine.Write("/etc/hosts", voterAddress+" alder.test")
			w.machine.Until("ss -Hlun | grep 127.0.0.1:53")
			w.install()
			w.fails("sudo pace-node --enroll-auto-approve=1m")
		}},
	{name: "seed cannot reach its public address", newFleet: true, check: "seed-failing",
		otherCases: []string{"If the seed is wrong"}, arrange: func(w *world) {
			w.voter.Run("pace-node --install-service --fleet-seed=203.0.113.1")
			w.install(w.pinned(), "PACE_FLEET_SEED=203.0.113.1")
			w.voter.Until("pacectl approve --list | grep host2")
		}},
	{name: "firewall on the voter", check: "join-failing", otherCases: siteRules, arrange: func(w *world) {
		w.voter.Run("nft 'table inet site { chain input { type filter hook input priority 0; policy drop; " +
			"iif lo accept; meta l4proto udp accept; }; }'")
		w.install(w.pinned())
	}},
	{name: "pushed firewall", newFleet: true, proof: "pacectl doctor " + voterAddress,
		otherCases: []string{"rollout resume"}, afterwards: "pacectl rollout resume.*", arrange: func(w *world) {
			w.join()
			w.pushFirewall()
		}},
	{name: "moved voter", routed: true, otherCases: siteRules, arrange: func(w *world) {
		w.join()
		w.voter.Run("systemctl stop pace-node")
		w.movedTo = "10.79.0.11"
		w.voter.SetAddress(w.movedTo)
		w.voter.Run("systemctl start pace-node")
		w.machine.Until(`pacectl status --json | grep -q '"no-leader"'`)
	}},
	{name: "mistyped pin", check: "foreign-fleet-visible", arrange: func(w *world) {
		w.install(w.mispinned())
		w.fails("sudo pacectl join " + w.newInvite())
	}},
	{name: "mistyped pin on a member", check: "pin-disagrees", arrange: func(w *world) {
		w.join()
		w.fails("sudo pace-node --install-service --fleet-id=" + strings.TrimPrefix(w.mispinned(), "PACE_FLEET_ID="))
	}},

	// Getting approved.
	{name: "revoked invite", routed: true, check: "invite-failed", arrange: func(w *world) {
		w.install(w.pinned())
		w.fails("sudo pacectl join " + w.revokedInvite())
	}},
	{name: "revoked invite with labels", check: "join-failing", arrange: func(w *world) {
		invite := w.revokedInvite("--label=role=web")
		w.voter.Run("systemctl stop pace-node") // Its refusal would fail the install.
		w.install(w.pinned(), "PACE_JOIN="+invite)
		w.voter.Run("systemctl start pace-node")
	}},
	{name: "invite with a private address", routed: true, check: "invite-failed",
		otherCases: []string{"On 172.31.0.1"}, arrange: func(w *world) {
			w.voter.Run("pace-node --install-service --advertise=172.31.0.1")
			w.voter.Until("pacectl invite 2>&1 | grep 172.31.0.1")
			w.install(w.pinned())
			w.fails("sudo pacectl join " + w.newInvite())
		}},
	{name: "rejected", check: "join-rejected", arrange: func(w *world) {
		w.install(w.pinned())
		w.voter.Until("pacectl reject host2")
	}},
	{name: "removed", needsReset: true, check: "own-key-revoked", arrange: func(w *world) {
		w.join()
		w.voter.Run("pacectl remove host2 --yes")
		w.awaitCheck("own-key-revoked")
		w.fails("sudo pacectl join " + w.newInvite())
	}},
	{name: "copy of the voter", needsReset: true, unpinned: true, arrange: func(w *world) {
		w.install("PACE_DISCOVERY=")
		w.machine.Run("systemctl stop pace-node", "rm -r /var/lib/pace-node", "sed -i /^PACE_DISC/d "+settingsFile)
		w.machine.Copy(w.voter.Path("/var/lib/pace-node"), "/var/lib/")
		w.machine.Run("chown -R pace-node: /var/lib/pace-node", "systemctl start pace-node")
		w.fails("sudo pacectl join " + w.newInvite())
		w.awaitCheck("identity-cloned")
	}},
	{name: "fleet of its own", unpinned: true, check: "foreign-fleet-visible", arrange: func(w *world) {
		w.machine.Unplug()
		w.install()
		w.machine.Until("pacectl invite")
		w.machine.Plug()
		w.fails("sudo pacectl join " + w.newInvite())
	}},
}

// Each different cure starts from two new systems, so that it cannot profit from another cure.
func TestAdvice(t *testing.T) {
	for _, trouble := range troubles {
		t.Run(trouble.name, func(t *testing.T) {
			hosts := kit.BootLAN(t, 2)
			voter, machine := hosts[0], hosts[1]
			if trouble.routed {
				machine.MoveTo(voter.NewSite(1))
			}

			w := newWorld(t, trouble, voter, machine)
			for i, cure := range w.allCures() {
				t.Run(fmt.Sprint("cure ", i+1), func(t *testing.T) {
					voter.Use(t)
					machine.Use(t)
					if i > 0 {
						voter.Run("nft flush ruleset") // The network outlasts a wipe.
						voter.SetAddress(voterAddress)
						voter.Wipe()
						machine.Wipe()
						w = newWorld(t, trouble, voter, machine)
					}

					w.t = t
					w.follow(cure)
					if next := regexp.MustCompile(trouble.afterwards).FindString(w.printed); next != "" {
						w.follow(step{host: w.console, command: next})
					}
					w.works()
				})
			}
		})
	}
}
