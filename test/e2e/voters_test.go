//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// raftEndpoint is where the node's consensus port is, by its flags.
func (n *node) raftEndpoint() string { return net.JoinHostPort(n.host.addr.String(), "6680") }

// promoted makes a learner a voter at the leader's word, and waits until it serves as one.
func (n *node) promoted(leader *node) {
	n.t.Helper()
	leader.must(fmt.Sprintf("--cluster-admit=%s=%s", n.id(), n.raftEndpoint()))
	n.inMode("voter", leader)
	until(n.t, leader.name+" lists "+n.name+" as a voter", func() (bool, string) {
		d, err := leader.cluster()
		if err != nil {
			return false, err.Error()
		}
		for _, m := range d.Members {
			if m.ID == n.id() {
				return m.Role == "voter", m.Role
			}
		}
		return false, "not listed"
	})
}

// leads waits until one of the nodes says that it leads, and returns it.
func leads(t *testing.T, nodes ...*node) (leader *node) {
	t.Helper()
	until(t, "a voter leads", func() (bool, string) {
		said := ""
		for _, n := range nodes {
			d, err := n.status()
			if err != nil {
				said += n.name + ": " + err.Error() + "; "
				continue
			}
			if d.View.Leads {
				leader = n
				return true, ""
			}
		}
		return false, said
	})
	return leader
}

// threeVoters starts a founder and two machines that it promotes.
func threeVoters(t *testing.T, l *lan, args ...string) (a, b, c *node) {
	t.Helper()
	a = l.hosts[0].start(t, "alder", args...)
	nextSecond(t)
	b = l.hosts[1].joined(t, a, "birch", args...)
	c = l.hosts[2].joined(t, a, "cedar", args...)
	b.promoted(a)
	c.promoted(a)
	return a, b, c
}

// role is what a node lists another one as.
func (n *node) role(of *node) string {
	d, err := n.cluster()
	if err != nil {
		return err.Error()
	}
	id := of.id()
	for _, m := range d.Members {
		if m.ID == id {
			return m.Role
		}
	}
	return "no member"
}

// lists waits until a node lists another one in a role.
func (n *node) lists(of *node, role string) {
	n.t.Helper()
	until(n.t, n.name+" lists "+of.name+" as "+role, func() (bool, string) {
		got := n.role(of)
		return got == role, got
	})
}

// agree waits until the nodes show one revision and one roster.
func agree(t *testing.T, nodes ...*node) {
	t.Helper()
	for _, n := range nodes[1:] {
		n.follows(nodes[0])
	}
}

// writer writes small changes through the nodes in turn, one after the other, until it is stopped.
type writer struct {
	stop    chan struct{}
	done    chan struct{}
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
	writes  int
}

// writes begins one. Each write goes through the first of the nodes that takes it.
func writes(nodes ...*node) *writer {
	w := &writer{stop: make(chan struct{}), done: make(chan struct{}), last: time.Now()}
	go func() {
		defer close(w.done)
		for i := 0; ; i++ {
			for _, n := range nodes {
				select {
				case <-w.stop:
					return
				default:
				}
				if _, err := n.verb(fmt.Sprintf("--cluster-set=enrollment.per-source=%d", 1+i%64)); err == nil {
					w.mu.Lock()
					w.longest, w.last, w.writes = max(w.longest, time.Since(w.last)), time.Now(), w.writes+1
					w.mu.Unlock()
					break
				}
			}
		}
	}()
	return w
}

// goesOn waits until writes are accepted that were begun from now on.
func (w *writer) goesOn(t *testing.T) {
	t.Helper()
	count := func() int { w.mu.Lock(); defer w.mu.Unlock(); return w.writes }
	from := count()
	until(t, "writes are accepted", func() (bool, string) { return count() >= from+2, "" })
}

func (w *writer) end(t *testing.T) {
	close(w.stop)
	<-w.done
	t.Logf("%d writes, and at most %s between two", w.writes, w.longest)
}

// hears waits until fleet status says how many of the voters a node hears: to a person, and to a program.
func (n *node) hears(heard, total int) {
	n.t.Helper()
	said := fmt.Sprintf("\nvoters %d of %d heard\n", heard, total)
	until(n.t, n.name+" says"+strings.TrimRight(said, "\n"), func() (bool, string) {
		out, err := n.verb("--cluster-status")
		return err == nil && strings.Contains(out, said), fmt.Sprint(err, out)
	})
	until(n.t, n.name+" says so in its document", func() (bool, string) {
		out, err := n.pacectl("status", "--json")
		var d struct {
			View struct {
				Heard int `json:"voters_heard"`
				Total int `json:"voters_total"`
			}
		}
		return err == nil && json.Unmarshal([]byte(out), &d) == nil && d.View.Heard == heard && d.View.Total == total, fmt.Sprint(err, out)
	})
}

