//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// report is what `pacectl doctor --json` prints.
type report struct {
	Verdict  string    `json:"verdict"`
	Findings []finding `json:"findings"`
	text     string
}

type finding struct {
	Check   string `json:"check"`
	Verdict string `json:"verdict"`
	Detail  string `json:"detail"`
	Remedy  string `json:"remedy"`
}

// doctor asks what is wrong with the node's machine, or with another one from it, and holds the exit status.
func (n *node) doctor(args ...string) (d report) {
	n.t.Helper()
	cmd := n.inside(append([]string{filepath.Join(filepath.Dir(binary), "pacectl"), "--state-dir=" + n.dir, "--json", "doctor"}, args...)...)
	cmd.Env = append(os.Environ(), n.env...)
	out, err := cmd.Output()
	if failed := json.Unmarshal(out, &d); failed != nil {
		n.t.Fatalf("doctor: %v, %v: %s", err, failed, out)
	}
	if status := cmd.ProcessState.ExitCode(); (status == 1) != (d.Verdict == "problem") || status > 1 {
		n.t.Errorf("doctor ends with %d and says %s", status, d.Verdict)
	}
	d.text = string(out)
	return d
}

// says reports whether a check has that verdict, and a detail and a remedy with these words.
func (d report) says(verdict, check, detail, remedy string) bool {
	for _, f := range d.Findings {
		if f.Check == check && f.Verdict == verdict && strings.Contains(f.Detail, detail) && strings.Contains(f.Remedy, remedy) {
			return true
		}
	}
	return false
}

// finds holds that a report says so.
func (d report) finds(t *testing.T, verdict, check, detail, remedy string) {
	t.Helper()
	if !d.says(verdict, check, detail, remedy) {
		t.Errorf("no %s of %s that says %q and %q:\n%s", verdict, check, detail, remedy, d.text)
	}
}

// finds waits for a finding and returns its report.
func (n *node) finds(verdict, check, detail, remedy string) (d report) {
	n.t.Helper()
	until(n.t, fmt.Sprintf("doctor of %s finds a %s of %s that says %q and %q", n.name, verdict, check, detail, remedy), func() (bool, string) {
		d = n.doctor()
		return d.says(verdict, check, detail, remedy), d.text
	})
	return d
}

// fixes pastes the remedy of a finding into a shell of the node's machine, as root, and returns what that prints.
func (d report) fixes(n *node, check string) string {
	n.t.Helper()
	out, err := d.pastes(n, check)
	if err != nil {
		n.t.Fatalf("the remedy of %s: %v: %s", check, err, out)
	}
	return out
}

// pastes runs a remedy as mends does. What a remedy tells the installed service is only checked: a service is the whole machine's,
// which no namespace keeps apart, and what installs one is tried on booted hosts.
func (d report) pastes(n *node, check string) (string, error) {
	n.t.Helper()
	for _, f := range d.Findings {
		if f.Check == check && f.Remedy != "" {
			cmd := n.inside("sh", "-c", strings.ReplaceAll(f.Remedy, "--install-service", "--check-arguments"))
			cmd.Env = append(os.Environ(), "PATH="+programs(n.t)+":"+os.Getenv("PATH"), "PACE_STATE_DIR="+n.dir)
			out, err := cmd.CombinedOutput()
			return string(out), err
		}
	}
	n.t.Fatalf("no remedy of %s:\n%s", check, d.text)
	return "", nil
}

// well waits until a check of this machine is ok.
func (n *node) well(check string) {
	n.t.Helper()
	until(n.t, "doctor is content with "+check+" of "+n.name, func() (bool, string) {
		d := n.doctor()
		return d.of(check) == "ok", d.text
	})
}

// of is the verdict of a check.
func (d report) of(check string) string {
	for _, f := range d.Findings {
		if f.Check == check {
			return f.Verdict
		}
	}
	return ""
}

