package node

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/formation"
	"pace-node/internal/statedir"
	"pace-node/internal/wire"
)

// manifestOf is the fleet that made what a machine is configured with, empty where it is not.
func manifestOf(t *testing.T, n *Node) (cluster string) {
	raw, err := os.ReadFile(filepath.Join(n.dir.Path(), statedir.ProvisionedDir, "current", "manifest.json"))
	if errors.Is(err, os.ErrNotExist) {
		return ""
	}
	var m struct {
		Cluster string `json:"cluster"`
	}
	if err == nil {
		err = json.Unmarshal(raw, &m)
	}
	if err != nil {
		t.Fatal(err)
	}
	return m.Cluster
}

// provisioned reports whether the fleet's state says that m runs what it holds, and m knows it.
func provisioned(m, leader *Node) bool {
	r, _ := leader.View().Member(m.id)
	wants, _ := m.target.Status().Wants, m.target.Status().Why
	return r.Provision.LastSuccess != 0 && r.Provision.ConfigDigest != "" && r.Provision.ConfigDigest == m.target.Status().ConfigDigest &&
		!wants
}

// TestSimProvisioning: a leader provisions itself and its learners, each as soon as it says that it started; a machine that
// joins leaves its own queue behind and is provisioned anew.
func TestSimProvisioning(t *testing.T) {
	simulate(t, 41, func(t *testing.T, s *sim) {
		a := s.boot(0, provisioning)
		s.want(2*time.Second, "it provisions itself", func() bool { return provisioned(a, a) && manifestOf(t, a) == a.View().Cluster() })
		time.Sleep(2 * time.Second)
		s.deaf(between(0))
		b := s.boot(1)
		c := s.boot(2, provisioning)
		s.want(10*time.Second, "one of the two asks the other", func() bool { return b.Mode() == formation.Pending || c.Mode() == formation.Pending })
		own := c.View().Cluster()
		s.want(2*time.Second, "a fleet of one provisions itself where it can", func() bool { return provisioned(c, c) && manifestOf(t, c) == own })
		if wants, _ := b.target.Status().Wants, b.target.Status().Why; !wants || manifestOf(t, b) != "" {
			t.Error("a machine that has nothing to provision with provisioned itself")
		}
		s.deaf(nil)
		for _, n := range []*Node{b, c} {
			s.want(time.Minute, "it waits at the oldest", func() bool { return s.waits(a, n) })
			s.must(s.grant(a, n))
			took := s.want(time.Minute, "it is provisioned by the fleet", func() bool { return follows(n, a) && provisioned(n, a) && manifestOf(t, n) == a.View().Cluster() })
			if took > time.Second {
				t.Errorf("%s was provisioned %s after its approval: a round found it, and no event", n.name, took)
			}
		}
		if n := s.metric(a, "pace_provision_event_discovered_total"); n != 2 {
			t.Errorf("%v machines were found by their event, want 2", n)
		}
		if n := s.metric(a, "pace_provision_provisioned_total"); n != 3 {
			t.Errorf("%v machines are counted as provisioned, want 3", n)
		}
		time.Sleep(70 * time.Second)
		if n := s.metric(a, "pace_provision_waiting_nodes"); n != 0 {
			t.Errorf("%v machines are still held", n)
		}
		time.Sleep(5 * time.Minute)
		if n := s.metric(a, "pace_provision_provisioned_total"); n != 3 {
			t.Errorf("%v machines are counted as provisioned after rounds that find nobody, want 3", n)
		}
		var doc api.QueueList
		raw, err := a.Queue(context.Background(), local, wire.QueueRequest{Op: "list"})
		s.must(err)
		s.must(json.Unmarshal(raw, &doc))
		for _, e := range doc.Entries {
			if e.State != "confirmed" {
				t.Errorf("%s is %s", e.ID, e.State)
			}
		}
		if len(doc.Entries) != 3 {
			t.Errorf("%d machines are in the list", len(doc.Entries))
		}
	})
}

// TestSimForgottenIsProvisionedAnew: who is forgotten keeps what it was configured with, and wants provisioning as a fleet
// of one.
func TestSimForgottenIsProvisionedAnew(t *testing.T) {
	simulate(t, 42, func(t *testing.T, s *sim) {
		s.expect = []string{"id=own-key-revoked"}
		a := s.boot(0, provisioning)
		time.Sleep(2 * time.Second)
		b := s.boot(1)
		s.joined(a, b)
		s.want(5*time.Second, "it is provisioned", func() bool { return provisioned(b, a) })
		digest, old := b.target.Status().ConfigDigest, a.View().Cluster()
		s.must(s.cluster(a, forget(b)))
		s.want(time.Second, "it is solitary", func() bool { return b.Mode() == formation.Solitary })
		if wants, why := b.target.Status().Wants, b.target.Status().Why; !wants || b.target.Status().ConfigDigest != digest || manifestOf(t, b) != old {
			t.Errorf("it wants %v (%s), and holds %s of %s", wants, why, b.target.Status().ConfigDigest, manifestOf(t, b))
		}
	})
}

