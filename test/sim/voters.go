package sim

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
)

// NoticeTime is how long a leader may need to notice that a voter's state differs from its own.
const NoticeTime = 3 * time.Minute

// catchUpTime is how long a voter may stay behind once the status is OK. A warning ends when the voter accepts the
// leader's log again, and the rest of that log needs a few more round trips.
const catchUpTime = 5 * time.Second

// VoterWatch checks that all voters have the same state while the status is OK. Its zero value is ready.
// It reads the state that each voter has applied, and asks no voter about another.
type VoterWatch struct {
	Compared int // how many states of other voters it has compared with their leader's

	seen         map[*Machine][2]*fleet.View // the leader's and the voter's, when they were last equal
	differsSince map[*Machine]time.Time
	catchUpBy    map[*Machine]time.Time // set once, so that a status that flaps gains no time
}

// Check returns an error if the status is OK, although a voter has long had another state than this leader.
// Call it at each quiet moment.
func (w *VoterWatch) Check(leader *Machine) error {
	if w.seen == nil {
		w.seen = map[*Machine][2]*fleet.View{}
		w.differsSince = map[*Machine]time.Time{}
		w.catchUpBy = map[*Machine]time.Time{}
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
			delete(w.catchUpBy, m)
		}
		if time.Since(w.differsSince[m]) > NoticeTime && leader.IsOK() && !w.mayCatchUp(leader, m) {
			return fmt.Errorf("the status is OK, but %s at the revision %d has another state than %s at %d",
				m.Name, m.View().Revision(), leader.Name, leader.View().Revision())
		}
	}
	return nil
}

// mayCatchUp reports whether m is only behind its leader, and still within catchUpTime. The first call starts it.
func (w *VoterWatch) mayCatchUp(leader, m *Machine) bool {
	if w.catchUpBy[m].IsZero() {
		w.catchUpBy[m] = time.Now().Add(catchUpTime)
	}
	return m.View().Revision() < leader.View().Revision() && time.Now().Before(w.catchUpBy[m])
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
// It changes one command in m's copy of the fleet's log.
func (m *Machine) Diverge(leader *Machine) {
	m.sim.Helper()
	const stored, other = "plumless", "buckeroo" // They have the same CRC-32, so the entry stays valid.
	_, err := leader.Propose(m.sim.Context(), fleet.Command{Payload: fleet.Audit{What: stored}})
	m.sim.Must(err)
	m.sim.Soon(Agree(m, leader))

	m.Stop()
	disk := m.Disk()
	for name, content := range disk {
		if bytes.Contains(content, []byte(stored)) {
			m.sim.WriteFile(m.Path(name), strings.ReplaceAll(string(content), stored, other))
		}
	}
	m.sim.Soon(m.Start().LedBy(leader))
	m.sim.Equal(bytes.Contains(m.View().Snapshot(), []byte(other)), true)
}