func TestDoctorPortTaken(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 1)
	h := l.hosts[0]
	holder := h.start(t, "alder")
	second := h.newNode(t, "second")
	second.refused(patience, 1)
	d := second.doctor()
	d.finds(t, "problem", "ports", "pace-node, process", ":6674")
	d.finds(t, "problem", "node", "", "--install-service")
	if d := holder.doctor(); d.Verdict == "problem" || d.of("ports") != "ok" || d.of("node") != "ok" {
		t.Errorf("the machine whose ports they are: %s", d.text)
	}
	wants(t, d.fixes(second, "ports"), "pace-node", fmt.Sprintf("pid=%d,", holder.cmd.Process.Pid))
	holder.stop()
	second.well("ports")
}

func TestDoctorStateDirectoryOfAnother(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 1)
	n := l.hosts[0].start(t, "alder")
	n.stop()
	if err := os.Chown(n.dir, 12345, 12345); err != nil {
		t.Fatal(err)
	}
	n.refused(patience, 1)
	d := n.doctor()
	d.finds(t, "problem", "state-directory", "12345", "chown -R 0 "+n.dir)
	d.fixes(n, "state-directory")
	n.well("state-directory")
	n.start()
	n.ready()
}

func TestDoctorDiskNearlyFull(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 1)
	n := l.hosts[0].diskNode(t, "alder", 32)
	n.start()
	n.ready()
	if v := n.doctor().of("disk"); v != "ok" {
		t.Errorf("an empty disk is %s", v)
	}
	n.disk.fill(1)
	n.doctor().finds(t, "problem", "disk", "MiB of ", "df -h "+n.dir)
	n.stop()
	d := n.doctor()
	d.finds(t, "problem", "disk", "MiB of ", "df -h "+n.dir)
	wants(t, d.fixes(n, "disk"), n.disk.at)
	n.disk.empty()
	n.well("disk")
}

func TestDoctorFirewallDropsAnswers(t *testing.T) { // field case P10
	t.Parallel()
	l := newLAN(t, 2)
	l.hosts[0].nft(`table inet fw { chain in { type filter hook input priority 0; ` +
		`meta l4proto udp udp dport != 6681 drop; }; }`)
	a := l.hosts[0].start(t, "alder", metered)
	nextSecond(t)
	b := l.hosts[1].start(t, "birch", metered)
	d := a.finds("notice", "firewall", "nft", "sudo nft insert rule inet fw in udp dport ")
	d.fixes(a, "firewall")
	proven(t, a, b)
	a.well("firewall")
}

// filter adds an nftables chain at a hook of the host.
func (h *host) filter(hook, rules string) {
	h.nft(fmt.Sprintf("table inet fw { chain c { type filter hook %s priority 0; %s; }; }", hook, rules))
}

func TestDoctorInputFirewall(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 2)
	for _, h := range l.hosts {
		h.filter("input", "policy drop; ct state established,related accept; iifname lo accept")
	}
	a := l.hosts[0].start(t, "alder", metered)
	b := l.hosts[1].start(t, "birch", metered, "--discovery-reply-port=6682")
	for _, n := range []*node{a, b} {
		n.shows("that nobody was heard", func(d nodeDoc) bool { return d.has("nobody-heard") })
	}
	// One machine follows doctor's advice, and the other one follows the package's.
	a.finds("warning", "firewall", "nft", "").fixes(a, "firewall")
	hint := func() string {
		return sh(t, "ip", "netns", "exec", l.hosts[1].ns, "sh", "../../packaging/linux/firewall-hint")
	}
	for line := range strings.Lines(hint()) {
		if command, ok := strings.CutPrefix(line, "  sudo "); ok {
			sh(t, "ip", "netns", "exec", l.hosts[1].ns, "sh", "-c", command)
		}
	}
	proven(t, a, b)
	a.well("firewall")
	b.well("discovery")
	if said := hint(); said != "" {
		t.Errorf("with open ports the package says %q", said)
	}
}

