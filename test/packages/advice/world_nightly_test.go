//go:build linux && packages && nightly

package advice

import (
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

const (
	voterAddress = "10.79.0.1"
	freePort     = "8443"
	settingsFile = "/etc/default/pace-node"
)

// world is a fleet with one voter, and a machine that should work in that fleet.
type world struct {
	t              *testing.T
	trouble        trouble
	voter, machine *kit.Host
	console        *kit.Host // where the person sees the trouble; usually the machine

	failed  string          // the command that has failed on the machine, if any
	printed string          // its output
	looked  map[step]string // the output of the commands that change nothing

	// The person knows these values, and fills them into placeholders.
	pin      string
	settings string // the installer's variables, without the mistake
	invite   string // what an advised "pacectl invite" has printed
	movedTo  string // the voter's new address

	identity string // the machine's key before the cure, if it had one
}

// newWorld gets two new systems into a state of trouble.
func newWorld(t *testing.T, trouble trouble, voter, machine *kit.Host) *world {
	w := &world{t: t, trouble: trouble, voter: voter, machine: machine, console: machine, looked: map[step]string{}}
	voter.Install(kit.New)
	if !trouble.newFleet {
		voter.Until("pacectl label host1 site=oslo") // This also establishes the fleet.
	}
	w.pin = voter.Node().FleetID

	trouble.arrange(w)
	if trouble.check != "" {
		w.awaitCheck(trouble.check)
	}
	w.identity = machine.Try("sha256sum /var/lib/pace-node/node-key 2>/dev/null").Output
	return w
}

func (w *world) awaitCheck(id string) { w.machine.Await("id", id) }

func (w *world) newInvite(flags ...string) string {
	printed := w.voter.Until("pacectl invite " + strings.Join(flags, " ") + " 2>/dev/null").Output
	return strings.TrimPrefix(printed, "PACE_JOIN=")
}

// revokedInvite returns an invite that the fleet refuses.
func (w *world) revokedInvite(flags ...string) string {
	invite := w.newInvite(flags...)
	w.voter.Run(`pacectl invite revoke $(pacectl invite list | awk 'NR == 2 { print $1 }')`)
	return invite
}

// pinned returns the variable that pins a machine to the fleet.
func (w *world) pinned() string { return "PACE_FLEET_ID=" + w.pin }

// mispinned is like pinned, with a mistake in the fleet's id.
func (w *world) mispinned() string { return "PACE_FLEET_ID=00000000" + w.pin[8:] }

func (w *world) install(settings ...string) { w.machine.Install(kit.New, settings...) }

// join makes the machine a pinned member.
func (w *world) join(settings ...string) {
	w.install(append(settings, w.pinned(), "PACE_JOIN="+w.newInvite())...)
	w.machine.Await("mode", "learner")
	w.voter.AwaitMachines(2, "status", "online")
}

// fails types a command on the machine, which must fail.
func (w *world) fails(command string) {
	w.failed = command
	w.printed = w.paste(step{host: w.machine, command: command}).Fails().Output
}

// occupy starts another program on one of the machine's ports.
func (w *world) occupy(port string) {
	w.machine.Run("systemd-run systemd-socket-activate --accept --listen=" + port + " true")
	w.machine.Until("ss -Hltn | grep :" + port)
}

// pushFirewall pushes a firewall that closes the voter's ports. The push fails after five minutes, which is longer
// than one command of a test may take.
func (w *world) pushFirewall() {
	w.console = w.voter
	w.failed = kit.PushSite + " --yes"
	w.voter.Run("chmod +x /usr/sbin/ufw", "ssh-keygen -q -t ed25519 -N '' -f /root/ops", "pacectl trust /root/ops.pub")
	w.machine.Trust(w.voter.Path("/root/ops"))
	w.voter.WriteScript("apply", `test "$(hostname)" != host1 || ufw --force enable`)

	pid := w.voter.Run(w.failed + " >/root/pushed 2>&1 & echo $!").Output
	for range 12 {
		w.voter.Try("timeout 40 tail -f /dev/null --pid=" + pid)
	}
	w.printed = w.voter.Run("cat /root/pushed").Output
	w.t.Log(w.printed)
}

// awaitMember waits until the machine is in the fleet. The only further advice that it follows is the usual approval,
// so that good advice from status cannot hide a cure that did nothing.
func (w *world) awaitMember() {
	w.machine.Until(`pacectl node --json | grep -q '"mode":"learner"' || ` +
		`{ pacectl status | grep 'run: sudo pacectl approve'; } || { pacectl status; false; }`)
	invited := w.hasValidInvite() // Ask this first, because a join deletes the invite.
	mode := w.machine.Node().Mode
	if !invited && mode != "learner" {
		w.follow(step{host: w.voter, command: "pacectl approve"})
	}
	w.machine.Await("mode", "learner")
}

func (w *world) hasValidInvite() bool {
	return w.machine.Try("test -e /var/lib/pace-node/invite", "! pacectl node --json | grep invite-failed").Status == 0
}

// works checks that the trouble has ended, and that nothing was lost.
func (w *world) works() {
	w.awaitMember()
	w.voter.AwaitMachines(2, "status", "online")
	w.machine.Until("pacectl status --check")
	w.machine.Until(`! pacectl doctor | grep -A1 -E 'FAILED|WARNING'`)
	w.machine.ServiceIs("enabled", "active")
	w.machine.Run("dpkg --audit", "test ! -e /etc/pace-node/unfinished-install").Prints()

	w.voter.Run("pacectl node").Contains(w.pin)
	if !w.trouble.newFleet {
		w.voter.Run("pacectl show host1").Contains("site=oslo")
	}
	if !w.trouble.unpinned {
		w.machine.Run("grep ^PACE_FLEET_ID= " + settingsFile).Contains(w.pin)
	}
	if w.identity != "" {
		folder := "/var/lib/pace-node"
		if w.trouble.needsReset {
			folder += "/archive/*"
		}
		w.machine.Run("sha256sum " + folder + "/node-key").Contains(strings.Fields(w.identity)[0])
	}
	if w.trouble.proof != "" {
		w.machine.Until(w.trouble.proof)
	}
}
