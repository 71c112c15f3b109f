package node

import (
	"encoding/hex"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/wire"
)

// snapshotDisk copies the state directory of a stopped machine, and returns a function that goes back to the copy.
func (s *sim) snapshotDisk(i int) (restore func()) {
	dir := s.config(i).Settings.StateDir
	snapshot := dir + ".snapshot"
	s.must(os.CopyFS(snapshot, os.DirFS(dir)))
	s.must(filepath.WalkDir(snapshot, func(path string, _ fs.DirEntry, _ error) error { return os.Chmod(path, 0o700) }))
	return func() {
		s.must(os.RemoveAll(dir))
		s.must(os.Rename(snapshot, dir))
	}
}

func TestSimMachineThatLeftAsksAgainFromAnOldDisk(t *testing.T) {
	simulate(t, 1203, func(t *testing.T, s *sim) {
		a := s.boot(0)
		time.Sleep(2 * time.Second)
		s.boot(1)
		s.halt(1)
		restore := s.snapshotDisk(1)
		b := s.boot(1)
		s.joined(a, b)
		s.must(s.cluster(b, wire.ClusterRequest{Op: "leave"}))
		s.halt(1)
		restore()
		s.joined(a, s.boot(1))
	})
}

func TestSimRemovedMachineIsNoLongerListedAsApproved(t *testing.T) {
	simulate(t, 1204, func(t *testing.T, s *sim) {
		a := s.boot(0)
		time.Sleep(2 * time.Second)
		b, c := s.boot(1), s.boot(2)
		s.joined(a, b)
		s.joined(a, c)
		s.halt(1)
		s.must(s.cluster(a, forget(b)))
		s.want(time.Second, "only the remaining machine is listed", func() bool {
			rows := s.rows(a)
			return len(rows) == 1 && rows[0].ID == c.id
		})
	})
}

func TestSimMemberSaysWhoKnowsAboutAutoApprove(t *testing.T) {
	simulate(t, 1205, func(t *testing.T, s *sim) {
		a := s.boot(0)
		time.Sleep(2 * time.Second)
		b := s.boot(1)
		s.joined(a, b)
		s.must(s.arm(a, 900))
		time.Sleep(2 * time.Second)
		window := func(n *Node) api.Window {
			raw, err := n.nodeStatus(t.Context())
			s.must(err)
			var status api.NodeStatus
			s.must(json.Unmarshal(raw, &status))
			return status.Window
		}
		if w := window(a); !w.Armed || w.AskOn != "" {
			t.Errorf("the leader: %+v", w)
		}
		if w := window(b); w.AskOn != a.name {
			t.Errorf("the learner: %+v", w)
		}
	})
}

func TestSimAnswersNameMachines(t *testing.T) {
	simulate(t, 1206, func(t *testing.T, s *sim) {
		a := s.boot(0)
		time.Sleep(2 * time.Second)
		b := s.boot(1)
		s.joined(a, b)
		time.Sleep(2 * time.Second)
		s.refusedWith(s.cluster(a, demote(a)), a.name, "pacectl promote "+b.name)

		// A name that is ambiguous or unsafe to paste is replaced by the id.
		for _, name := range []string{a.name, a.id, "x;reboot", "--leader"} {
			s.halt(1)
			s.boot(1, func(c *Config) { c.Settings.Name = name })
			s.want(time.Minute, "the new name", func() bool { m, _ := a.View().Member(b.id); return m.Name == name })
			s.refusedWith(s.cluster(a, demote(a)), "pacectl promote "+b.id)
		}
	})
}

// reinstall gives machine i a new key under its old id, and waits until leader lists its join request.
func (s *sim) reinstall(i int, leader *Node) *Node {
	id, err := hex.DecodeString(s.nodes[i].id)
	s.must(err)
	s.halt(i)
	s.must(os.RemoveAll(s.config(i).Settings.StateDir))
	n := s.boot(i, func(c *Config) { c.Mint.Entropy, c.Mint.Now = func(b []byte) { copy(b, id) }, time.Now() })
	s.want(time.Minute, "it asks to join", func() bool { return s.waits(leader, n) })
	return n
}

func TestSimClashEndsWhenTheMemberIsRemoved(t *testing.T) {
	simulate(t, 1207, func(t *testing.T, s *sim) {
		a, old := s.voters(1), s.boot(1)
		s.joined(a, old)
		s.reinstall(1, a)
		if row := s.rows(a)[0]; !row.KeyConflict || row.NameOf == nil {
			t.Fatalf("control: no clash in %+v", row)
		}
		s.must(s.cluster(a, forget(old)))
		s.want(time.Second, "the clash ends", func() bool {
			row := s.rows(a)[0]
			return !row.KeyConflict && row.NameOf == nil
		})
	})
}

func TestSimWaitingMachineJoinsWhenItIsRekeyed(t *testing.T) {
	simulate(t, 1208, func(t *testing.T, s *sim) {
		a := s.voters(1)
		s.joined(a, s.boot(1))
		b := s.reinstall(1, a)
		s.must(s.cluster(a, wire.ClusterRequest{Op: "admit-learner", ID: b.id, Key: b.Key().String()}))
		s.want(3*time.Second, "it joins", func() bool { return follows(b, a) && !s.waits(a, b) })
	})
}

func TestSimJoinLeavesNoForeignFleet(t *testing.T) {
	simulate(t, 1209, func(t *testing.T, s *sim) {
		a, b := s.voters(1), s.boot(1)
		const foreign = "pace_discovery_foreign_fleets"
		count := func() float64 { return s.metric(a, foreign) + s.metric(b, foreign) }
		s.want(time.Minute, "control: each sees the other's fleet", func() bool { return count() == 2 })
		s.joined(a, b)
		s.want(2*time.Second, "no foreign fleet", func() bool { return count() == 0 })
	})
}
