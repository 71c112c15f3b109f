//go:build linux && packages && nightly

package deb

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestPurgeOfTwoVotersWarns(t *testing.T) {
	hosts := kit.BootFleet(t, kit.New, 3, 0)

	hosts[2].Run("mkdir -p /.pace-node-set-aside/1", "truncate -s 3GB /.pace-node-set-aside/1/db")
	hosts[2].Try("pacectl doctor").Contains("/.pace-node-set-aside", "3.0")

	hosts[2].Until("pacectl node | grep -q '3 of 3 heard'")
	hosts[2].Run("dpkg -P pace-node").Contains("3 voters", "goes on", "was a voter")
	hosts[1].Until("pacectl node | grep -q '2 of 3 heard'")
	hosts[1].Run("dpkg -P pace-node").Contains("no more changes")
}

// pushPassword places a password on all hosts. On the learner, it replaces two files of the administrator's.
func pushPassword(t *testing.T) (voter, learner *kit.Host) {
	hosts := kit.BootFleet(t, kit.New, 1, 1)
	voter, learner = hosts[0], hosts[1]
	learner.Run("echo my motd >/etc/shop-motd", "echo my env >/etc/db.env")
	voter.Write("/root/site/db.tmpl", `PASSWORD={{ secret "db" }}`)
	voter.Write("/root/site/motd", "Welcome")
	voter.Write("/root/site/pace.yaml", "files: [{from: db.tmpl, to: /etc/db.env}, {from: motd, to: /etc/shop-motd}]")
	voter.Run("echo correct-horse | pacectl secret set db --all --key=/root/ops --yes",
		"pacectl push /root/site --key=/root/ops --soak=0 --yes")
	return voter, learner
}

const findPassword = "grep -rls correct-horse /etc /var/lib/pace-node*"

func TestLeaveLeavesNoPassword(t *testing.T) {
	voter, learner := pushPassword(t)
	const leave = "pacectl leave --secret-files=delete --yes"

	// An operator without root learns of the file, but cannot make root change it.
	learner.Run("useradd -G pace-admin carol")
	learner.Try("su carol -c 'pacectl leave --yes'").Exits(2).Contains("/etc/db.env", "sudo "+leave)
	learner.Try("su carol -c '" + leave + "'").Exits(2).Contains("sudo " + leave)
	// The last voter may not leave, so its file stays.
	voter.Try(leave).Fails()
	voter.Run("grep horse /etc/db.env")

	t.Log(learner.Run(leave).Output)
	learner.Try(findPassword).Prints()
	learner.Run("cat /etc/db.env /etc/shop-motd").Prints("my env", "Welcome")

	// The file returns with the machine.
	learner.Run(voter.Invite() + " pacectl join")
	learner.Until("grep correct-horse /etc/db.env")

	// A removal names the file. Its advice works even after the last key is gone, and the executor with it.
	t.Log(voter.Run("pacectl remove "+learner.Node().ID+" --yes").Contains("/etc/db.env", "--secret-files").Output)
	learner.Until(`! pacectl node --json | grep '"mode":"learner"'`)
	learner.Run("pacectl trust --remove $(pacectl trust | grep -o 'SHA256:[^ )]*' | head -n 1)", leave)
	learner.Try(findPassword).Prints()
}

// A service may go on writing between the removal and the purge, so only the purge can tell what is data.
func TestPurgeKeepsWhatWasWrittenAfterTheRemoval(t *testing.T) {
	const home = "/var/lib/pace-node-bundle"
	hosts := kit.BootFleet(t, kit.New, 1, 1)
	voter, learner := hosts[0], hosts[1]
	voter.Write("/root/site/apply", "#!/bin/sh", "true")
	voter.Run("echo correct-horse | pacectl secret set db --all --key=/root/ops --yes",
		"pacectl push /root/site --key=/root/ops --soak=0 --yes")

	learner.Run("dpkg -r pace-node", "echo my data >"+home+"/work/bundle/db")
	learner.Run("dpkg -P pace-node").Contains(home + "/work")
	learner.Run("cat "+home+"/work/bundle/db", "test ! -e /usr/libexec/pace-node").Prints("my data")
	learner.Try(findPassword).Prints()

	voter.Run("dpkg -r pace-node", "dpkg -P pace-node", "test ! -e "+home)
}

func TestPurgeKeepsTheOriginals(t *testing.T) {
	const home = "/var/lib/pace-node-bundle"
	voter, learner := pushPassword(t)
	learner.Run("mkdir -p "+home+"/set-aside/1", "echo my data >"+home+"/set-aside/1/db")
	voter.Run("mkdir " + home + "/set-aside")
	hasKept := func() {
		t.Helper()
		learner.Run("cat "+home+"/saved/* "+home+"/set-aside/*/db").
			Contains("my motd", "my env", "my data", "shop-motd")
		learner.Try("runuser -u nobody -- ls " + home).Fails()
	}

	for _, purge := range []string{"dpkg -P pace-node", "pace-node --uninstall-service --purge --yes"} {
		t.Log(learner.Run(purge).Contains(home+"/saved", home+"/set-aside", "secret: /etc/db.env").Output)
		hasKept()
		learner.Try(findPassword).Prints("/etc/db.env")
		if purge == "dpkg -P pace-node" {
			learner.Install(kit.New, voter.Invite())
			learner.Until(`grep -s '"phase":"applied"' ` + home + "/state.json")
			hasKept()
		}
	}

	// Without such files, nothing stays.
	voter.Run("dpkg -P pace-node", "test ! -e "+home)
}
