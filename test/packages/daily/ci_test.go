//go:build linux && packages

package daily

import (
	"os"
	"regexp"
	"strings"

	"pace-node/internal/machine/config"
	"pace-node/test/packages/kit"
)

// This file runs the commands of docs/recipes/ci.md and of its workflow. Only the machines' names differ.

func (l *lab) recipe(name string) string {
	content, err := os.ReadFile(kit.Root + "docs/recipes/" + name)
	if err != nil {
		l.t.Fatal(err)
	}
	return strings.NewReplacer("alder", "10.79.0.1", "birch", "host3").Replace(string(content))
}

func (l *lab) followCIRecipe() {
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(l.recipe("ci.md"), -1)
	onWorkstation, onVoter, release := blocks[0][1], blocks[1][1], blocks[2][1]
	_, job, _ := strings.Cut(l.recipe("staging.yml"), "run: |\n")

	l.server.Run("systemctl stop build")
	const limit = "--only=env=staging" // The key can read a secret that is not only staging's, so the command asks.
	l.alice.does("set -e\n" + strings.Replace(onWorkstation, limit, limit+" --yes", 1)).Contains("db-password")
	l.voter.Write("/tmp/ci-login.pub", l.alice.does("cat ci-login.pub").Output)
	l.voter.Run("cd /tmp && set -e\n" + strings.TrimSpace(onVoter))
	l.alice.does("echo 'soak: 0s' >site/pace.yaml")
	l.alice.commit("from-ci")

	ci := person{lab: l, name: "runner"}
	l.workstation.Run("useradd -m runner", "cd /home/runner",
		"cp -r ../alice/ci ../alice/ci-login ../alice/.ssh/known_hosts ../alice/site .", "chown -R runner .")
	inJob := func(script string) kit.Result {
		l.workstation.Write("/home/runner/job", script)
		return ci.try(`export SIGNING_KEY="$(cat ci)" LOGIN_KEY="$(cat ci-login)" KNOWN_HOSTS="$(cat known_hosts)"; ` +
			"cd site && bash -e ../job")
	}
	inJob(job).Exits(0)
	wantApplied("from-ci", l.laptop)

	// A thief has the same keys, and other commands.
	instead := func(command string) kit.Result {
		return inJob(strings.Replace(job, "pacectl push . --only=env=staging", command, 1))
	}
	instead("pacectl push . --yes").Exits(config.ExitRefused)
	instead("pacectl run --all -- touch /root/run-by-ci").Exits(config.ExitFailed)
	instead("ssh -n deploy@10.79.0.1 touch /tmp/shell")
	l.voter.Run("test ! -e /tmp/shell", "test ! -e /root/run-by-ci")
	l.laptop.Run("test -e /root/run-by-ci") // control

	l.voter.Run("su deploy -c 'pacectl machines'").Contains("host3")
	for _, command := range []string{"invite", "promote host3", "output host2", "rollout pause"} {
		l.voter.Try("su deploy -c 'pacectl " + command + "'").Fails().Contains("limited login")
	}

	wantApplied("staged", l.voter, l.server)
	l.alice.does("cd site && " + release).Contains("These are the files of")
	wantApplied("from-ci", l.machines()...)
}
