//go:build linux && packages

// Package canary pushes good and bad bundles to Debian machines that really reboot and load firewall rules.
package canary

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

// site is a fleet. The operator works on its first host.
type site struct {
	t           *testing.T
	hosts       []*kit.Host
	workstation *kit.Host
}

func newSite(t *testing.T, voters, learners int) *site {
	hosts := kit.BootFleet(t, kit.New, voters, learners)
	return &site{t: t, hosts: hosts, workstation: hosts[0]}
}

func TestBadChangesStopAtTheCanary(t *testing.T) {
	s := newSite(t, 1, 2)
	s.step("script that reboots", s.pushScriptThatReboots) // control
	s.step("service that crashes later", s.pushCrashingService)
	s.step("kernel that fails its check", s.pushFaultyKernel)
	s.step("power off", s.pushPowerOff)
	s.step("broken boot", s.pushBrokenBoot)
}

func (s *site) step(name string, run func()) {
	start := time.Now()
	run()
	s.t.Logf("%s: %.1f s", name, time.Since(start).Seconds())
}

// newBundle empties the folder that is pushed, and writes an apply that leaves a trace.
func (s *site) newBundle(trace string, apply ...string) {
	s.workstation.Run("rm -f /root/site/*")
	s.workstation.WriteScript("apply", append([]string{"touch /root/" + trace}, apply...)...)
}

// pushAndLeave starts a rollout without watching it.
func (s *site) pushAndLeave(flags string) {
	s.workstation.Run("systemd-run --quiet " + kit.PushSite + " " + flags)
}

// ran returns those of hosts on which a bundle has left its trace.
func ran(trace string, hosts []*kit.Host) []*kit.Host {
	untouched := func(h *kit.Host) bool { return h.Try("test -e /root/"+trace).Status != 0 }
	return slices.DeleteFunc(slices.Clone(hosts), untouched)
}

func (s *site) wantUntouched(trace string, hosts ...*kit.Host) {
	s.t.Helper()
	for _, h := range ran(trace, hosts) {
		s.t.Fatalf("the bundle %q has reached host %d", trace, h.Number)
	}
}

// await waits until the fleet's status says something about a host, and returns that.
func (s *site) await(h *kit.Host, holds func(api.MemberStatus) bool) (member api.MemberStatus) {
	s.t.Helper()
	name := fmt.Sprint("host", h.Number)
	kit.Poll(s.t, "the status of "+name, func() (string, bool) {
		var status api.FleetStatus
		output := s.workstation.Until("pacectl status --json").Output
		kit.Must(s.t, json.Unmarshal([]byte(output), &status))

		for _, member = range status.Members {
			if member.Name == name {
				return output, holds(member)
			}
		}
		return output, false
	})
	return member
}

// wantReverted waits until a host has failed, and checks that it reverted and has stopped the rollout.
func (s *site) wantReverted(h *kit.Host, cause string) {
	s.t.Helper()
	member := s.await(h, func(m api.MemberStatus) bool { return m.Configuration == planner.Failed })
	got := member.ConfigurationError + " " + member.LastLine
	if !strings.Contains(got, cause) || !strings.Contains(got, "(reverted") {
		s.t.Fatalf("host %d failed with %q, want %q and that it reverted", h.Number, got, cause)
	}
	s.workstation.Run("pacectl rollout --json").Contains(`"progress":"stopped"`)
}

