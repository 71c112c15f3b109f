package membership

import (
	"fmt"

	"pace-node/internal/formation"
	"pace-node/internal/util/suggest"
)

// CutOff explains why this voter hears no leader, although enough voters are running. It returns "" in all other cases.
// If CutOff returns an explanation, never suggest "pacectl recover". A recovery would split the fleet in two, when only
// a firewall, a disk or an old version needs a fix.
func (m *Manager) CutOff() string {
	status := m.Status()
	if status.Mode != formation.Voter || status.Replica.LeaderSilence() < 2*ElectionTime {
		return ""
	}
	if status.Replica.NeedsUpgrade() {
		return "This voter cannot read the fleet's newer data format. Upgrade pace-node on this machine"
	}
	ports := fmt.Sprintf("TCP ports %v and %v", portOf(status.Replica.RaftAddr()), portOf(status.Endpoints.Fleet))

	// A voter that hears no leader asks the other voters. reportedLeader is the id of the leader that they hear.
	if leader := status.Replica.reportedLeader.Load(); leader != nil && *leader != "" {
		elsewhere := "The other voters have a leader, " + status.NameOf(*leader)
		if status.Replica.WriteErr() != nil {
			return elsewhere + ", but this voter cannot write its disk. Check with: " +
				suggest.Command(suggest.ShowDisk, m.Env.Dir.Path())
		}
		return elsewhere + ", but it does not reach this voter. Open this machine's " + ports + " to the other voters"
	}

	if m.VotersOnline() > len(status.QuorumVoters())/2 {
		return "Enough voters are online, but they elect no leader. Check their disks, and their " + ports
	}
	return ""
}