// TestVoterKilledAnotherLeads: of three voters under load the leader is killed; another leads, writes are accepted, the
// learner follows, fleet status says how many of the voters are left, and the one that was killed comes back as a voter.
func TestVoterKilledAnotherLeads(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 4)
	a, b, c := threeVoters(t, l)
	d := l.hosts[3].joined(t, a, "dogwood")
	for _, n := range []*node{a, b, c} {
		n.hears(3, 3)
	}
	w := writes(b, c)
	w.goesOn(t)
	a.kill()
	lead := leads(t, b, c)
	w.goesOn(t)
	w.end(t)
	for _, n := range []*node{b, c, d} {
		n.hears(2, 3)
	}
	d.follows(lead)
	a.start()
	a.ready()
	a.inMode("voter", lead)
	agree(t, lead, a, b, c, d)
	lead.hears(3, 3)
}

// TestLeaderCutOffAnotherLeads: the leader's link is cut; the others go on, it says within thirty seconds why nothing is
// decided on it and what to do, and afterwards there is one history.
func TestLeaderCutOffAnotherLeads(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 3)
	a, b, c := threeVoters(t, l)
	a.host.cut()
	lead := leads(t, b, c)
	lead.must("--cluster-set=enrollment.per-source=12")
	// That the node says so within thirty seconds is held by its bound of a proposal; a verb gives it 35 s and says that it does
	// not answer then.
	until(t, "the one that is cut off names the way out", func() (bool, string) {
		out, err := a.verb("--cluster-set=enrollment.per-source=13")
		if err == nil {
			t.Fatalf("it was decided without the others: %s", out)
		}
		return strings.Contains(err.Error(), "pacectl recover"), err.Error()
	})
	a.host.join()
	agree(t, lead, a, b, c)
	if got := lead.must("--cluster-status"); !strings.Contains(got, "setting enrollment.per-source 12\n") {
		t.Errorf("afterwards:\n%s", got)
	}
}

// TestPromotionBehindAFirewall: a learner whose consensus port is filtered stays voter-pending and goes on following; once
// the port is reached it is a voter.
func TestPromotionBehindAFirewall(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 2)
	a := l.hosts[0].start(t, "alder")
	nextSecond(t)
	b := l.hosts[1].joined(t, a, "birch")
	b.host.nft("table inet wall { chain in { type filter hook input priority 0; tcp dport 6680 drop; }; }")
	said := a.must(fmt.Sprintf("--cluster-admit=%s=%s", b.id(), b.raftEndpoint()))
	wants(t, said, "becomes a voter once it has caught up") // accepted is not done
	a.lists(b, "voter-pending")
	for i := range 3 {
		a.must(fmt.Sprintf("--cluster-set=enrollment.per-source=%d", 5+i))
		b.follows(a)
	}
	if role := a.role(b); role != "voter-pending" {
		t.Fatalf("behind the wall it is %s", role)
	}
	a.shows("that the promotion stands still", func(d nodeDoc) bool { return d.has("promotion-stalled") })
	wants(t, a.must("--cluster-status"), "promotion-stalled", "nothing reached its consensus port "+b.raftEndpoint())
	b.host.nft("delete table inet wall")
	b.inMode("voter", a)
	a.lists(b, "voter")
}

// TestVotersAreForgotten: of five voters a follower is made a learner again, the leader is forgotten, then one that is away;
// each forgotten one is a fleet of its own afterwards, and its key is refused.
func TestVotersAreForgotten(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 5)
	a, b, c := threeVoters(t, l)
	d := l.hosts[3].joined(t, a, "dogwood")
	d.promoted(a)
	e := l.hosts[4].joined(t, a, "elder")
	e.promoted(a)

	a.must("--cluster-admit-learner=" + e.id())
	e.inMode("learner", a)
	a.lists(e, "learner")

	// The leader, asked on itself: another one leads first, and does it.
	said := a.must("--cluster-forget=" + a.id())
	if !strings.Contains(said, "removed") {
		t.Errorf("forget of the leader said %q", said)
	}
	lead := leads(t, b, c, d)
	lead.lists(a, "no member")
	a.inMode("solitary", nil)
	a.shows("that its key is revoked", func(s nodeDoc) bool { return s.has("own-key-revoked") })

	gone := d
	if lead == d {
		gone = b
	}
	gone.kill()
	began := time.Now()
	lead.must("--cluster-forget=" + gone.id())
	t.Logf("a voter that is away was forgotten after %s", time.Since(began))
	lead.lists(gone, "no member")
	gone.start()
	gone.ready()
	gone.inMode("solitary", nil)
	gone.shows("that its key is revoked", func(s nodeDoc) bool { return s.has("own-key-revoked") })
	lead.must("--cluster-set=enrollment.per-source=9")
	e.follows(lead)
}

