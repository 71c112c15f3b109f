package node

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"syscall"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/discovery"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/transport"
)

// nobodyHeardAfter is longer than one beacon period with its jitter.
const nobodyHeardAfter = 20 * time.Second

// checks is what the health checks remember between beats. Event loop only.
type checks struct {
	unproven unproven
	join     joinFailures
	seeds    map[string]error // the last result by endpoint; nil if the seed answered
	newest   uint64           // the newest revision that was known at the last beat
}

// checkHealth raises and clears the conditions that depend on time or on connections.
func (n *Node) checkHealth(now time.Time) {
	n.lookAtProofs(now)
	n.checkDiscovery(now)
	n.checkJoin(now)
	n.checkSeeds()
	v := n.view.Load()
	n.checkCatchingUp(v)
	if n.Mode() == formation.Voter { // The advice depends on which learners are online.
		n.checkVoters(v)
	}
}

// checkDiscovery reports why a machine finds nobody. A machine that has a seed or a fleet needs no beacons.
func (n *Node) checkDiscovery(now time.Time) {
	searching := n.Mode() == formation.Solitary && len(n.typedSeeds) == 0 && n.list.Waiting() == 0
	usable := n.beaconInterfaces() > 0
	switch {
	case searching && n.discoveryOff != "":
		n.board.Raise("discovery-no-interface", "Discovery could not start: "+n.discoveryOff)
	case searching && n.port != nil && !usable:
		n.board.Raise("discovery-no-interface",
			"Discovery needs a network interface with IPv4 broadcast ("+passedOver(n.choices)+")")
	case n.port != nil && !usable && n.fcEndpoint() == "" && !slices.ContainsFunc(n.choices, hasAddress):
		n.board.RaiseWith("discovery-no-interface", "This machine has no network address", "")
	default:
		n.board.Clear("discovery-no-interface")
	}
	silent := now.Sub(n.started) >= nobodyHeardAfter && n.exchange.Count(discovery.CountProofsVerified) == 0
	switch {
	case !searching || !usable || !silent || n.cfg.Settings.DiscoveryLoopback:
		n.board.Clear("nobody-heard")
	case n.exchange.Count(discovery.CountBeaconsHeard) > 0:
		n.board.Raise("nobody-heard", "Another machine was heard but does not answer. Check the firewall on both")
	default:
		n.board.Raise("nobody-heard",
			"No other machine was heard. If you expect one, check the firewall and the netmask")
	}
}

func hasAddress(c transport.InterfaceChoice) bool {
	return c.Pass != transport.PassDown && c.Addr.Addr().IsGlobalUnicast()
}

// beaconInterfaces counts the interfaces that discovery uses.
func (n *Node) beaconInterfaces() (count int) {
	for _, c := range n.choices {
		if c.Used {
			count++
		}
	}
	return count
}

// sendBeacon sends a beacon on each interface and reports failures.
func (n *Node) sendBeacon(beacon []byte) {
	failed := n.port.Beacon(beacon)
	if len(failed) >= n.beaconInterfaces() {
		n.exchange.SendFailed(beacon)
	}
	if len(failed) == 0 {
		n.board.Clear("beacons-failing")
		return
	}
	err := failed[0].Err
	detail := fmt.Sprintf("Discovery cannot send on %s: %v", failed[0].Interface, rootCause(err))
	switch {
	case runtime.GOOS == "linux" && errors.Is(err, syscall.EPERM):
		detail += fmt.Sprintf(". Allow outgoing UDP port %d in the firewall", failed[0].To.Port())
		n.board.RaiseWith("beacons-failing", detail, "sudo nft list ruleset")
	case runtime.GOOS == "darwin" && errors.Is(err, syscall.EHOSTUNREACH):
		detail += ". Only the service works without the Local Network permission"
		n.board.RaiseWith("beacons-failing", detail, "sudo pace-node --install-service")
	default:
		n.board.Raise("beacons-failing", detail)
	}
}

