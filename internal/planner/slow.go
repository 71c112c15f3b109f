package planner

import (
	"time"

	"pace-node/internal/planner/downloads"
)

// This file decides whose download is slow. Here, a download is all that gets a machine ready for a bundle: it queues
// for its site's link, fetches the bundle, and lets the executor copy the large files.
//
// A machine keeps its place in the order while it downloads. Otherwise the fastest download would choose the canary,
// and the voters, which have the bundle first, would overtake the learners. A download is slow once it has taken
// LongDownload, and slowFactor times as long as the first of its peers that got ready. It then loses its place, but
// goes on.
//
// Say a push has a video, and alder is to be its canary. birch and cedar are at two other sites.
//   - After 10 seconds, no learner is ready, so the usual time is still 0. alder is slow, and birch begins to download.
//     cedar follows 10 seconds later.
//   - birch is ready first, after 30 minutes. Now a learner may take two hours, so alder has its place again.
//   - alder is ready after 40 minutes, and is the canary. birch has waited for it.
//   - cedar would need a day. The voters wait for cedar until it has taken two hours, and then go on without it.
//
// The leader measures these times itself, so a machine gains nothing if it lies about its progress.
// It measures each push separately, so a hotfix does not inherit the patience for a video.
//
// The usual time can be too short: staging may have had the video from an earlier push, or a new leader may have seen
// only the end of a download. Each group then still has a canary, but the fastest download may choose it. And once the
// change works somewhere, voters may go before learners that still download.

const (
	// LongDownload is the least time after which a download can be slow. From then on, the status mentions it.
	LongDownload = 10 * time.Second
	// slowFactor is how many times the usual time a download may take.
	slowFactor = 4
)

// Peers is the machines whose downloads are compared: the learners of one push, or its voters.
type Peers struct {
	Push     int
	Learners bool
}

func (m *machine) peers() Peers { return Peers{Push: m.push.Number, Learners: m.isLearner()} }

func (m *machine) hasBundle() bool { return m.Has == m.push.Bundle }

// downloadTime returns how long m's download has taken.
// If its site has had a queue for longer, that time counts, even if m has not joined the queue yet.
// Otherwise each machine of a slow site would delay the other sites in turn.
func (m *machine) downloadTime() time.Duration {
	return max(m.spent().Waited, m.Queued[m.push.Bundle])
}

// spent returns the time that m itself has spent on the bundle of its next attempt.
func (m *machine) spent() downloads.Spent {
	if m.Spent.On != m.push.Bundle {
		return downloads.Spent{}
	}
	return m.Spent
}

func (m *machine) downloadsLong() bool { return !m.hasBundle() && m.downloadTime() >= LongDownload }

// isSlow reports whether m, which is queued, has lost its place in the order.
func (p *Plan) isSlow(m *machine) bool {
	return m.downloadsLong() && m.downloadTime() >= slowFactor*p.Usual[m.peers()]
}

// timeDownloads fills p.Usual. It keeps the earlier plans' times, and adds the peers whose first machine is now ready.
func (p *Plan) timeDownloads() {
	p.Usual = map[Peers]time.Duration{}
	for _, m := range p.machines {
		// With Adopt, m has the push's files already, so its time says nothing about the others.
		if m.status == queued && m.hasBundle() && !m.attempt.Adopt {
			// Leave out its time in a queue. Otherwise a slow machine would earn more time by keeping m from the link.
			p.Usual[m.peers()] = max(p.Usual[m.peers()], m.spent().Needed) // Several may get ready in one step.
		}
	}

	for peers, usual := range p.observed.Usual {
		if p.rollout.Push(peers.Push) != nil {
			p.Usual[peers] = usual
		}
	}
}
