//go:build linux && packages && nightly

package files

import (
	"fmt"
	"strings"
	"testing"

	"pace-node/test/packages/kit"
)

// shop has the machines that docs/examples/shop lists. The operator works on lb1.
type shop struct {
	t                          *testing.T
	lb1, web1, web2, lb2, web3 *kit.Host
}

const (
	pushShop     = "pacectl push . --soak=0"
	shopBackends = `awk '$1 == "server" { print $2 }' /etc/haproxy/haproxy.cfg`
)

// The steps follow the example's README and the recipes. This test downloads haproxy and age from Debian.
func TestShop(t *testing.T) {
	hosts := kit.BootLAN(t, 5)
	s := &shop{t, hosts[0], hosts[1], hosts[2], hosts[3], hosts[4]}
	s.lb1.Run("hostname lb1")
	s.lb1.FoundFleet(kit.New)
	for i, name := range []string{"web1", "web2", "lb2", "web3"} {
		s.join(hosts[i+1], name)
	}

	// The example's own script installs haproxy on lb2.
	s.lb2.Download("haproxy", "age")
	s.lb1.Copy(s.lb2.Path("/var/cache/apt/archives"), "/root/debs")
	s.lb1.Run("dpkg -i /root/debs/*.deb", "install -D -m 600 /root/ops /root/.ssh/id_ed25519")
	s.lb1.Copy(kit.Root+"docs/examples/shop", "/srv/shop")

	s.reviewPullRequests()
	s.pushFirst()
	s.renewCertificate()
	s.removeTimerAndAdmin()
	s.retireAndAddWeb2()
}

func (s *shop) join(h *kit.Host, name string) {
	h.Run("hostname "+name, "systemctl start ssh nginx")
	h.Install(kit.New, s.lb1.Invite())
	h.Await("mode", "learner")
}

// do runs the operator's commands in the bundle's folder.
func (s *shop) do(commands ...string) kit.Result {
	s.t.Helper()
	result := s.lb1.Run(append([]string{"export HOME=/root", "cd /srv/shop"}, commands...)...)
	s.t.Logf("$ %s\n%s", strings.Join(commands, "\n$ "), result.Output)
	return result
}

// serves waits until exactly these web servers answer behind a balancer, each with the named certificate.
func (s *shop) serves(balancer *kit.Host, certificate string, servers ...string) {
	s.t.Helper()
	request := fmt.Sprintf("curl -sSI --cacert /root/%s.crt --connect-to ::10.79.0.%d: https://shop.example.org/",
		certificate, balancer.Number)
	s.lb1.Until("for i in 1 2 3 4; do "+request+" || exit; done >/root/headers",
		`got=$(sed -n 's/^X-Served-By: \(.*\)\r/\1/p' /root/headers | sort -u | xargs)`, "echo $got",
		`test "$got" = '`+strings.Join(servers, " ")+"'")
}

// newCertificate writes NAME.crt and NAME.key to the operator's home folder.
func (s *shop) newCertificate(name string) {
	s.lb1.Run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.example.org " +
		"-out /root/" + name + ".crt -keyout /root/" + name + ".key")
}

// reviewPullRequests runs the job as an account that has sudo, but no key and no access to the node.
func (s *shop) reviewPullRequests() {
	const commit = "git -c user.name=runner -c user.email=runner@example.org commit -qa --allow-empty -m change"
	s.lb1.Write("/etc/sudoers.d/runner", "runner ALL=(ALL) NOPASSWD: ALL")
	s.lb1.Run("chmod 440 /etc/sudoers.d/runner", "useradd -m runner")
	s.lb1.Run("cd ~runner", "cp -r /srv/shop origin", "chown -R runner origin",
		"runuser -u runner -- sh -ec 'cd origin; git init -q; git add .; "+commit+"'")

	review := func(edits ...string) kit.Result {
		script := []string{"cd $(mktemp -d)", "git clone -q ~/origin ."}
		for _, edit := range edits {
			script = append(script, edit, commit)
		}
		s.lb1.Write("/srv/job", append(script, "./review HEAD^")...)
		return s.lb1.Try("runuser -l runner -c 'sh -e /srv/job'")
	}

	const misspell = "sed -i s/Values.addr/Values.adr/ haproxy.cfg.tmpl"
	review("true").Exits(0).Omits("@@")
	review("sed -i s/10.0.0.3/10.0.0.9/ pace.yaml").Exits(0).
		Contains("+    server web2 10.0.0.9:443").Omits("+++ new/lb2")
	review(misspell).Fails().Contains(".Values.adr")
	review(misspell, "git checkout -q HEAD^ .").Exits(0)
	review("sed -i 's/only: role=lb/only: role=bl/' pace.yaml").Fails().Contains("role=bl")
	review("sed -i s/root/rooot/ nginx/shop.conf.tmpl").Fails().Contains(`unknown directive "rooot"`)
	review("sed -i s/roundrobin/robin/ haproxy.cfg.tmpl").Fails().Contains("balance only supports")
}

// asAdmin logs in to web1, and uses sudo there.
func asAdmin(name string) string {
	return "ssh -i /root/" + name + " -o BatchMode=yes -o StrictHostKeyChecking=no " + name + "@10.79.0.2 sudo -n true"
}

