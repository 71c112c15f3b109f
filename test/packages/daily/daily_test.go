//go:build linux && packages

// Package daily does what docs/fleet/monitoring.md describes: from a workstation, over ssh, on Debian machines.
package daily

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pace-node/internal/machine/config"
	"pace-node/internal/util/display"
	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

// lab is a fleet of three machines, and a workstation that two people share. No node runs on the workstation.
type lab struct {
	t *testing.T

	voter       *kit.Host // host1
	server      *kit.Host // host2
	laptop      *kit.Host // host3, which is off for a while
	workstation *kit.Host

	alice person
	bob   person
}

func TestDailyWork(t *testing.T) {
	hosts := kit.BootLAN(t, 4)
	l := &lab{t: t, voter: hosts[0], server: hosts[1], laptop: hosts[2], workstation: hosts[3]}

	l.step("use", l.openWorkstations)
	l.step("invite", l.inviteMachines)
	l.step("a shell loop", l.loopOverMachines)
	l.step("push and output", l.pushAndFollow)
	l.step("history and rollback", l.rollBack)
	l.step("run", l.runCommands)
	l.step("label and secret", l.moveRole)
	l.step("a second signer", l.addBob)
	l.step("the laptop is off", l.removeBob)
	l.step("the laptop returns", l.refuseBob)
	l.step("a hacked service helps bob", l.attackRoot)
	l.step("clean up after bob", l.replaceBobsWork)
	l.step("facts", l.askForFacts)
	l.step("a machine's history", l.askForHistory)
	l.step("a local hold", l.holdLocally)
	l.step("preview", l.previewChange)
	l.step("staging and a hotfix", l.pushToBothEnvironments)
	l.step("to all, during a build", l.pushToAll)
	l.step("the build ends", l.endBuild)
	l.step("apply --now", l.applyDuringBuild)
	l.step("the CI recipe", l.followCIRecipe)
	l.step("nobody relabels the database", l.attackLabels)
	l.step("staging stays out of production", l.attackTargets)
	l.step("the server leaves", l.leaveFleet)
}

func (l *lab) step(name string, run func()) {
	start := time.Now()
	run()
	l.t.Logf("%s: %.1f s", name, time.Since(start).Seconds())
}

func (l *lab) machines() []*kit.Host { return []*kit.Host{l.voter, l.server, l.laptop} }

// person is an account on the workstation. Its account on the voter has no rights but those of the group pace-admin.
type person struct {
	*lab
	name        string
	fingerprint string
}

// try types a command in the person's home folder. With -v, the test prints a transcript.
func (p person) try(command string) kit.Result {
	p.t.Helper()
	result := p.workstation.Try("runuser -l " + p.name + " -c " + display.SingleQuote(command))
	p.t.Logf("%s$ %s\n%s", p.name, command, result.Output)
	return result
}

func (p person) does(command string) kit.Result {
	p.t.Helper()
	return p.try(command).Exits(0)
}

// agreeTo runs a command in a terminal. It keeps typing yes, because a question discards what was typed before it.
func agreeTo(command string) string {
	return "while echo yes; do sleep 0.3; done | script -qec '" + command + "' /dev/null"
}

func (p person) isRefused(command string) {
	p.t.Helper()
	p.try(command).Exits(config.ExitRefused)
}

// newPerson creates a key that both logs in and signs, and a checkout of the site.
func (l *lab) newPerson(name string) person {
	p := person{lab: l, name: name}
	l.workstation.Run("useradd -m " + name)
	p.does("ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519 -C $USER && cp .ssh/id_ed25519.pub /tmp/$USER.pub")
	p.does("printf 'Host host1\\nHostName 10.79.0.1\\nStrictHostKeyChecking accept-new\\n' >.ssh/config")
	p.does("git config --global user.name $USER && git config --global user.email $USER@example.org")
	p.does("git init -q -b main site && mkdir site/nginx site/.venv && touch site/.env site/.venv/python")
	p.does("printf '.env\\n.venv/\\n' >site/.gitignore")
	l.workstation.Write("/home/"+name+"/site/apply", applyScript)
	p.fingerprint = l.workstation.Run("ssh-keygen -lf /tmp/" + name + ".pub | cut -d' ' -f2").Output

	l.voter.Run("useradd -m -G pace-admin " + name)
	l.voter.Write("/home/"+name+"/.ssh/authorized_keys", l.workstation.Run("cat /tmp/"+name+".pub").Output)
	return p
}

// applyScript waits while /run/hold exists. It records each site.conf that it has seen, and installs the secrets.
const applyScript = `#!/bin/sh -e
echo "installing $(cat nginx/site.conf)"
while [ -e /run/hold ]; do sleep 0.1; done
echo "$PACE_LABEL_role" >/root/role
cat "$PACE_PROVISIONED"/secrets/* >/root/secrets 2>/dev/null || true
cat nginx/site.conf >>/root/applied
echo installed`

