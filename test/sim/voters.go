package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/machine/statedir"
)

// NoticeTime is how long a leader may need to notice that a voter's state differs from its own.
const NoticeTime = 3 * time.Minute

// VoterWatch checks that all voters have the same state while the status is OK. Its zero value is ready.
// It reads the state that each voter has applied, and asks no voter about another.
type VoterWatch struct {
	Compared int // how many states of other voters it has compared with their leader's

	seen         map[*Machine][2]*fleet.View // the leader's and the voter's, when they were last equal
	differsSince map[*Machine]time.Time
}

// Check returns an error if the status is OK, although a voter has long had another state than this leader.
// Call it at each quiet moment.
func (w *VoterWatch) Check(leader *Machine) error {
	if w.seen == nil {
		w.seen = map[*Machine][2]*fleet.View{}
		w.differsSince = map[*Machine]time.Time{}
	}

	for _, m := range leader.sim.Machines {
		if m == leader || m.Node == (Node{}) || !leader.Lists(m)() {
			continue
		}
		if leader.Entry(m).Role != fleet.RoleVoter || w.hasStateOf(leader, m) {
			delete(w.differsSince, m)
			continue
		}

		// The time counts only while both run, because a voter that was off needs a moment to catch up.
		if _, known := w.differsSince[m]; !known || !m.Running() || !leader.Sees(m)() {
			w.differsSince[m] = time.Now()
		}
		if time.Since(w.differsSince[m]) > NoticeTime && leader.IsOK() {
			return fmt.Errorf("the status is OK, but %s at the revision %d has another state than %s at %d",
				m.Name, m.View().Revision(), leader.Name, leader.View().Revision())
		}
	}
	return nil
}

func (w *VoterWatch) hasStateOf(leader, m *Machine) bool {
	views := [2]*fleet.View{leader.View(), m.View()}
	if w.seen[m] == views {
		return true
	}
	if views[0].Revision() != views[1].Revision() {
		return false
	}

	w.Compared++
	if !bytes.Equal(views[0].Snapshot(), views[1].Snapshot()) {
		return false
	}
	w.seen[m] = views
	return true
}

// Verdict returns what "pacectl status --check" reports on m.
func (m *Machine) Verdict() api.Assessment {
	m.sim.Helper()
	overview, err := m.API().GetOverview(m.sim.Context(), api.Sender{Local: true}, api.None{})
	m.sim.Must(err)
	return overview.Verdict
}

// IsOK checks that m's status has no problem.
func (m *Machine) IsOK() bool { return m.Verdict().Level == api.OK }

// Diverge gives the voter m another state than its leader at the same revision, as a snapshot with RAM can.
// It changes the last command in m's copy of the fleet's log.
func (m *Machine) Diverge(leader *Machine) {
	m.sim.Helper()
	m.sim.Must(leader.Write(63))
	m.sim.Soon(Agree(m, leader))
	m.Stop()

	db, err := raftboltdb.NewBoltStore(m.Path(statedir.ConsensusDir + "/raft.db"))
	m.sim.Must(err)
	index, err := db.LastIndex()
	m.sim.Must(err)
	var entry raft.Log
	for ; !bytes.Contains(entry.Data, JSON("63")); index-- {
		m.sim.Must(db.GetLog(index, &entry))
	}
	entry.Data = bytes.ReplaceAll(entry.Data, JSON("63"), JSON("62"))
	entry.Extensions = binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(entry.Data))
	m.sim.Must(errors.Join(db.StoreLog(&entry), db.Close()))

	m.sim.Soon(m.Start().LedBy(leader), func() bool { return m.Written() == 62 })
}