// TestSimDamagedIsProvisionedAgain: a machine whose configuration is gone when it starts says so, and is provisioned again; so is one
// that loses it while it runs.
func TestSimDamagedIsProvisionedAgain(t *testing.T) {
	simulate(t, 44, func(t *testing.T, s *sim) {
		a := s.boot(0, provisioning)
		time.Sleep(2 * time.Second)
		b := s.boot(1)
		s.joined(a, b)
		s.want(5*time.Second, "it is provisioned", func() bool { return provisioned(b, a) })
		time.Sleep(2 * time.Minute)
		s.halt(1)
		s.must(os.RemoveAll(filepath.Join(s.dir, "m001", statedir.ProvisionedDir, "current")))
		b = s.boot(1)
		if wants, _ := b.target.Status().Wants, b.target.Status().Why; !wants {
			t.Error("it wants nothing")
		}
		took := s.want(30*time.Second, "it is provisioned again", func() bool { return provisioned(b, a) && manifestOf(t, b) != "" })
		t.Logf("%s after its start", took)
		if n := s.metric(a, "pace_provision_provisioned_total"); n != 3 {
			t.Errorf("%v runs were confirmed, want 3", n)
		}
		s.must(os.RemoveAll(filepath.Join(s.dir, "m001", statedir.ProvisionedDir, "current")))
		took = s.want(5*time.Minute, "it is provisioned again while it runs", func() bool {
			return uint64(s.metric(a, "pace_provision_provisioned_total")) == 4 && provisioned(b, a) && manifestOf(t, b) != ""
		})
		t.Logf("%s after its loss", took)
		time.Sleep(2 * time.Minute)
		if n := s.metric(a, "pace_provision_provisioned_total"); n != 4 {
			t.Errorf("%v runs were confirmed in the end, want 4", n)
		}
	})
}

// TestSimReprovisionOutlivesFailures: a machine that an operator has provisioned anew is tried again when that fails, though
// it does not ask for it itself.
func TestSimReprovisionOutlivesFailures(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the helper is a shell script")
	}
	simulate(t, 45, func(t *testing.T, s *sim) {
		broken := filepath.Join(s.dir, "broken")
		helper := filepath.Join(s.dir, "helper")
		s.must(os.WriteFile(helper, []byte("#!/bin/sh\ncat >/dev/null\n[ -e "+broken+" ] && exit 3\necho '{\"configuration\":{\"a\":\"b\"}}'\n"), 0o700))
		a := s.boot(0, func(c *Config) { c.Settings.Provision.Helper = helper })
		time.Sleep(2 * time.Second)
		b := s.boot(1)
		s.joined(a, b)
		s.want(5*time.Second, "it is provisioned", func() bool { return provisioned(b, a) })
		time.Sleep(2 * time.Minute)
		s.must(os.WriteFile(broken, nil, 0o600))
		_, err := a.Queue(context.Background(), local, wire.QueueRequest{Op: "reprovision", ID: b.id})
		s.must(err)
		s.want(time.Minute, "the helper fails twice", func() bool { return s.metric(a, `pace_provision_errors_total{stage="helper"}`) >= 2 })
		before := uint64(s.metric(a, "pace_provision_provisioned_total"))
		s.must(os.Remove(broken))
		s.want(time.Minute, "it is provisioned when the helper is mended", func() bool { return uint64(s.metric(a, "pace_provision_provisioned_total")) == before+1 })
		time.Sleep(2 * time.Minute)
		s.want(time.Second, "it rests", func() bool {
			return provisioned(b, a) && uint64(s.metric(a, "pace_provision_provisioned_total")) == before+1
		})
	})
}

// TestSimProvisionModes: a machine of mode always is provisioned at each boot, one of never at none.
func TestSimProvisionModes(t *testing.T) {
	simulate(t, 46, func(t *testing.T, s *sim) {
		mode := func(m string) tweak { return func(c *Config) { c.Settings.Provision.Mode = m } }
		a := s.boot(0, provisioning)
		time.Sleep(2 * time.Second)
		always, never := s.boot(1, mode("always")), s.boot(2, mode("never"))
		s.joined(a, always)
		s.joined(a, never)
		for boot := range 3 {
			if boot > 0 {
				s.halt(1)
				s.halt(2)
				time.Sleep(10 * time.Second) // within the hold
				always, never = s.boot(1), s.boot(2)
			}
			s.want(30*time.Second, "it is provisioned at this boot", func() bool {
				return provisioned(always, a) && uint64(s.metric(a, "pace_provision_provisioned_total")) == uint64(boot+2)
			})
			time.Sleep(30 * time.Second)
		}
		time.Sleep(2 * time.Minute)
		if wants, _ := never.target.Status().Wants, never.target.Status().Why; wants || never.target.Status().ConfigDigest != "" {
			t.Error("a machine that never wants it was provisioned")
		}
		if n := uint64(s.metric(a, "pace_provision_provisioned_total")); n != 4 {
			t.Errorf("%v runs were confirmed, want 4", n)
		}
	})
}

func (s *sim) queueOf(n *Node) (api.QueueList, map[string]api.QueueEntry) {
	s.t.Helper()
	b, err := n.Queue(context.Background(), local, wire.QueueRequest{Op: "list"})
	var list api.QueueList
	if err == nil {
		err = json.Unmarshal(b, &list)
	}
	s.must(err)
	by := map[string]api.QueueEntry{}
	for _, e := range list.Entries {
		by[e.ID] = e
	}
	return list, by
}
