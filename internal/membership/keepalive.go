package membership

// This file decides how a machine notices that another one is unplugged or frozen. Sessions between voters use the
// kernel's frequent probes. A learner may be on a metered link, so it only sends each voter a rare keep-alive.

import (
	"context"

	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/transport"
)

// checkSessions keeps this machine's sessions alive, and finds dead ones. It runs every 10 seconds (resyncPeriod).
// keepAliveDue is set on every eighth run, so a learner sends its keep-alives every 80 seconds.
//
// A voter closes the session of a silent member after 110 seconds at most: 90 of silence, up to 10 until this runs, and
// 10 for a ping. The member then shows as offline.
//
// Sessions with other machines than members are pinged too, such as that of a join request which waits for approval.
// TCP may never end them, because a proxy or a relay answers the kernel's probes in place of the other machine.
func (m *Manager) checkSessions(keepAliveDue bool) {
	status := m.Status()
	isLearner := status.Mode == formation.Learner
	sessions := m.Hub.Sessions()
	m.noteNotFollowing(sessions)

	for _, session := range sessions {
		peer, isMember := status.Fleet.ByKey(session.Peer())
		peerIsLearner := peer.Role == fleet.RoleLearner
		oneEndIsLearner := isLearner != peerIsLearner
		// Any member that is no learner counts as a voter here, also while it is being promoted or demoted.
		learnerAndVoter := isMember && oneEndIsLearner
		session.SetQuiet(learnerAndVoter) // A quiet session does without the kernel's frequent probes.

		sendsKeepAlives := isLearner && learnerAndVoter
		switch {
		case !sendsKeepAlives:
			session.PingIfSilent()
		case keepAliveDue:
			session.SendKeepAlive()
		}
	}
}

// suspectOtherVoters pings this learner's sessions with voters, except followed, and closes those that do not answer.
// followed is the session on which the learner has received the fleet's state until now.
//
// Say cedar has lost its session with alder, and now needs the state from birch. The session with birch may have died
// for the same reason, such as a new address or a restarted NAT router.
func (m *Manager) suspectOtherVoters(followed *transport.Session) {
	for _, session := range m.VoterSessions() {
		if session != followed {
			session.Suspect()
		}
	}
}

// suspectNewLeaders pings this learner's session with the leader after each election, until ctx ends.
//
// Say alder loses its power, boots, and is elected, while cedar gets the fleet's state from birch. Until its next
// keep-alive, cedar would keep the dead session. alder would take cedar for gone, and might give away its entry.
func (r *Replica) suspectNewLeaders(ctx context.Context) {
	var known uint64
	for range r.manager.Watch(ctx) {
		heard := r.Learner.Status()
		if known != 0 && heard.Term != known {
			leader, _ := r.Member(heard.LeaderID)
			if session := r.manager.Hub.ByKey(leader.Key); session != nil {
				session.Suspect()
			}
		}
		known = heard.Term
	}
}
