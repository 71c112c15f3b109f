package node

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/formation"
	"pace-node/internal/netsim"
	"pace-node/internal/statedir"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// pair starts two machines of which the second asks the first.
func pair(t *testing.T, s *sim) (founder, other *Node) {
	t.Helper()
	time.Sleep(time.Until(time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)))
	founder = s.start(0)
	s.nodes = append(s.nodes, founder)
	time.Sleep(2 * time.Second) // it is the elder
	other = s.start(1)
	s.nodes = append(s.nodes, other)
	if !s.until(2*time.Minute, func() bool { return len(s.waiting(founder)) == 1 }) {
		s.log.tell(t, 100)
		t.Fatal("nobody asks")
	}
	return founder, other
}

func (s *sim) waiting(n *Node) []api.EnrollRow {
	list, err := n.enrollList(context.Background())
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(list.Rows, func(r api.EnrollRow) bool { return r.Decision != api.DecisionWaiting })
}

// approve admits whoever waits under an id, and returns what is answered.
func (s *sim) approve(n, joiner *Node) (api.Done, error) {
	b, err := n.EnrollControl(context.Background(), local, wire.EnrollControl{Op: wire.ControlApprove, Argument: wire.AppendControlMember(nil, joiner.ID(), joiner.Key())})
	if err != nil {
		return api.Done{}, err
	}
	return wire.DecodeDocument[api.Done](b)
}

func (s *sim) join(t *testing.T, founder, other *Node) api.Done {
	t.Helper()
	done, err := s.approve(founder, other)
	if err != nil {
		t.Fatal(err)
	}
	if !s.until(time.Minute, func() bool {
		m, ok := founder.View().Member(other.ID())
		return other.Mode() == formation.Learner && ok && m.Arrived && founder.hub.ByKey(other.Key()) != nil
	}) {
		s.log.tell(t, 100)
		t.Fatalf("not joined: %s", s.modes())
	}
	return done
}

func raised(n *Node, id string) (api.ConditionStatus, bool) {
	for _, c := range n.board.List() {
		if c.ID == id {
			return c, true
		}
	}
	return api.ConditionStatus{}, false
}

// TestConditionsOfAFleet: what needs members is not raised in a fleet of one, and goes when it is one again.
func TestConditionsOfAFleet(t *testing.T) {
	dir := t.TempDir()
	netsim.Bubble(t, func(t *testing.T) {
		s := newSim(t, 1, dir)
		defer s.stop()
		founder, other := pair(t, s)
		time.Sleep(2 * time.Minute)
		for _, id := range []string{"single-voter-fleet", "provisioning-paused"} {
			if c, ok := raised(founder, id); ok {
				t.Errorf("a fleet of one raises %+v", c)
			}
		}
		before := founder.View().Revision()
		done := s.join(t, founder, other)
		if done.Revision != before+1 {
			t.Errorf("the approval says revision %d, and it is %d", done.Revision, before+1)
		}
		if _, err := founder.Cluster(context.Background(), local, wire.ClusterRequest{Op: "forget", ID: other.ID()}); err != nil {
			t.Fatal(err)
		}
		if !s.until(time.Minute, func() bool { return other.Mode() != formation.Learner && founder.View().Len() == 1 }) {
			t.Fatalf("not forgotten: %s", s.modes())
		}
		time.Sleep(2 * time.Second)
		for _, n := range s.nodes {
			for _, id := range []string{"single-voter-fleet", "provisioning-paused", "consensus-leader-silent"} {
				if c, ok := raised(n, id); ok {
					t.Errorf("%s, a fleet of one again, raises %+v", n.name, c)
				}
			}
		}
		if c, ok := raised(other, "own-key-revoked"); !ok || strings.Count(c.Detail, founder.View().Cluster()) != 1 {
			t.Errorf("%+v, want the fleet named once", c)
		}
		// Its row still says approved: who wants it back is told of the key, not to forget it once more.
		var e *wire.Error
		if _, err := s.approve(founder, other); !errors.As(err, &e) || !strings.Contains(e.Text, "revoked") || !strings.Contains(e.Hint, "--reset-identity") {
			t.Errorf("a forgotten machine is approved once more: %v", err)
		}
	})
}

