//go:build linux && packages

package daily

import (
	"regexp"

	"pace-node/internal/machine/config"
	"pace-node/test/packages/kit"
)

// This file asks what an administrator asks about single machines.

// addFactsScript puts the example into Alice's site, with two more facts. Her next push delivers it.
func (l *lab) addFactsScript() {
	const script = "/home/alice/site/facts"
	l.workstation.Copy(kit.Root+"docs/examples/facts/facts", script)
	l.workstation.Run("chmod 755 "+script, `echo 'echo "gpu=$PACE_NAME-gpu"; echo "account=$(id -un)"' >>`+script)
}

// find returns the first group of a pattern that must match a line of the result.
func (l *lab) find(result kit.Result, pattern string) string {
	l.t.Helper()
	match := regexp.MustCompile("(?m)" + pattern).FindStringSubmatch(result.Output)
	if match == nil {
		l.t.Fatalf("no line matches %s in:\n%s", pattern, result.Output)
	}
	return append(match, "")[1]
}

func (l *lab) askForFacts() {
	l.voter.Until("pacectl machines --columns=gpu | grep -c -- -gpu | grep -x 3")
	l.find(l.alice.does("pacectl machines"), `^host3 .* up to date +#\d+ +Debian 12 .*role=db`)

	kernel := regexp.QuoteMeta(l.server.Run("uname -r").Output)
	columns := l.alice.does("pacectl machines facts.os=linux --columns=kernel,disk-free,gpu,account,address")
	l.find(columns, `^host2 +online +`+kernel+` +\d+% \(\d+ GiB\) +host2-gpu +root +10\.79\.0\.2$`)

	// The service's sandbox hides none of the built-in facts.
	l.alice.does("pacectl machines --columns=distribution,release,arch,cpus,memory,booted").Omits(" - ").Omits("note")

	l.alice.does("pacectl machines facts.os=windows").Omits("host")
	l.alice.does("pacectl run facts.gpu=host2-gpu -- touch /root/has-gpu")
	l.server.Run("test -e /root/has-gpu")
	l.laptop.Run("test ! -e /root/has-gpu")
	l.alice.does("pacectl machines --format=ansible").Contains("host2").Omits("gpu").Omits("kernel")
	l.alice.try("pacectl label facts.gpu=host2-gpu role=db").Exits(config.ExitUsage)
}

// askForHistory reads what happened on the laptop, mostly before it was switched off.
func (l *lab) askForHistory() {
	history := l.alice.does("pacectl history host3 --since=7d")
	l.find(history, `^\d+ .* push #2: second +alice .* applied in `)
	l.find(history, `^\d+ .* secret db-password +bob .* applied in `)
	l.find(history, `^\d+ .* label role=db +alice `)

	attempt := l.find(history, `^(\d+) .* run: uname -r +alice .* exit status 0$`)
	l.alice.does("pacectl output host3 --attempt=" + attempt).Contains(l.laptop.Run("uname -r").Output)
	l.alice.does("pacectl output host3 --attempt=1").Contains("installing first")
}

func (l *lab) holdLocally() {
	const applies = "grep -c third /root/applied"
	const hold = "pacectl hold --for=1h --reason='debugging TLS'"
	l.server.Try("runuser -u nobody -- " + hold).Fails()
	l.server.Run("SUDO_USER=carol " + hold)
	l.voter.AwaitMachines(1, "configuration", "held")

	l.find(l.alice.does("pacectl machines held"), `^host2 .* held for \d+ more (minutes|hour): debugging TLS`)
	l.alice.try("pacectl apply --now host2").Exits(config.ExitDeferred).Contains("debugging TLS")
	l.alice.does("pacectl run host2 -- true").Contains("held")
	l.find(l.alice.does("pacectl history host2"), `held .*debugging TLS +carol`)
	l.server.Run(applies).Prints("1")

	l.server.Run("pacectl release")
	l.server.Until(applies + " | grep -x 2")
	l.voter.AwaitMachines(3, "configuration", "up to date")
}
