//go:build linux && packages

// Package files places the files of a real nginx on Debian machines, and attacks the root unit that does it.
package files

import (
	"bytes"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/executor"
	"pace-node/test/bundletest"
	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

const (
	password = `'a&b"c\d$e''f %h #Grüße\`
	visit    = "curl -fsS localhost:8080"
	list     = `files:
  - from: nginx/
    to: /etc/nginx/conf.d/
    only: role=web
    values: {port: 8080}
    then: nginx -t && systemctl reload-or-restart nginx
  - {to: /etc/nginx/sites-enabled/default, only: role=web, absent: true}
  - {from: db/, to: /etc/shop/, only: role=db}
  - {from: keys/, to: /home/alice/.ssh/, only: role=db, owner: alice}`
)

// site is a database and two web servers. The operator works on the database.
type site struct {
	t               *testing.T
	db, canary, web *kit.Host
}

func TestFiles(t *testing.T) {
	hosts := kit.BootFleet(t, kit.New, 1, 2)
	s := &site{t: t, db: hosts[0], canary: hosts[1], web: hosts[2]}

	s.step("two roles", s.pushSite)
	s.step("a typo", s.pushTypo)
	s.step("a rollback", s.rollBack)
	s.step("a local user", s.attackAsAlice)
	s.step("a hacked service", s.attackRoot)
}

func (s *site) step(name string, run func()) {
	start := time.Now()
	run()
	s.t.Logf("%s: %.1f s", name, time.Since(start).Seconds())
}

func (s *site) pushSite() {
	s.db.Write("/root/password", password)
	s.db.Run("pacectl label host1 role=db --key=/root/ops", "pacectl label host2 host3 role=web --key=/root/ops",
		"pacectl secret set db-password --to=role=db --key=/root/ops </root/password")

	s.db.Write("/root/site/pace.yaml", list)
	s.db.Write("/root/site/nginx/shop.conf.tmpl", `server { listen {{ .Values.port }}; return 200 "{{ .Name }}"; }`)
	s.db.Write("/root/site/db/plain.tmpl", `{{ secret "db-password" }}`)
	s.db.Write("/root/site/db/json.tmpl", `{"password": {{ secret "db-password" | json }}}`)
	s.db.Write("/root/site/db/shell.tmpl", `PASSWORD={{ secret "db-password" | shell }}`)
	s.db.Write("/root/site/keys/authorized_keys", "her key")
	s.db.WriteScript("before-files", `[ $PACE_LABEL_role = web ] || id alice || useradd -m alice`)
	s.db.WriteScript("check", `[ $PACE_LABEL_role = db ] || `+visit)
	s.db.Run(kit.PushSite)

	s.canary.Run(visit, "test ! -L /etc/nginx/sites-enabled/default", "test ! -e /etc/shop").Prints("host2")
	s.web.Run(visit).Prints("host3")
	s.db.Run("cd /etc/shop", "cat plain", `. ./shell`, `printf '%s\n' "$PASSWORD"`,
		`python3 -c 'import json; print(json.load(open("json"))["password"])'`).Prints(password, password, password)
	s.db.Run("systemd-run --quiet --wait --pipe -p EnvironmentFile=/etc/shop/shell printenv PASSWORD").Prints(password)
	s.db.Run("stat -c '%a %U' /etc/shop /etc/shop/plain", "ls /etc/nginx/conf.d").Prints("755 root", "600 root")
}

func (s *site) pushTypo() {
	s.db.Write("/root/site/nginx/cache.conf", "proxy_cach_path /var/cache/shop;")
	s.db.Try(kit.PushSite + " --canary=host2").Exits(1).Contains("reverted to #1")
	s.db.Run("rm /root/site/nginx/cache.conf", "pacectl output host2").Contains("unknown directive")

	s.canary.Run("nginx -qt", "ls -A /etc/nginx/conf.d", visit).Prints("shop.conf", "host2")
	s.web.Run("! grep -rs cache.conf /var/lib/pace-node-bundle")
}

func (s *site) rollBack() {
	s.db.Write("/root/site/nginx/wrong.conf", `server { listen 8080 default_server; return 200 "wrong"; }`)
	s.db.Run(kit.PushSite)
	s.web.Until(visit + " | grep wrong")

	s.db.Run("rm /root/site/nginx/wrong.conf", "pacectl rollback 1 --key=/root/ops --soak=0 --yes")
	for _, h := range []*kit.Host{s.canary, s.web} {
		h.Run("ls -A /etc/nginx/conf.d").Prints("shop.conf")
		h.Until(visit + " | grep host")
	}
}

// racer waits for the executor's first new file. Then it swaps its folder with a link, as fast as it can.
const racer = `import ctypes, os, time
libc = ctypes.CDLL(None)
os.symlink("/etc/sudoers.d", "link")
while not os.path.exists(".ssh/key100"): time.sleep(0.001)
for _ in range(30000): assert libc.renameat2(-100, b".ssh", -100, b"link", 2) == 0
os.remove("link")`

func (s *site) attackAsAlice() {
	const (
		asAlice = "cd /home/alice && runuser -u alice -- "
		victims = "ls -lA --full-time /etc/shadow /etc/sudoers.d; sha256sum /etc/shadow"
		keys    = "/home/alice/.ssh/authorized_keys"
		push    = kit.PushSite + " --only=role=db --yes"
	)
	before := s.db.Run(victims).Output
	s.db.Run("stat -c %U "+keys, "chown alice /home/alice/.ssh").Prints("alice") // control

	s.db.Run(asAlice + "sh -c 'mv .ssh real && ln -s /etc/sudoers.d .ssh'")
	s.db.Try("pacectl apply host1").Exits(1).Contains("/home/alice/.ssh is a link")

	s.db.Run(asAlice + "sh -c 'rm .ssh && mv real .ssh && ln -sf /etc/shadow " + keys + "'")
	s.db.Run("pacectl apply host1")
	s.db.Run("stat -c '%U %F' " + keys).Prints("alice regular file")

	// She may make this push fail. Afterwards, the same files arrive.
	s.db.Write("/srv/racer.py", racer)
	s.db.Run("for i in $(seq 100 300); do echo $i >/root/site/keys/key$i; done")
	s.db.Run("(" + asAlice + "python3 /srv/racer.py) & " + push + "; wait $!")
	s.db.Run("touch /root/site/keys/last", push, "test -s /home/alice/.ssh/key300")
	s.db.Run(victims).Prints(before)
}

// attackRoot calls the root unit of a web server as its service's account, which wants the database's files.
func (s *site) attackRoot() {
	signer, err := ssh.ParsePrivateKey([]byte(s.db.Run("cat /root/ops").Output))
	kit.Must(s.t, err)
	operator, hacker := bundletest.Key{Signer: signer}, bundletest.NewKey(s.t)
	node := s.web.Node()
	serial := time.Now().Unix() + 60 // newer than all that the machine has

	// The command fails, because after a success the executor would wait for the node's network test.
	bundle := func(key bundletest.Key) []byte {
		serial++
		return key.Bundle(s.t, node.Fleet(), serial, map[string]string{
			"pace.yaml": `files:
  - {from: name.tmpl, to: /srv/placed/1, then: "cat /srv/placed/* >>/root/placed; false"}
  - {from: db.tmpl, to: /srv/placed/2, only: role=db}`,
			"name.tmpl": "{{ .Name }} {{ .Labels.role }}\n",
			"db.tmpl":   `{{ secret "db-password" }}` + "\n",
		})
	}
	start := func(file []byte, job executor.Job) kit.Result {
		job.Fleet, job.Machine = node.Fleet(), node.ID
		return s.web.CallRoot(executor.Call{Method: executor.MethodStart, Job: job}, file)
	}
	awaitPlaced := func(want ...string) {
		s.web.Until("test -s /root/placed", "test ! -e /srv/placed")
		s.web.AwaitFailedAttempt()
		s.web.Run("cat /root/placed", "rm /root/placed").Prints(want...)
	}
	asDatabase := func(labeler, secretSigner bundletest.Key) (job executor.Job) {
		job.Name = "host3"
		change := bundletest.LabelChange(node.Fleet(), node.ID, serial, "host3", "role=db")
		job.LabelChanges = []string{labeler.Labels(s.t, change)}
		job.Secrets.Signed = []string{secretSigner.Secret(s.t, node.Fleet(), "db-password", serial, "signed", "all")}
		return job
	}

	start(bundle(hacker), executor.Job{}).Contains(`"refusal":"untrusted"`)
	damaged := bytes.Clone(bundle(operator))
	damaged[len(damaged)-20] ^= 1
	start(damaged, executor.Job{}).Contains(`"refusal":"damaged"`)
	start(bundle(operator), asDatabase(hacker, hacker)).Contains(hacker.Public.Fingerprint())

	// The helper's files are not signed, so they must replace no template, list or secret.
	for _, name := range []string{"../bundle/name.tmpl", "../files.json", "secrets/db-password"} {
		job := executor.Job{Files: map[string][]byte{name: []byte("evil")}}
		start(bundle(operator), job).Contains(`"error":"cannot `)
	}
	s.web.Run("test ! -e /root/placed")

	job := asDatabase(hacker, operator)
	job.Name = "x\n{{ secret `db-password` }};"
	start(bundle(operator), job)
	awaitPlaced("x____secret__db-password_____ web")

	start(bundle(operator), asDatabase(operator, operator)) // control
	awaitPlaced("host3 db", "signed")
}