// TestStoppedLeaderHandsOver: a leader that the service manager stops hands leadership over before its process ends.
func TestStoppedLeaderHandsOver(t *testing.T) {
	t.Parallel()
	l := newLAN(t, 3)
	a, b, c := threeVoters(t, l, "--log-level=debug")
	w := writes(a, b, c)
	w.goesOn(t)
	// Others on a busy machine may not take it over in the three seconds that they are given: then whoever leads next is stopped.
	handed, said := false, ""
	for range 3 {
		lead := leads(t, a, b, c)
		from := len(lead.log.String())
		lead.stop()
		// Whoever leads then was told to, by the one that went: no election timeout passed, and none of the two waited for one.
		ends := lead.log.String()[from:]
		handed = !strings.Contains(ends, "event=handover-failed") &&
			strings.Contains(ends, "event=provisioning-stopped")
		w.goesOn(t)
		leads(t, others(lead, a, b, c)...)
		lead.start()
		lead.ready()
		if said += "\n--- " + lead.name + "\n" + ends; handed {
			break
		}
	}
	if !handed {
		t.Errorf("nobody handed over:%s", said)
	}
	w.goesOn(t)
	w.end(t)
	agree(t, leads(t, a, b, c), a, b, c)
}

// TestRollingUpgrade: three voters and a learner are upgraded one after the other to a version that knows one change more;
// the fleet keeps writing, names who holds the format back, and makes the change only when all can read it. A voter that is
// put back then refuses to start over what it cannot read, keeps what it has, and goes on after its own upgrade. A learner
// that is put back before it met the change serves what it has, says what it cannot read, and goes on after its upgrade too.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	next, err := filepath.Abs("../../build/pace-node-next")
	if err != nil {
		t.Fatal(err)
	}
	if b := os.Getenv("PACE_BINARY_NEXT"); b != "" {
		next = b
	}
	l := newLAN(t, 4)
	a, b, c := threeVoters(t, l)
	d := l.hosts[3].joined(t, a, "dogwood")
	w := writes(b, a, c)
	w.goesOn(t)
	all := []*node{a, b, c, d}
	for i, n := range all {
		lead := leads(t, a, b, c)
		if i > 0 {
			lead.shows("who holds the format back", func(s nodeDoc) bool { return s.has("mixed-node-versions") })
			if _, err := all[0].verb("--cluster-set=format.next=true"); err == nil || !strings.Contains(err.Error(), "remedy: ") {
				t.Errorf("a change that %s cannot read: %v", n.name, err)
			}
		}
		n.stop()
		n.binary = next
		n.start()
		n.ready()
		w.goesOn(t)
	}
	w.end(t)
	lead := leads(t, a, b, c)
	agree(t, lead, a, b, c, d)
	before, err := d.cluster()
	if err != nil {
		t.Fatal(err)
	}
	// Everybody has said that they read it: who is away says nothing more.
	lead.shows("that nobody holds the format back", func(s nodeDoc) bool { return !s.has("mixed-node-versions") })
	d.stop()
	until(t, "the next format is written", func() (bool, string) {
		_, err := lead.verb("--cluster-set=format.next=true")
		return err == nil, fmt.Sprint(err)
	})
	d.binary = ""
	d.start()
	d.ready()
	d.shows("that the fleet's format is a later one", func(s nodeDoc) bool { return s.has("fleet-format-newer") })
	if kept, err := d.cluster(); err != nil || kept.roster() != before.roster() {
		t.Errorf("put back %s shows: %v\n%s", d.name, err, kept.roster())
	}
	d.stop()
	d.binary = next
	d.start()
	d.ready()
	agree(t, lead, a, b, c, d)
	d.shows("that it reads the fleet's format again", func(s nodeDoc) bool { return !s.has("fleet-format-newer") })
	until(t, "all read the next format", func() (bool, string) {
		n, err := lead.status()
		return err == nil && !n.has("mixed-node-versions"), fmt.Sprint(err, n.Conditions)
	})

	back := c
	if lead == c {
		back = b
	}
	back.stop()
	back.binary = ""
	lead.must("--cluster-set=enrollment.per-source=33")
	back.start()
	<-back.done
	if said := back.log.String(); back.cmd.ProcessState.ExitCode() == 0 || !strings.Contains(said, "command of a later format") || !strings.Contains(said, "upgrade this node") {
		t.Errorf("put back it ended with %s and said:\n%s", back.cmd.ProcessState, said)
	}
	lead.must("--cluster-set=enrollment.per-source=34")
	back.binary = next
	back.start()
	back.ready()
	agree(t, lead, a, b, c, d)
}
