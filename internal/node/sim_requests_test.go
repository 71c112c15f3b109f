package node

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"pace-node/internal/control"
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
		window := func(n *Node) control.Window {
			raw, err := n.nodeStatus(t.Context())
			s.must(err)
			var status control.NodeStatus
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

		// A name that is ambiguous or unsafe to paste gives way to the id.
		for _, name := range []string{a.name, a.id, "x;reboot", "--leader"} {
			s.halt(1)
			s.boot(1, func(c *Config) { c.Settings.Name = name })
			s.want(time.Minute, "the new name", func() bool { m, _ := a.View().Member(b.id); return m.Name == name })
			s.refusedWith(s.cluster(a, demote(a)), "pacectl promote "+b.id)
		}
	})
}