// useKernelExample makes docs/examples/kernel the folder that is pushed, with a trace of when each attempt began.
//
// A container has no kernel of its own. So the package is a stand-in, and uname names what /boot had at the boot.
func (s *site) useKernelExample(hosts ...*kit.Host) {
	s.workstation.Run("rm -r /root/site")
	s.workstation.Copy(kit.Root+"docs/examples/kernel", "/root/site")
	s.workstation.Run("sed -i '1a date +%s%N >>/root/kernel' /root/site/apply")
	version := s.workstation.Run("cat /root/site/version").Output

	for _, h := range hosts {
		h.Write("/srv/kernel/DEBIAN/control", "Package: linux-image-"+version, "Version: 1", "Architecture: all",
			"Maintainer: nobody", "Description: a stand-in")
		h.Write("/srv/kernel/boot/vmlinuz-" + version)
		h.Run("cd /srv", "dpkg-deb -Znone -b kernel", "cp kernel/DEBIAN/control Packages",
			`printf 'Filename: kernel.deb\nSize: %s\n' $(stat -c %s kernel.deb) >>Packages`,
			`echo "SHA256: $(sha256sum <kernel.deb | cut -c-64)" >>Packages`,
			"rm -f /etc/apt/sources.list.d/*", "echo 'deb [trusted=yes] file:/srv ./' >/etc/apt/sources.list")

		h.Write("/etc/tmpfiles.d/booted.conf", "C! /run/booted - - - - /boot")
		h.Write("/etc/tmpfiles.d/boots.conf", `w+! /root/boots - - - - boot\n`)
		h.Write("/usr/local/bin/uname", "#!/bin/sh", "ls /run/booted | sed -n s/^vmlinuz-//p")
		h.Run("chmod +x /usr/local/bin/uname", "mkdir /run/booted", "touch /root/boots")
	}
}

// pushScriptThatReboots checks that the shutdown does not make the script start over, even on the only voter.
func (s *site) pushScriptThatReboots() {
	s.newBundle("reboots", "echo run >>/root/reboots", "systemctl reboot")
	s.pushAndLeave("")

	s.workstation.AwaitMachines(len(s.hosts), "configuration", "up to date")
	for _, h := range s.hosts {
		h.Run("cat /root/reboots").Prints("run")
	}

	s.newBundle("harmless") // The next steps revert to this one.
	s.workstation.Run(kit.PushSite)
}

func (s *site) pushCrashingService() {
	s.newBundle("service", "systemd-run --unit=shop sh -c 'sleep 5; exit 1'")
	s.workstation.WriteScript("check", "systemctl is-active shop")
	s.workstation.WriteScript("undo", "systemctl reset-failed shop")

	s.workstation.Try(kit.PushSite + " --canary=host2 --soak=2m --check-timeout=10s").Fails()
	s.wantReverted(s.hosts[1], "check exited")
	s.wantUntouched("service", s.hosts[0], s.hosts[2])
}

// pushFaultyKernel checks that the canary reboots once forward, and once back into its old kernel.
func (s *site) pushFaultyKernel() {
	canary := s.hosts[1]
	s.useKernelExample(canary)
	s.workstation.Run(`echo 'echo no driver; exit 1' >>/root/site/check`)

	s.workstation.Try(kit.PushSite + " --canary=host2 --check-timeout=3s").Fails()
	s.wantReverted(canary, "no driver")
	canary.Run("cat /root/boots; uname -r").Prints("boot", "boot")
	s.wantUntouched("kernel", s.hosts[0], s.hosts[2])
}

func (s *site) pushPowerOff() {
	s.newBundle("poweroff", "systemctl poweroff")
	s.pushAndLeave("--canary=host2")
	s.wantDeadCanary(s.hosts[1])
	s.wantUntouched("poweroff", s.hosts[0], s.hosts[2])
}

// pushBrokenBoot also shows that a hold lets a new push pass the dead canary of the last one.
func (s *site) pushBrokenBoot() {
	s.workstation.Run("pacectl hold host2")
	s.newBundle("boot", "systemctl set-default poweroff.target", "shutdown -r +1")
	s.pushAndLeave("--canary=host3")

	canary := s.hosts[2]
	s.await(canary, func(m api.MemberStatus) bool { return m.Activity == "rebooting" })
	canary.Try("shutdown -r now") // The rollout waits for the reboot, so the test need not wait for the minute.
	s.wantDeadCanary(canary)
	s.wantUntouched("boot", s.hosts[0])
}

// wantDeadCanary checks that a host went down without having passed. Minutes later, the leader calls it missing.
func (s *site) wantDeadCanary(canary *kit.Host) {
	s.t.Helper()
	canary.AwaitPowerOff()

	member := s.await(canary, func(m api.MemberStatus) bool { return m.Status == api.Offline })
	if state := member.Configuration; state != planner.Applying && state != planner.Missing {
		s.t.Fatalf("the dead canary is shown as %q: %s", state, member.ConfigurationError)
	}
}
