//go:build linux && packages

package fleet

import (
	"fmt"
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

// Each password is this mark, a dash and the name of its route. So a search that finds one also names the route.
const mark = "m4rked"

// An ordinary account must find no password on any machine, whichever route it took into the fleet.
// Nor may a read-only login on the voter, or the administrator of a learner that needs none of them.
// If you document a new way to hand pace-node a password, add it to this test.
func TestNoOrdinaryAccountFindsAPassword(t *testing.T) {
	hosts := kit.BootLAN(t, 3)
	voter, db, bystander := hosts[0], hosts[1], hosts[2]
	voter.FoundFleet(kit.New)
	invite := voter.Run("pacectl invite --key=/srv/ops.pub --label=role=db 2>/dev/null").Output
	db.Install(kit.New, invite)
	bystander.Install(kit.New, voter.Invite())
	voter.AwaitMachines(3, "status", "online")
	voter.Run("useradd -G pace-deploy reader")

	pattern := mark + `-[a-z]*\|` + strings.TrimPrefix(invite, "PACE_JOIN=")
	search := func(when string) {
		t.Helper()
		for _, h := range hosts {
			findsNothing(t, h, "nobody", pattern, when)
		}
		findsNothing(t, voter, "reader", pattern, when)
		findsNothing(t, bystander, "root", pattern, when)
	}

	giveRows(voter, db)
	search("after an inventory")
	look(db, "root", pattern).Contains(mark + "-row").Omits(mark + "-waiting")
	giveProxyAndHelper(voter)
	giveToService(db)
	giveSecret(voter, db)
	giveToRuns(voter)
	voter.Write("/root/passphrase", mark+"-passphrase")
	voter.Run("pacectl backup /tmp/fleet.backup --passphrase-file=/root/passphrase")
	failWithSecret(voter)
	search("after a script has failed")
	failInHelper(voter)
	search("after the helper has failed")

	// The digest of a helper's values would confirm a guess. On Windows, every account can read what the node logs.
	digest := db.Run("grep -om1 '[0-9a-f]\\{64\\}' /var/lib/pace-node/provisioned/current/manifest.json").Output[:8]
	voter.Run("journalctl -o export -u pace-node").Omits(digest)
	db.Run("journalctl -o export -u pace-node").Omits(digest)

	// As a control, the same search finds the passwords where they belong.
	look(voter, "root", pattern).Contains(mark+"-proxy", mark+"-secret", mark+"-argument", mark+"-stderr", mark+"-row")
	look(db, "root", pattern).Contains(mark+"-secret", mark+"-value", mark+"-file")
}

// giveRows gives the database a password in its row, and changes it. Another row has no machine.
// The output goes where a pipeline would keep it, for all to read.
func giveRows(voter, db *kit.Host) {
	const inventory = "pacectl inventory /root/hosts.csv --key=/root/ops >>/tmp/pipeline.log 2>&1 "
	write := func(password string) {
		voter.Write("/root/hosts.csv", "name,labels.site,login", "host2,oslo,"+password, "host3,oslo,",
			"absent,oslo,"+mark+"-waiting")
		voter.Run("chmod 600 /root/hosts.csv")
	}
	voter.Run("install -m 644 /dev/null /tmp/pipeline.log")

	write(mark + "-former")
	voter.Try(inventory + "--yes").Exits(75)
	write(mark + "-refused,one cell too many")
	voter.Try(inventory + "--yes").Exits(2)
	write(mark + "-row")
	voter.Try(inventory + "--dry-run").Exits(3)
	voter.Try(inventory + "--dry-run --json").Exits(3)
	voter.Try(inventory).Exits(2)
	voter.Try(inventory + "--yes").Exits(75)
	voter.Run("pacectl apply host2 --dry-run >>/tmp/pipeline.log 2>&1", "rm /root/hosts.csv")
	db.Run("pacectl values").Contains(mark + "-row")
}

// giveProxyAndHelper gives the voter a proxy's password, and a helper that has passwords for the database.
func giveProxyAndHelper(voter *kit.Host) {
	voter.Write("/root/answer.json", fmt.Sprintf(
		`{"configuration": {"password": "%[1]s-value"}, "pace": {"files": {"token": {"text": "%[1]s-file"}}}}`, mark))
	voter.Write("/root/helper", "#!/bin/sh",
		`grep -q '"role": *"db"' || exec echo '{"configuration": {"port": "80"}}'`,
		"echo "+mark+"-stderr >&2", "cat /usr/local/etc/answer.json")
	voter.Run("install -m 640 -g pace-node /root/answer.json /usr/local/etc/",
		"install -m 750 -g pace-node /root/helper /usr/local/bin/",
		"PACE_PROXY=http://voter:"+mark+"-proxy@127.0.0.1:3128 "+
			"pace-node --install-service --provision-helper=/usr/local/bin/helper")
	voter.Until("pacectl apply --all")
	voter.AwaitMachines(3, "provisioning", "provisioned")
}

// giveToService copies the helper's answer for a group of its own.
func giveToService(db *kit.Host) {
	db.Run("groupadd shop", "pacectl values --to=/etc/shop/values --group=shop --all --then=true",
		"grep -q "+mark+" /etc/shop/values/configuration.json")
}

// printPasswords is a line with which a careless script shows the secret and the helper's answer.
const printPasswords = `cat "$PACE_PROVISIONED"/configuration.json "$PACE_PROVISIONED"/secrets/db || true`

// giveSecret gives the database a secret, which a template, a command and each kind of script use.
func giveSecret(voter, db *kit.Host) {
	voter.Write("/root/password", mark+"-secret")
	voter.Run("pacectl secret set db --to=role=db --key=/root/ops </root/password")
	voter.Write("/root/site/db.env.tmpl", `PASSWORD={{ secret "db" | shell }}`)
	voter.Write("/root/site/pace.yaml", "files:",
		"  - {from: db.env.tmpl, to: /etc/db.env, only: role=db, then: 'cat /etc/db.env'}")
	for _, script := range []string{"ready", "apply", "check"} {
		voter.WriteScript(script, printPasswords)
	}
	voter.WriteScript("facts", `echo "login=$(cat "$PACE_PROVISIONED"/secrets/db 2>/dev/null)"`)
	voter.Run(kit.PushSite)
	db.Run("grep -q " + mark + " /etc/db.env")
}

// giveToRuns passes passwords to runs: as an argument, by mistake as the program, and in a folder.
func giveToRuns(voter *kit.Host) {
	const run = "pacectl run host2 --key=/root/ops "
	voter.Run(run + "-- true -p" + mark + "-argument")
	voter.Try(run + "-- PASSWORD=" + mark + "-variable true").Fails()
	voter.Try(run + "-- 'true -p" + mark + "-line'").Fails()
	voter.Run("mkdir /root/upload", "echo "+mark+"-output >/root/upload/password")
	voter.Run(run + "--folder=/root/upload -- cat password").Contains(mark)
}

// failWithSecret edits the placed file, so that it gets a copy. It then pushes an apply that prints the passwords,
// and fails.
func failWithSecret(voter *kit.Host) {
	voter.Run("pacectl run host2 --key=/root/ops -- sh -c 'echo edited >>/etc/db.env'")
	voter.WriteScript("apply", "set -x", printPasswords, `test "$(cat /etc/db.env)" = ""`)
	voter.Try(kit.PushSite + " --canary=host2 --yes").Fails()
	voter.AwaitMachines(1, "configuration", "failed")
}

// failInHelper lets the helper give an answer that has its passwords, and is no valid JSON.
func failInHelper(voter *kit.Host) {
	voter.Run(`sed -i 's/"` + mark + `-value"/` + mark + `-value/' /usr/local/etc/answer.json`)
	voter.Try("pacectl apply host2 --dry-run").Fails()
	voter.Try("pacectl apply host2 --no-wait")
	voter.AwaitMachines(1, "provisioning", "failing")
}

// showAll prints all that an account can get from the node and the system, apart from files.
const showAll = `
for page in api/state api/machines api/machine api/output api/values metrics healthz readyz; do
	curl -s "http://127.0.0.1:6690/$page?id=host2"
done
curl -s http://127.0.0.1:6690/api/machines # The list of all.
for command in status machines 'show host2' log 'history host2' 'output host2' rollout queue helper node secret \
	inventory; do
	pacectl $command --json
done
pacectl values
journalctl -q -o export
systemctl show 'pace-node*'
cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ
`

// look returns each password that an account can read on a host, after the name of its file.
func look(h *kit.Host, account, pattern string) kit.Result {
	// A file has the pattern, because every account can see the arguments of the search.
	h.Write("/srv/pattern", pattern)
	h.Write("/srv/look", "{"+showAll+"} 2>&1 | grep -ao -f /srv/pattern",
		"grep -raos -D skip -f /srv/pattern --exclude-dir=journal /etc /home /root /tmp /var /run /dev/shm /usr/local",
		"exit 0")
	h.Run("chmod 644 /srv/pattern /srv/look", "journalctl --sync")
	return h.Run("cd / && runuser -u " + account + " -- sh /srv/look | sort -u")
}

func findsNothing(t *testing.T, h *kit.Host, account, pattern, when string) {
	t.Helper()
	if found := look(h, account, pattern).Output; found != "" {
		t.Errorf("%s, %s on host %d finds:\n%s", when, account, h.Number, found)
	}
}