func TestDoctorBeaconsNotPermitted(t *testing.T) {
	t.Parallel()
	h := newLAN(t, 1).hosts[0]
	h.filter("output", "udp dport 6681 drop")
	a := h.start(t, "alder", metered)
	a.finds("warning", "interfaces", "operation not permitted", "nft").fixes(a, "interfaces")
	m := a.metrics()
	sent, failed := m.of(t, "pace_discovery_beacons_sent_total"), m.of(t, "pace_discovery_send_errors_total")
	if sent != 0 || failed == 0 {
		t.Errorf("%v beacons sent, %v failed", sent, failed)
	}
	h.nft("flush ruleset")
	a.shows("that beacons leave", func(d nodeDoc) bool { return !d.has("beacons-failing") })
	a.well("interfaces")
}

func TestDoctorJoinFails(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, rule, cause, remoteCheck string }{
		{"port", "tcp dport 6674 drop", "TCP port 6674", "tcp"},
		{"mtu", "meta length > 1200 drop", "MTU", "identity"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l := newLAN(t, 2)
			l.hosts[0].filter("input", c.rule)
			a := l.hosts[0].start(t, "alder")
			nextSecond(t)
			b := l.hosts[1].start(t, "birch")
			b.doctor("10.1.0.2").finds(t, "problem", c.remoteCheck, c.cause, "10.1.0.2")
			b.shows("why it cannot join", func(d nodeDoc) bool { return d.has("join-failing") })
			if d := b.finds("problem", "fleet", c.cause, "10.1.0.2"); strings.Contains(d.text, "pacectl approve") {
				t.Errorf("there is nothing to approve:\n%s", d.text)
			}
			l.hosts[0].nft("flush ruleset")
			b.asks(a)
			b.finds("notice", "fleet", "", "On alder: pacectl approve")
		})
	}
}

func TestDoctorHostRoutes(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 2)
	for _, h := range l.hosts {
		h.readdress(h.addr.String() + "/32")
		h.ip("route", "add", "default", "dev", "eth0")
	}
	a := l.hosts[0].start(t, "alder")
	a.shows("that it finds nobody", func(d nodeDoc) bool { return d.has("discovery-no-interface") })
	nextSecond(t)
	b := l.hosts[1].joined(t, a, "birch", "--fleet-seed=10.1.0.2")
	for _, n := range []*node{a, b} {
		until(t, n.name+" is healthy", func() (bool, string) {
			d := n.doctor()
			return d.Verdict == "ok", d.text
		})
	}
}

func TestDoctorClientIsolation(t *testing.T) { // field case P09
	t.Parallel()
	l := newLAN(t, 2)
	cmd := exec.Command("ip", "netns", "exec", l.name, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(`table bridge ap { chain f { type filter hook forward priority 0; ether daddr ff:ff:ff:ff:ff:ff udp dport 6681 drop; }; }`)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("nft: %v\n%s", err, out)
	}
	a := l.hosts[0].start(t, "alder", metered)
	until(t, "it has sent beacons", func() (bool, string) {
		return a.metrics().of(t, "pace_discovery_beacons_sent_total") >= 2, ""
	})
	a.finds("notice", "discovery", "--fleet-seed=HOST", "pacectl doctor")
	nextSecond(t)
	b := l.hosts[1].start(t, "birch", "--fleet-seed="+l.hosts[0].addr.String())
	b.approve(a)
	b.inMode("learner", a)
	a.well("discovery")
}

func TestDoctorBehindNAT(t *testing.T) {
	t.Parallel()
	one, two := newLAN(t, 1), newLAN(t, 1)
	r := newRouter(t, one, two)
	r.nft(`table ip nat { chain post { type nat hook postrouting priority 100; oifname eth0 masquerade; }; }`)
	a := one.hosts[0].start(t, "alder")
	nextSecond(t)
	b := two.hosts[0].start(t, "birch", "--fleet-seed="+one.hosts[0].addr.String())
	b.approve(a)
	b.inMode("learner", a)
	d := b.finds("notice", "nat", "", "--advertise=10.1.255.254")
	d.fixes(b, "nat")
	b.stop()
	b.args = append(b.args, "--advertise=10.1.255.254:6674")
	b.start()
	b.ready()
	until(t, "it is seen where it says that it is", func() (bool, string) {
		d := b.doctor()
		return strings.Contains(d.text, "10.1.255.254:6674"), d.text
	})
	if v := a.doctor().of("nat"); v != "ok" {
		t.Errorf("the machine that is reached: %s", v)
	}
}