// commit makes a text the content of site.conf, and the message of a commit.
func (p person) commit(text string) {
	p.t.Helper()
	p.does(fmt.Sprintf("cd site && echo %s >nginx/site.conf && git add -A && git commit -qm %s", text, text))
}

func wantApplied(text string, hosts ...*kit.Host) {
	for _, h := range hosts {
		h.Until("tail -1 /root/applied | grep -x " + text)
	}
}

const push = "pacectl push site --soak=0"

func (l *lab) openWorkstations() {
	l.voter.Found(kit.New)
	l.voter.Run("systemctl start ssh")
	l.workstation.Run("dpkg -x "+l.workstation.Package(kit.New, "deb")+" /tmp/deb", "cp -a /tmp/deb/usr/bin/* /usr/bin")
	l.alice = l.newPerson("alice")
	l.bob = l.newPerson("bob")

	l.alice.try("pacectl status").Fails()
	l.alice.does("pacectl use host1").Contains(l.voter.Node().Fleet())
	l.alice.does("pacectl status")
	l.alice.try("pacectl doctor --via=host1")

	// The group lets Alice manage the fleet, but only root can give her key the right to run code.
	l.alice.try("pacectl trust --via=host1 /tmp/alice.pub").Fails()
	l.voter.Run("pacectl trust /home/alice/.ssh/authorized_keys")
}

func (l *lab) inviteMachines() {
	l.alice.does("pacectl invite --label=role=web --uses=10 --key=/tmp/alice.pub >invite")
	invite := l.workstation.Run("cat /home/alice/invite").Output
	l.server.Install(kit.New, invite)
	l.laptop.Install(kit.New, invite)

	l.voter.AwaitMachines(3, "status", "online")
	l.alice.does("pacectl machines role=web").Contains("host2", "host3").Omits("host1")
}

// loopOverMachines needs the real ssh, which reads all input that it is given.
func (l *lab) loopOverMachines() {
	l.alice.does(`printf 'host2\nhost3\n' | while read m; do pacectl show $m; done`).Contains("host2", "host3")

	// The same goes for what Alice types ahead in a terminal.
	const showAndRead = `'pacectl show host2; read -t 5 line; echo "got $line"'`
	l.alice.does("echo ahead | SHELL=/bin/bash script -qec " + showAndRead + " /dev/null").Contains("got ahead")
}

func (l *lab) pushAndFollow() {
	l.alice.commit("first")
	l.alice.does(push)
	wantApplied("first", l.machines()...)

	l.alice.commit("second")
	l.alice.does("pacectl push site --dry-run").Contains("nginx/site.conf", ".env", ".venv/").Omits("apply")

	// The script cannot end before the workstation has seen its first line.
	l.server.Run("touch /run/hold")
	l.alice.does("(" + push + " --canary=host2; echo $? >pushed) >push.log 2>&1 &")
	l.voter.Until("pacectl output host2 | grep -q 'installing second'")
	l.alice.does("(pacectl output host2 --follow; echo $? >followed) >output.log 2>&1 &")
	l.workstation.Until("grep 'installing second' /home/alice/output.log", "test ! -e /home/alice/followed")
	l.server.Run("rm /run/hold")

	l.workstation.Until("cd /home/alice", "test -s pushed", "test -s followed")
	l.alice.does("cat output.log && exit $(cat followed)").Contains("installing second\ninstalled\n")
	l.alice.does("cat push.log && exit $(cat pushed)")
	wantApplied("second", l.machines()...)
}

func (l *lab) rollBack() {
	l.alice.does("pacectl history").Contains("alice", l.alice.does("git -C site rev-parse --short=7 HEAD~").Output)

	l.alice.try("pacectl rollback 1 --soak=0").Fails() // Nobody can confirm without a terminal.
	l.alice.does(agreeTo("pacectl rollback 1 --soak=0"))
	wantApplied("first", l.machines()...)
	l.alice.does("pacectl history").Contains("#3")
}

func (l *lab) runCommands() {
	l.alice.does("pacectl run --all -- uname -r").Contains(l.voter.Run("uname -r").Output)

	for _, h := range l.machines() {
		h.Write("/etc/systemd/system/nginx.service", "[Service]", "ExecStart=sleep infinity")
	}
	l.alice.does("pacectl run role=web --batch=1 -- systemctl restart nginx")
	l.server.Run("systemctl is-active nginx")
	l.laptop.Run("systemctl is-active nginx")
	l.voter.Try("systemctl is-active nginx").Fails()

	l.alice.does("pacectl log").Contains("systemctl restart nginx")
}

