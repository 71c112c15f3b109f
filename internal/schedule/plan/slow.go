package plan

import (
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/schedule/tracker"
)

// This file decides whose download is slow. Here, a download is all that gets a machine ready for a bundle: it queues
// for its site's link, fetches the bundle, and lets root copy the large files.
//
// A machine keeps its place in the order while it downloads. Otherwise the fastest download would choose the canary,
// and the voters, which have the bundle first, would overtake the learners. It loses its place only if it is slow:
// it has taken LongDownload, and slowFactor times as long as the first of its peers that got ready.
//
// Say a push has a video, and alder is to be its canary. birch and cedar are at two other sites.
//   - After 10 seconds, no learner is ready, so there is no usual time yet. alder counts as slow, and birch begins to
//     download. cedar follows 10 seconds later. That gives the leader something to compare with.
//   - birch is ready first, after 30 minutes. Now a learner may take two hours, so alder has its place again.
//   - alder is ready after 40 minutes, and is the canary. birch has waited for it.
//   - cedar would need a day. The voters wait for cedar until it has taken two hours, and then go on without it.
//
// If the push is small, birch is ready at once. alder then stays slow, and has delayed the push by 10 seconds.
//
// The leader measures these times itself, so a machine gains nothing if it lies about its progress.

const (
	// LongDownload is the least time after which a download can be slow. From then on, the status mentions it.
	LongDownload = 10 * time.Second
	// slowFactor is how many times the usual time a download may take.
	slowFactor = 4
	// timePerMegabyte estimates the usual time for large files, if this leader could not measure it.
	timePerMegabyte = time.Second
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
func (m *machine) spent() tracker.Spent {
	if m.Spent.On != m.push.Bundle {
		return tracker.Spent{}
	}
	return m.Spent
}

func (m *machine) downloadsLong() bool { return !m.hasBundle() && m.downloadTime() >= LongDownload }

// isSlow reports whether m, which is queued, has lost its place in the order.
func (p *Plan) isSlow(m *machine) bool {
	return m.downloadsLong() && m.downloadTime() >= slowFactor*p.usualTime(m)
}

// mayBeOnTime reports whether m's download could still turn out to be no slower than usual. That is so while none of
// its peers is ready, and it has taken less than slowFactor times what timePerMegabyte allows.
//
// Say a video works in production, but the voter oak was held and lacks it. The next push gives the same files to all
// machines. oak needs no canary, because the files work on the other voters. It gets the video first, but still waits
// for the learners in staging.
func (p *Plan) mayBeOnTime(m *machine) bool {
	_, measured := p.Usual[m.peers()]
	return !measured && m.downloadTime() < slowFactor*estimatedTime(m.push)
}

// usualTime returns how long m's download should take. It is 0 while the peers still race to be the first one ready.
func (p *Plan) usualTime(m *machine) time.Duration {
	if usual, measured := p.Usual[m.peers()]; measured {
		return usual
	}
	// The race may be over although this leader has not seen a winner, because an earlier leader has.
	if p.worksSomewhere(m.proofOf(fleet.PushChange(m.push.Number))) {
		return estimatedTime(m.push)
	}
	return 0
}

func estimatedTime(push *fleet.Push) time.Duration {
	return time.Duration(push.LargeSize/1e6) * timePerMegabyte
}

// timeDownloads fills p.Usual. It keeps the earlier plans' times, and adds the peers whose first machine is now ready.
// A later machine does not change the time, because it may have got the bundle quickly from a neighbour.
func (p *Plan) timeDownloads() {
	p.Usual = map[Peers]time.Duration{}
	for _, m := range p.machines {
		// With Adopt, m has the push's files already, so its time says nothing about the others.
		if m.status != queued || m.attempt.Adopt || !m.hasBundle() {
			continue
		}

		// Leave out its time in a queue. Otherwise a slow machine would earn more time by keeping m from the link.
		took := m.spent().Needed
		if mayHaveBegunEarlier := m.push.Number <= p.facts.Inherited; mayHaveBegunEarlier {
			took = max(took, estimatedTime(m.push))
		}
		p.Usual[m.peers()] = max(p.Usual[m.peers()], took) // Several machines may get ready in one step.
	}

	for peers, usual := range p.facts.Usual {
		if isKept := p.rollout.Push(peers.Push) != nil; isKept {
			p.Usual[peers] = usual
		}
	}
}