// measureDatagrams adds the error counters of the discovery sockets.
func (n *Node) measureDatagrams(s *api.Snapshot) {
	var stats transport.DatagramStats
	if sockets, ok := n.port.(interface {
		Stats() transport.DatagramStats
	}); ok {
		stats = sockets.Stats()
	}
	s.Set("pace_discovery_send_errors_total", float64(stats.SendErrors))
	s.Set("pace_discovery_receive_errors_total", float64(stats.ReceiveErrors))
	s.Set("pace_discovery_receive_dropped_total", float64(stats.ReceiveDropped))
}

// behind returns how many log entries a voter has reported that v does not have yet.
func (n *Node) behind(v *fleet.View) uint64 {
	b := n.serving.Load()
	if b == nil || n.isLeader() {
		return 0
	}
	if b.learner != nil {
		return b.learner.Stats().Lag
	}
	// Raft's heartbeats carry no commit index, and its replication backs off for seconds after an outage.
	newest := v.Revision()
	for _, s := range n.voterSessions() {
		if h, _, ok := s.Hello(); ok && h.Cluster == v.Cluster() && h.Epoch == v.Epoch() {
			newest = max(newest, h.Revision)
		}
	}
	return newest - v.Revision()
}

// checkCatchingUp reports entries that have been missing for a whole beat. A shorter lag is normal.
func (n *Node) checkCatchingUp(v *fleet.View) {
	behind := n.behind(v)
	stopped := n.board.Raised("fleet-format-newer")
	n.board.Set(behind > 0 && v.Revision() < n.checks.newest && !stopped, "catching-up",
		"This machine is catching up with the fleet: "+plural(int(behind), "change", "changes")+" to go")
	n.checks.newest = v.Revision() + behind
}

// checkVoters reports a fleet that cannot survive the loss of a voter. One voter is the best that two machines can do.
func (n *Node) checkVoters(v *fleet.View) {
	voters := v.Voters()
	settled := v.CountRole(fleet.RoleVoterPending) == 0
	if settled && len(voters) == 1 && v.CountRole(fleet.RoleLearner) >= 2 {
		detail := "The fleet depends on its only voter, " + machineWord(v, voters[0].ID)
		n.board.RaiseWith("single-voter-fleet", detail, n.voterAdvice(v, voters))
	} else {
		n.board.Clear("single-voter-fleet")
	}
	if settled && len(voters) == 2 {
		n.board.RaiseWith("two-voter-fleet", "The fleet has two voters, and stops if either fails",
			n.voterAdvice(v, voters))
	} else {
		n.board.Clear("two-voter-fleet")
	}
}

// voterAdvice returns a command that leads from one or two voters to three or one, or "". It never leads to two.
func (n *Node) voterAdvice(v *fleet.View, voters []fleet.Member) string {
	if n.Mode() != formation.Voter { // Only voters know which learners are online.
		return onMachine(v, cmp.Or(n.leader().id, voters[0].ID), "pacectl status")
	}
	command, missing := "pacectl promote", 3-len(voters)
	for m := range v.Members() {
		if m.Role != fleet.RoleLearner || n.hub.ByKey(m.Key) == nil {
			continue
		}
		command += api.Command(" {machine}", machineWord(v, m.ID))
		if missing--; missing == 0 {
			return command
		}
	}
	leader := slices.IndexFunc(voters, func(m fleet.Member) bool { return m.ID == n.leader().id })
	if len(voters) == 2 && leader >= 0 {
		return api.Command("pacectl demote {machine}", machineWord(v, voters[1-leader].ID))
	}
	return ""
}

// machineWord returns a member's name if it is unambiguous and safe in a command, and otherwise its escaped id.
func machineWord(v *fleet.View, id string) string {
	m, _ := v.Member(id)
	_, ambiguous := v.Member(m.Name)
	for other := range v.Named(m.Name) {
		ambiguous = ambiguous || other.ID != id
	}
	if ambiguous || !api.Pasteable(m.Name) {
		return api.Word(id)
	}
	return m.Name
}

// onMachine returns a remedy to run on another member.
func onMachine(v *fleet.View, id, command string) string {
	return "On " + machineWord(v, id) + ": " + command
}