func (l *lab) moveRole() {
	l.laptop.Run("cat /root/role").Prints("web") // from the invite
	l.alice.does("pacectl label host3 role=db")
	l.laptop.Run("cat /root/role").Prints("db")

	l.alice.does("echo swordfish >password.txt")
	l.alice.does("pacectl secret set db-password --to=role=db <password.txt")
	l.laptop.Until("grep -x swordfish /root/secrets")
	l.server.Run("! grep -rs swordfish /root/secrets /var/lib/pace-node /var/lib/pace-node-bundle")

	l.alice.does("pacectl secret list").Contains("db-password").Omits("swordfish")
	l.alice.does("pacectl invite --label=role=db >/dev/null").Contains("db-password")
}

// addBob is the control for refuseBob: the laptop accepts his run, his secret and his push.
func (l *lab) addBob() {
	l.bob.does("pacectl use host1")
	l.bob.commit("bobs-first")
	l.bob.try("pacectl run --all -- true").Fails()

	_, listID, _ := strings.Cut(l.alice.does("pacectl trust --fleet /tmp/bob.pub").Output, "--list=")
	l.bob.isRefused("pacectl trust --fleet")
	l.bob.does("pacectl trust --fleet --list=" + strings.Fields(listID)[0])

	l.bob.does("pacectl run --all -- true")
	l.bob.does("echo bobs-first-key | pacectl secret set db-password")
	l.laptop.Until("grep -x bobs-first-key /root/secrets")
	l.bob.try(push).Exits(config.ExitUsage) // His checkout lacks Alice's commits.
	l.bob.does(push + " --yes")
	wantApplied("bobs-first", l.machines()...)
}

// removeBob leaves a bundle and a secret in the fleet that Bob has signed, and that the laptop has not seen.
func (l *lab) removeBob() {
	l.laptop.PowerOff()
	l.voter.AwaitMachines(1, "status", "offline")

	l.alice.try("pacectl run --all -- uname -r").Exits(1).Contains("host3")
	l.bob.try("echo bobs-last-key | pacectl secret set db-password").Exits(config.ExitDeferred).Contains("host3")
	l.bob.commit("bobs-last")
	l.bob.does(push)
	wantApplied("bobs-last", l.voter, l.server)

	l.alice.try("pacectl trust --fleet --remove bob").Exits(config.ExitDeferred).Contains("host3", "db-password")
}

// refuseBob leaves Bob's ssh access open, so only his signature stands between him and the machines.
func (l *lab) refuseBob() {
	l.laptop.PowerOn()
	l.voter.AwaitMachines(3, "status", "online")

	l.bob.commit("bobs-revenge")
	l.bob.isRefused(push)
	l.bob.isRefused("pacectl run --all -- touch /root/run-by-bob")
	l.bob.isRefused("echo bobs-revenge | pacectl secret set db-password")
	l.bob.isRefused("pacectl trust --fleet --remove alice")
	l.alice.isRefused("pacectl rollback 4 --yes")

	// The fleet still offers the bundle and the secret that the laptop has missed. Neither gets there.
	l.voter.Until("pacectl rollout | grep '^host3 blocked: .*key was removed'")
	l.alice.does("pacectl rollout && pacectl secret list")
	l.laptop.Run("! grep bobs-last /root/applied /root/secrets")

	for _, h := range l.machines() {
		h.Run("pacectl trust").Contains(l.alice.fingerprint).Omits(l.bob.fingerprint)
		h.Run("test ! -e /root/run-by-bob")
	}
}

// replaceBobsWork does what the removal has asked for, in that order.
func (l *lab) replaceBobsWork() {
	// The laptop cannot apply anything before the next push.
	l.alice.try("echo tuna-salad | pacectl secret set db-password").Exits(1).Contains("host3")
	l.addFactsScript()
	l.alice.commit("third")
	l.alice.does(push + " --yes") // She drops Bob's commits on purpose.

	wantApplied("third", l.machines()...)
	l.laptop.Run("! grep bobs-last /root/applied", "cat /root/secrets").Prints("tuna-salad")
	l.alice.does("pacectl run --all -- true")
}

// leaveFleet needs no sudo, because the service asks the executor to delete its copies of the secrets.
func (l *lab) leaveFleet() {
	const findSecret = "grep -rs farewell /var/lib/pace-node /var/lib/pace-node-bundle"
	l.alice.does("echo farewell | pacectl secret set parting --to=env=prod")
	l.server.Run(findSecret)

	l.server.Run("useradd -G pace-admin carol", "su carol -c 'pacectl leave --yes'")
	l.server.Run("! " + findSecret)
}