// TestWaitingListIsTheLeaders: another member says where it is, so that a client follows.
func TestWaitingListIsTheLeaders(t *testing.T) {
	dir := t.TempDir()
	netsim.Bubble(t, func(t *testing.T) {
		s := newSim(t, 2, dir)
		defer s.stop()
		founder, other := pair(t, s)
		if _, err := other.EnrollControl(context.Background(), local, wire.EnrollControl{Op: wire.ControlList}); err != nil {
			t.Errorf("a pending machine has a list of its own, an empty one: %v", err)
		}
		s.join(t, founder, other)
		s.until(time.Minute, func() bool { return other.leader().endpoint != "" })
		_, err := other.EnrollControl(context.Background(), local, wire.EnrollControl{Op: wire.ControlList})
		var e *wire.Error
		if !errors.As(err, &e) || e.Code != wire.CodeNotLeader || e.Text != "10.77.0.1:6674" {
			t.Errorf("a learner answers %v, want the leader's endpoint", err)
		}
	})
}

// silent serves nothing.
type silent struct{}

func (silent) ServeStream(context.Context, *transport.Session, net.Conn) {}
func (silent) SessionOpened(*transport.Session)                          {}
func (silent) SessionClosed(*transport.Session, error)                   {}

// TestMoveRefused: a record that cannot be written raises the condition, which goes once the move is made.
func TestMoveRefused(t *testing.T) {
	dir := t.TempDir()
	netsim.Bubble(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)))
		s := newSim(t, 4, dir)
		defer s.stop()
		founder := s.start(0)
		s.nodes = append(s.nodes, founder)
		time.Sleep(2 * time.Second)
		other := s.start(1)
		s.nodes = append(s.nodes, other)
		record := filepath.Join(dir, "m001", statedir.RecordFile)
		if err := errors.Join(os.Remove(record), os.MkdirAll(filepath.Join(record, "in-the-way"), 0o700)); err != nil {
			t.Fatal(err)
		}
		if !s.until(2*time.Minute, func() bool { return other.board.Raised("formation-move-refused") }) {
			s.log.tell(t, 50)
			t.Fatalf("not raised: %s", s.modes())
		}
		if c, _ := raised(other, "formation-move-refused"); c.Severity != "alert" || c.Remedy != "df -h "+filepath.Join(dir, "m001") {
			t.Errorf("%+v", c)
		}
		if other.Mode() != formation.Solitary {
			t.Errorf("it is %s without a record", other.Mode())
		}
		if err := os.RemoveAll(record); err != nil {
			t.Fatal(err)
		}
		if !s.until(2*time.Minute, func() bool { return other.Mode() == formation.Pending && !other.board.Raised("formation-move-refused") }) {
			t.Errorf("%s, conditions %+v", other.Mode(), other.board.List())
		}
	})
}

// TestEveryStatusSaysItsRevision: what a person reads says of which state it is.
func TestEveryStatusSaysItsRevision(t *testing.T) {
	dir := t.TempDir()
	netsim.Bubble(t, func(t *testing.T) {
		s := newSim(t, 5, dir)
		defer s.stop()
		n := s.start(0)
		s.nodes = append(s.nodes, n)
		time.Sleep(5 * time.Second) // its first entries are applied
		for _, what := range []string{"node", "cluster", "conditions", "audit"} {
			raw, err := n.Status(context.Background(), local, wire.StatusRequest{What: what})
			if err != nil {
				t.Fatal(err)
			}
			doc, err := wire.DecodeDocument[struct{ View api.View }](raw)
			if err != nil || doc.View.Revision != n.View().Revision() || doc.View.Revision == 0 {
				t.Errorf("%s: revision %d (%v), want %d", what, doc.View.Revision, err, n.View().Revision())
			}
		}
	})
}
