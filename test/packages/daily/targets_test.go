//go:build linux && packages

package daily

import (
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/statedir"
	"pace-node/test/packages/kit"
)

// This file takes one change through a preview and staging to production, past a hotfix.
// The laptop is the staging machine.

// previewScript prints the secrets in capitals, because their real values would be masked.
const previewScript = `#!/bin/sh -e
echo "$PACE_NAME would install $(cat nginx/site.conf) as $(id -un)"
echo "labels: $PACE_LABEL_env $PACE_LABEL_role"
echo "secrets: [$(find "$PACE_PROVISIONED"/secrets -type f -exec cat {} + | tr a-z A-Z)]"
printf '%s\n' "$PWD" "$PACE_PROVISIONED" >/root/workspace`

// startBuild starts the process that the ready script of docs/examples/running-job looks for.
const startBuild = "cp /bin/sleep /srv/Runner.Worker && " +
	"systemd-run --quiet --property=Type=exec --unit=build /srv/Runner.Worker infinity"

func (l *lab) previewChange() {
	l.alice.does("pacectl label host3 env=staging && pacectl label host1 host2 env=prod")
	l.alice.does("cp -a site hotfix && cd hotfix && echo hotfix >nginx/site.conf")
	l.workstation.Copy(kit.Root+"docs/examples/running-job/ready", "/home/alice/site/ready")
	l.workstation.Write("/home/alice/site/preview", previewScript)
	l.workstation.Run("chmod 755 /home/alice/site/preview")
	l.alice.commit("staged")

	l.alice.does("pacectl run env=staging --folder=site -- ./preview").
		Contains("host3 would install staged as root", "labels: staging db", "secrets: [TUNA-SALAD]")
	l.server.Run("test ! -e /root/workspace")
	l.alice.does("pacectl run host2 --folder=site -- ./preview").Contains("secrets: []")

	// An upload is larger than a socket's buffer, and the leader is among its receivers.
	digest := l.alice.does("mkdir dumps && head -c 2M /dev/urandom | tee dumps/shop.sql | sha256sum").Output
	l.alice.does("pacectl run --all --folder=dumps -- cp shop.sql /var/tmp/")

	for _, h := range []*kit.Host{l.server, l.laptop} {
		h.Run("test -s /root/workspace", "for path in $(cat /root/workspace); do test ! -e $path || exit; done")
	}
	for _, h := range l.machines() {
		h.Run("sha256sum </var/tmp/shop.sql").Prints(digest)
		h.Run("find /var/lib/pace-node* -name shop.sql -o -path '*/" + statedir.RunFoldersDir + "/*'").Prints()
		h.Run("! grep staged /root/applied")
	}
}

func (l *lab) pushToBothEnvironments() {
	l.alice.does(push+" --only=env=staging").Contains("is on 1 of 1 machine", "without --only")
	wantApplied("staged", l.laptop)
	wantApplied("third", l.voter, l.server)

	l.alice.does("pacectl push hotfix --soak=0 --only=env=prod -m 'close port 23'").Contains("is on 2 of 2 machines")
	wantApplied("hotfix", l.voter, l.server)
	wantApplied("staged", l.laptop)
	l.alice.does("pacectl history").Contains("env=prod", "env=staging", "replaced")
}

// pushToAll replaces the hotfix, so it needs a yes. Staging has those files already, and runs nothing.
func (l *lab) pushToAll() {
	l.server.Run(startBuild)
	l.alice.try(push).Fails().Contains("close port 23")
	l.alice.try(agreeTo(push)).Exits(config.ExitDeferred).
		Contains("which works on 1 machine", "is on 2 of 3 machines", "a build is running")

	wantApplied("staged", l.voter)
	wantApplied("hotfix", l.server)
	l.laptop.Run("grep -c staged /root/applied").Prints("1")
	l.alice.does("pacectl machines deferred").Contains("host2").Omits("host3")
}

// endBuild restarts the leader, because it then asks the deferred machine at once, and not after a minute.
func (l *lab) endBuild() {
	l.server.Run("systemctl stop build")
	l.voter.Run("systemctl restart pace-node")
	wantApplied("staged", l.server)
	l.voter.AwaitMachines(3, "configuration", "up to date")
}

func (l *lab) applyDuringBuild() {
	const applies = "grep -c staged /root/applied"
	l.server.Run(startBuild)

	l.alice.try("pacectl apply host2").Exits(config.ExitDeferred).Contains("a build is running")
	l.server.Run(applies).Prints("1")
	l.alice.does("pacectl apply --now deferred")
	l.server.Run(applies).Prints("2")
}