func (s *shop) pushFirst() {
	s.newCertificate("staging")
	s.newCertificate("prod")
	s.do("sed -i s/10.0.0./10.79.0./ pace.yaml",
		"for name in alice bob; do ssh-keygen -qt ed25519 -N '' -f ~/$name; cp ~/$name.pub admins/keys/$name; done")

	s.do("pacectl label lb1 lb2 role=lb", "pacectl label web1 web2 web3 role=web",
		"pacectl label lb1 web1 web2 env=prod", "pacectl label lb2 web3 env=staging")
	s.do("cat ~/staging.crt ~/staging.key | pacectl secret set tls-staging-2026 --to=role=web --to=env=staging",
		"cat ~/prod.crt ~/prod.key | pacectl secret set tls-prod-2026 --to=role=web --to=env=prod")

	s.do(pushShop + " --only=env=staging")
	s.serves(s.lb2, "staging", "web3")
	s.web1.Run("test ! -e /etc/shop")

	s.do(pushShop)
	s.serves(s.lb1, "prod", "web1", "web2")
	s.do("pacectl diff .", asAdmin("alice"), asAdmin("bob"))
	s.web1.Run("systemctl start shop-expiry.service", "stat -c %a /etc/shop/tls.pem").Prints("600")
	s.web1.Run("systemctl show -p Wants timers.target").Contains("shop-expiry.timer")
}

func (s *shop) renewCertificate() {
	s.newCertificate("staging-2027")
	s.newCertificate("prod-2027")
	s.do("cat ~/staging-2027.crt ~/staging-2027.key | " +
		"pacectl secret set tls-staging-2027 --to=role=web --to=env=staging")
	s.do("cd", "mkdir secrets", "age-keygen -o age.key", "age-keygen -y age.key >secrets/recipients",
		"cat prod-2027.crt prod-2027.key | age -a -R secrets/recipients >secrets/tls-prod-2027.age",
		"age -d -i ~/age.key secrets/tls-prod-2027.age | pacectl secret set tls-prod-2027 --to=role=web --to=env=prod")
	s.serves(s.lb1, "prod", "web1", "web2")

	s.do("sed -i 's/certificate: 2026/certificate: 2027/' pace.yaml", pushShop)
	s.serves(s.lb1, "prod-2027", "web1", "web2")
	s.serves(s.lb2, "staging-2027", "web3")

	s.do("pacectl rollback --yes")
	s.serves(s.lb1, "prod", "web1", "web2")
	s.serves(s.lb2, "staging", "web3")

	// A key that does not fit its certificate stops at the canary, which keeps serving.
	s.do("cat ~/staging-2027.crt ~/prod.key | pacectl secret set tls-staging-2027")
	s.do("! " + pushShop + " --canary=web3 --yes").Contains("reverted")
	s.serves(s.lb2, "staging", "web3")
	s.serves(s.lb1, "prod", "web1", "web2")
	s.do("sed -i 's/certificate: 2027/certificate: 2026/' pace.yaml")
}

func (s *shop) removeTimerAndAdmin() {
	// The job's last run has failed on web1.
	s.web1.Run("mv /etc/shop /etc/away", "! systemctl start shop-expiry.service", "mv /etc/away /etc/shop")
	s.web1.Try("systemctl is-system-running").Prints("degraded")

	s.do("sed -i '/Their daily job/,/link:/d; s/alice, bob/alice/' pace.yaml", "sed -i /shop-expiry/d check",
		"rm admins/keys/bob", pushShop+" --yes")
	s.hasNoTimer()
	s.do(asAdmin("alice"), "! "+asAdmin("bob"))
	s.web1.Run("! runuser -u bob -- sudo -n true")

	// Push #4 has the timer, and #6 has not.
	s.do("pacectl rollback 4 --yes")
	s.web1.Run("systemctl is-active shop-expiry.timer")
	s.do("pacectl rollback 6 --yes")
	s.hasNoTimer()
}

func (s *shop) hasNoTimer() {
	s.t.Helper()
	for _, h := range []*kit.Host{s.web1, s.web2} {
		h.Run("systemctl list-units --all --no-legend 'shop-*'", "find /etc/systemd -name 'shop-*'",
			"systemctl is-system-running").Prints("running")
	}
}

func (s *shop) retireAndAddWeb2() {
	s.do("cp pace.yaml ~/live.yaml", "sed -i 's/10.79.0.3/&, live: false/' pace.yaml", "cp pace.yaml ~/idle.yaml")
	s.do(pushShop)
	s.serves(s.lb1, "prod", "web1")
	s.do("pacectl remove web2 --yes", "sed -i /web2:/d pace.yaml", pushShop)

	s.web2.Wipe()
	s.do("cp ~/idle.yaml pace.yaml", pushShop)
	s.join(s.web2, "web2")
	s.do("pacectl label web2 role=web env=prod")
	s.web2.Run("curl -fsSk https://localhost/")
	s.lb1.Run(shopBackends).Prints("web1")

	s.do("cp ~/live.yaml pace.yaml", pushShop+" --only=env=prod")
	s.serves(s.lb1, "prod", "web1", "web2")
	s.do("pacectl secret remove tls-prod-2027 --yes")
}
