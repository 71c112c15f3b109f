package health

import (
	"time"

	"pace-node/internal/api/conditions"
	"pace-node/internal/fleet"
	"pace-node/internal/membership"
)

// notVotingAfter gives a voter time to catch up after its start, or after an election.
const notVotingAfter = 30 * time.Second

// voterNode is one run of a voter's node, from its start to its stop.
type voterNode struct {
	instance  string    // from its Hello
	firstSeen time.Time // by this leader
}

// checkVotes reports, on the leader, a voter that is online but does not answer in raft. It may have left by force,
// or have a blocked consensus port. Either way, the fleet survives one failure fewer than it seems to.
// The caller holds h.mu.
func (h *Monitor) checkVotes(status *membership.Status) {
	if !status.Leads() {
		h.voterNodes = nil
		h.board.Clear(conditions.VoterNotVoting)
		return
	}

	cutoff := time.Now().Add(-notVotingAfter)
	nodes := map[string]voterNode{}
	silent := ""
	for _, voter := range status.Fleet.Voters() {
		nodes[voter.ID] = h.voterNodes[voter.ID] // A voter that has left connects only now and then.
		session := h.manager.Hub.ByKey(voter.Key)
		if session == nil || voter.Role != fleet.RoleVoter {
			continue // Other checks report an offline voter and a stalled promotion.
		}

		hello, _, _ := session.Hello()
		if known := nodes[voter.ID]; known.firstSeen.IsZero() || known.instance != hello.Instance {
			nodes[voter.ID] = voterNode{instance: hello.Instance, firstSeen: time.Now()}
		}
		if nodes[voter.ID].firstSeen.Before(cutoff) && !status.Replica.Raft.AnsweredSince(voter.ID, cutoff) {
			silent = status.NameOf(voter.ID)
		}
	}
	h.voterNodes = nodes

	if silent == "" {
		h.board.Clear(conditions.VoterNotVoting)
		return
	}
	detail := "The voter " + silent + " shows as online, but does not vote. If it has left the fleet, demote it"
	h.board.RaiseOn(conditions.VoterNotVoting, detail, silent, conditions.VoterNotVoting.Remedy)
}
