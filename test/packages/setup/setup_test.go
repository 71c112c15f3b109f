//go:build linux && packages

package setup

import (
	"crypto/rand"
	"regexp"
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

// Alice sets up a fleet, and adds machines to it. The steps share their hosts, because booting is slow.
// Each step needs the earlier ones, so run the whole test.
func TestInitAndAdd(t *testing.T) {
	f := bootFleet(t)
	f.prepareAwkwardHosts()
	f.argumentLists = watchArguments(t)

	f.step("a dry run installs nothing", f.dryRun)
	f.step("four commands configure three voters", f.initAndPush)
	f.step("a damaged upload stops only its own machine", f.addWithDamagedUpload)
	f.step("add notices that another machine used the invite", f.addWithStolenInvite)
	f.step("add names a blocked port", f.addBehindFirewall)
	f.step("add takes labels from a folder", f.addWithListedLabels)
	f.step("no secret has leaked", f.checkLeaks)
	f.step("a push works while the first voter is off", f.pushWithoutFirstVoter)
}

// fleet is what the steps of TestInitAndAdd share.
type fleet struct {
	t     *testing.T // the running step
	hosts []*kit.Host

	alice               workstation
	alder, birch, cedar *kit.Host // the voters
	elm, fir            *kit.Host // the machines that Alice adds

	password      string            // for sudo
	passphrase    string            // of the signing key
	answers       map[string]string // for workstation.types
	argumentLists func() string     // the result of watchArguments
}

func bootFleet(t *testing.T) *fleet {
	hosts := kit.BootLAN(t, 6)
	f := &fleet{
		t: t, hosts: hosts,
		alder: hosts[1], birch: hosts[2], cedar: hosts[3], elm: hosts[4], fir: hosts[5],
		password: "it's $" + rand.Text(), passphrase: rand.Text(),
	}
	f.answers = map[string]string{
		`\(yes/no/\[fingerprint\]\)\?`: "yes", `\(yes, no\)`: "yes",
		`[Pp]assword for sudo on \w+:`: f.password, `[Pp]assphrase .*:`: f.passphrase,
	}
	return f
}

// step runs a subtest, unless an earlier one has failed.
func (f *fleet) step(name string, run func()) {
	parent := f.t
	if parent.Failed() {
		return
	}

	defer func() { f.t, f.alice.t = parent, parent }()
	parent.Run(name, func(t *testing.T) {
		f.t, f.alice.t = t, t
		for _, h := range f.hosts {
			h.Use(t)
		}
		run()
	})
}

// prepareAwkwardHosts lets Alice log in to each host, and gives each one a different obstacle.
func (f *fleet) prepareAwkwardHosts() {
	// fir's node is older than alder's will be. With discovery, alder would ask to join it.
	f.fir.Run("rpm -i --nodeps " + f.fir.Package(kit.New, "rpm"))

	f.alice = newWorkstation(f.t, f.hosts[0])

	// Alice's ssh shares its connections to alder.
	f.alice.allow(f.alder, "alder", f.password,
		"ControlMaster auto", "ControlPath ~/.ssh/shared-%C", "ControlPersist 10m")

	// birch is behind a jump host, on another port. Its /tmp is noexec, its shell prints text, and dpkg is locked.
	f.birch.Write("/etc/ssh/sshd_config.d/port.conf", "Port 2222")
	f.alice.allow(f.birch, "birch", f.password, "Port 2222", "ProxyJump fir")
	f.birch.Run("mount -t tmpfs -o noexec none /tmp", "echo 'echo Welcome' >/home/alice/.bashrc")
	f.birch.Run("systemd-run -q python3 -c 'import fcntl, signal; " +
		`fcntl.lockf(lock := open("/var/lib/dpkg/lock-frontend", "w"), fcntl.LOCK_EX); signal.pause()'`)

	// A login to cedar starts tmux.
	f.alice.allow(f.cedar, "cedar", f.password, "RemoteCommand tmux attach", "RequestTTY force")

	// fir and elm are added later. elm has no sudo, so Alice logs in as root.
	f.alice.allow(f.fir, "fir", f.password, knownHostKey)
	f.alice.allow(f.elm, "elm", "", knownHostKey, "User root")
	f.elm.Run("cp -r /home/alice/.ssh /root", "rm /usr/bin/sudo")
}

// dryRun is Alice's first login, so ssh asks about each host's key.
func (f *fleet) dryRun() {
	plan := f.alice.types("pacectl init alder birch cedar --voters=3 --dry-run", f.answers).Exits(0)
	if asked := strings.Count(plan.Output, "(yes/no/[fingerprint])"); asked != 3 {
		f.t.Errorf("ssh has asked about %d host keys", asked)
	}
	f.alder.Run("test ! -e /usr/bin/pace-node")
}

func (f *fleet) initAndPush() {
	f.alice.types("pacectl init alder birch cedar --voters=3", f.answers).Exits(0)
	f.alice.does("pacectl new site")
	f.alice.does(`printf '#!/bin/sh\necho "role=$PACE_LABEL_role" >/root/applied\n' >site/apply && rm site/check`)
	f.alice.types("pacectl push site --soak=0", f.answers).Exits(0).Contains("Passphrase")

	for _, h := range []*kit.Host{f.alder, f.birch, f.cedar} {
		h.Run("cat /root/applied").Prints("role=")
		h.Run("cat /etc/pace-hello").Contains("Hello from host")
	}
	f.birch.IsConfined()
	f.alder.Run("test ! -e /etc/systemd/system/pace-node.service.d", "journalctl -u pace-node").Omits("Found the fleet")
}

func (f *fleet) addWithDamagedUpload() {
	// elm claims to have an ARM processor, and damages its upload. That does not stop fir, which has the package.
	f.alice.Run("mkdir -p /home/alice/.local/lib/pace-node")
	f.alice.Copy(kit.Prepared(f.t, "linux-arm64")+"/", "/home/alice/.local/lib/pace-node/linux-arm64")
	f.elm.Write("/usr/local/bin/uname", `[ "$1" = -m ] && echo aarch64 || /usr/bin/uname "$1"`)
	f.elm.Write("/usr/local/bin/sha256sum", "cat >/srv/received")
	f.elm.Run("chmod +x /usr/local/bin/*")

	f.alice.types("pacectl add elm fir", f.answers).Exits(1).Contains("#1")
	f.elm.Run("ls -A /usr/bin").Omits("pace")
	f.elm.Run("chmod +x /srv/received", "rm /usr/local/bin/*")
	kit.Exec(f.t, nil, "qemu-aarch64-static", f.elm.Path("/srv/received"), "--version").Exits(0).Contains("linux/arm64")
	f.fir.Until("cat /root/applied").Prints("role=")
	f.fir.Run("rpm -V --nodeps --noconfig pace-node", "test ! -e /etc/systemd/system/pace-node.service")
	f.fir.Run("id -nG alice").Omits("pace-admin")
}

func (f *fleet) addWithStolenInvite() {
	// elm gives its invite to a second machine. The advice must remove that machine.
	f.elm.Write("/usr/local/bin/pacectl", `[ "$2" = - ] || exit 0`, `export PACE_JOIN="$(cat)"`,
		"pace-node --state-dir=/srv/second --name=second --listen=:0 --listen-raft=:0 "+
			"--admin-listen= --discovery= >/srv/log 2>&1 &",
		"until grep -qs learner /srv/second/formation.json; do sleep 0.1; done; kill $!")
	f.elm.Run("chmod +x /usr/local/bin/pacectl")

	advice := f.alice.try("pacectl add elm --yes").Exits(1).Output
	f.alice.does(regexp.MustCompile(`pacectl remove \w+`).FindString(advice) + " --yes").Contains("second")
	f.elm.Run("rm /usr/local/bin/pacectl")
}

func (f *fleet) addBehindFirewall() {
	f.elm.Run("nft 'table ip wall { chain out { type filter hook output priority 0; tcp dport 6674 reject; }; }'")
	f.alice.try("pacectl add elm --label=role=db --yes").Exits(1).Contains("6674", "doctor")
	f.elm.Run("nft delete table ip wall")
}

// addWithListedLabels lets elm join at last. The failed commands must have left no open invite.
func (f *fleet) addWithListedLabels() {
	f.alice.does("mkdir listed && echo 'machines: {elm: {labels: {role: db}}}' >listed/pace.yaml")
	f.alice.does("pacectl add root@elm --labels-from=listed --yes")
	f.elm.Until("cat /root/applied").Prints("role=db")
	f.alice.does("pacectl invite list --json").Contains(`"invites":[]`)
}

func (f *fleet) checkLeaks() {
	secrets := []string{f.password, f.passphrase, startOfInvites(f.t, f.alder.Node().Fleet())}
	if found := search(f.t, f.hosts, f.argumentLists(), secrets); found != "" {
		f.t.Errorf("secrets are in: %s", found)
	}

	// As a control, the same search finds what Alice leaks on purpose.
	f.argumentLists = watchArguments(f.t)
	f.alder.Run("pacectl invite >/tmp/invite", leakAsArgument+`"$(cat /tmp/invite)"`)
	if found := search(f.t, f.hosts[1:2], f.argumentLists(), secrets); found != "arguments journal /tmp/invite" {
		f.t.Errorf("the control was found in: %s", found)
	}
}

func (f *fleet) pushWithoutFirstVoter() {
	f.alder.PowerOff()
	f.birch.Until(kit.KnowsLeader, `! pacectl status --json | grep -q '"leader":{[^}]*"host2"'`)
	f.alice.does("echo 'echo again >/root/applied' >>site/apply")
	f.alice.types("pacectl push site --soak=0 --only=role=db --yes", f.answers).Exits(0) // Voters would wait for alder.
	f.elm.Run("cat /root/applied").Prints("again")
}