func TestDoctorTwoVoters(t *testing.T) { // field case P28
	t.Parallel()
	l := newLAN(t, 3)
	a := l.hosts[0].start(t, "alder")
	nextSecond(t)
	b := l.hosts[1].joined(t, a, "birch")
	b.promoted(a)
	a.shows("that two vote", func(d nodeDoc) bool { return d.has("two-voter-fleet") })
	a.finds("warning", "voters", "", "pacectl demote")
	b.kill()
	a.finds("problem", "voters", "1 of 2", "pacectl recover")
	b.start()
	b.ready()
	lead := leads(t, a, b)
	c := l.hosts[2].joined(t, lead, "cedar")
	c.follows(lead)
	var d report
	until(t, "the remedy names cedar", func() (bool, string) {
		d = lead.doctor()
		return strings.Contains(d.text, "pacectl promote cedar"), d.text
	})
	until(t, "the remedy is taken", func() (bool, string) { // two voters may elect meanwhile
		out, err := d.pastes(lead, "voters")
		return err == nil, fmt.Sprint(err, out)
	})
	c.inMode("voter", lead)
	lead.well("voters")
}

func TestDoctorAnotherMachine(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 3)
	a := l.hosts[0].start(t, "alder", metered)
	nextSecond(t)
	b := l.hosts[1].joined(t, a, "birch")
	var d report
	until(t, "doctor is content with a machine that is well", func() (bool, string) { // a beacon is to be answered within three seconds
		d = b.doctor(l.hosts[0].addr.String())
		return d.Verdict == "ok", d.text
	})
	d.finds(t, "ok", "identity", a.key().Public().String(), "")
	d.finds(t, "ok", "consensus", "10.1.0.2:6680", "")
	// Nothing came of it over there: no row, no fleet that is proven, no second machine of birch's key.
	if w, err := a.waiting(); err != nil || len(w.Rows) != 1 {
		t.Errorf("%v: %+v", err, w)
	}
	if s, err := a.status(); err != nil || s.has("identity-cloned") || s.has("foreign-fleet-visible") {
		t.Errorf("%v: %+v", err, s)
	}
	// A firewall over there, then something that is no pace-node, then nobody.
	l.hosts[0].nft(`table inet fw { chain in { type filter hook input priority 0; meta l4proto udp drop; tcp dport 6680 reject with tcp reset; }; }`)
	d = b.doctor(l.hosts[0].addr.String())
	d.finds(t, "notice", "udp", "6681", "pacectl doctor")
	d.finds(t, "warning", "consensus", "10.1.0.2:6680", "pacectl doctor")
	// its metrics are for itself alone
	b.doctor(l.hosts[0].addr.String()+":6690").finds(t, "problem", "tcp", "6690", "pacectl doctor")
	var stranger net.Listener
	l.hosts[2].in(func() { stranger, _ = net.Listen("tcp4", "10.1.0.4:6674") })
	if stranger == nil {
		t.Fatal("no listener")
	}
	defer stranger.Close()
	go func() {
		for {
			c, err := stranger.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(c, "220 mail.example ESMTP\r\n")
			c.Close()
		}
	}()
	b.doctor("10.1.0.4").finds(t, "problem", "identity", "6674", "")
	b.doctor("10.1.0.77").finds(t, "problem", "tcp", "6674", "pacectl doctor")
	b.doctor("nobody.test").finds(t, "problem", "name", "", "nobody.test")
}
