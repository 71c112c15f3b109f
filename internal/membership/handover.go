package membership

import (
	"context"
	"errors"
	"slices"

	"pace-node/internal/fleet"
	"pace-node/internal/fleet/consensus"
)

// HandOverToAny makes any other voter the leader. Its errors are those of HandOver.
func (m *Manager) HandOverToAny(ctx context.Context) error { return m.HandOver(ctx, "") }

// HandOver makes another voter the leader: the one with the id, or any if id is empty.
// It returns consensus.ErrNoSuccessor if no voter took over, and consensus.ErrNotLeader if this machine does not lead.
func (m *Manager) HandOver(ctx context.Context, id string) error {
	status := m.Status()
	if !status.Leads() {
		return consensus.ErrNotLeader
	}

	ctx, cancel := context.WithTimeout(ctx, ElectionTime)
	defer cancel()
	defer m.Refresh()

	var online, offline []string
	for _, voter := range status.OtherVoters() {
		// Only a machine with a vote in raft's own list of servers can lead. Its role in the fleet is not enough.
		hasVote := status.Replica.Raft.Configuration()[voter.ID] == fleet.RaftVoter
		wanted := id == "" || id == voter.ID
		switch {
		case !hasVote || !wanted:
			continue
		case m.Online(voter):
			online = append(online, voter.ID)
		default:
			offline = append(offline, voter.ID)
		}
	}

	err := consensus.ErrNoSuccessor
	// Try the online voters twice. A first attempt fails if raft still holds a stream from before a voter's restart.
	// Trying the offline voters last is safe, because Transfer first waits for the voter to answer.
	for _, voter := range slices.Concat(online, online, offline) {
		err = status.Replica.Raft.Transfer(ctx, voter)
		if !errors.Is(err, consensus.ErrNoSuccessor) {
			break
		}
	}
	return err
}

// Resign hands leadership over before the node stops, so that the fleet needs no election.
func (m *Manager) Resign() {
	if len(m.Status().OtherVoters()) == 0 {
		return
	}

	if err := m.HandOverToAny(context.Background()); err != nil && m.Status().Leads() {
		m.Env.Log.Warn("Cannot hand over leadership. The other voters will elect a leader",
			"event", "handover-failed", "error", err.Error())
	}
}
