package planner_test

import (
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
	"pace-node/internal/planner/downloads"
)

// This file has the world's downloads, and the promises about them.

const (
	largeSize = 55e6
	tickTime  = tickSeconds * time.Second

	// A download of a large push takes these numbers of ticks. A voter only copies the files.
	voterTicks                 = 3
	fastestTicks, slowestTicks = 5, 11
	thinLargeTicks             = 48

	thinSmallTicks = 5 // Without a thin link, a small push takes one tick.
	roomOnLink     = 2
)

// download is a host's way to its next bundle.
type download struct {
	thinLink, trickles bool

	fetching      fleet.Bundle
	fetchTicks    int  // since this download began
	queuesForLink bool // two others are using the thin link

	partial fleet.Bundle // the bundle of its latest download
	done    int          // the ticks of work on partial, which an interruption does not undo
	delayed bool         // a bad link has held up partial
	spent   downloads.Spent
}

func (d *download) hasGoodLink() bool { return !d.thinLink && !d.trickles }

// wasDelayed reports whether the host's download may be far slower than those of the others.
func (d *download) wasDelayed() bool { return !d.hasGoodLink() || d.delayed }

func (d *download) downloadTime() time.Duration { return time.Duration(d.fetchTicks) * tickTime }

func (h *host) status() downloads.Status {
	status := downloads.Status{Spent: h.spent}
	if h.queuesForLink {
		status.Queued = map[fleet.Bundle]time.Duration{h.fetching: h.downloadTime()}
	} else if status.Downloading = h.downloadTime(); status.Downloading > 0 {
		status.Left = 1e6
		status.Copies = h.voter
	}
	return status
}

// ticksNeeded returns how long h's download takes. Each large push has other hosts that are the fastest.
func (h *host) ticksNeeded() int {
	isLarge := h.fetching.LargeSize > 0
	switch {
	case isLarge && h.thinLink:
		return thinLargeTicks
	case isLarge && h.voter:
		return voterTicks
	case isLarge:
		chance := int(crc32.ChecksumIEEE([]byte(h.id))>>8) + int(h.fetching.Serial)
		return fastestTicks + chance%(slowestTicks-fastestTicks+1)
	case h.thinLink:
		return thinSmallTicks
	}
	return 1
}

func (h *host) startDownload(bundle fleet.Bundle) {
	if h.fetching != bundle { // The leader times the queue of each bundle by itself.
		h.stopDownload()
	}
	h.fetching = bundle
	if h.partial != bundle {
		h.partial, h.done, h.delayed = bundle, 0, false
	}
	if h.spent.On != bundle {
		h.spent = downloads.Spent{On: bundle}
	}
}

func (h *host) stopDownload() { h.fetching, h.fetchTicks, h.queuesForLink = fleet.Bundle{}, 0, false }

// stepDownloads starts, cancels and advances the downloads. It reports whether any of them may still change something.
func (w *world) stepDownloads() (moves bool) {
	for _, request := range w.plan.Download {
		if h := w.host(request.ID); h.problem != "fulldisk" {
			h.startDownload(request.Bundle)
		}
	}

	onLink := 0
	for _, h := range w.hosts {
		if h.fetching.Serial == 0 {
			continue
		}
		target := w.plan.Target(new(w.member(h)))
		isWanted := target != nil && target.Bundle == h.fetching
		if !isWanted || h.away || h.held {
			h.stopDownload()
			moves = true
			continue
		}

		h.fetchTicks++
		h.spent.On = h.fetching
		h.spent.Waited += tickTime
		h.spent.Needed += tickTime
		h.delayed = h.wasDelayed()
		if h.trickles {
			h.queuesForLink = false
			moves = moves || h.spent.Waited <= w.patience(h.fetching) || h.downloadTime() <= planner.LongDownload
			continue
		}

		moves = true
		h.done++
		if h.done >= h.ticksNeeded() {
			w.longestDownload = max(w.longestDownload, int(h.spent.Waited/tickTime))
			h.stored = h.fetching
			h.stopDownload()
		} else if h.thinLink {
			h.queuesForLink = onLink >= roomOnLink
			onLink++
		}
	}
	return moves
}

// patience returns the time after which nobody may wait for an endless download of a bundle any more.
func (w *world) patience(bundle fleet.Bundle) time.Duration {
	usualTicks := w.longestDownload
	if bundle.LargeSize > 0 {
		usualTicks = max(usualTicks, slowestTicks)
	}
	return 4*time.Duration(usualTicks)*tickTime + planner.LongDownload
}

// checkPlaces checks that a machine gets a large push only if it would also get it with the downloads complete.
// So downloads that are merely long choose neither the canaries, nor the waves, nor the voters' turn.
// The promise ends with an election, because the new leader has not seen the downloads begin.
func (w *world) checkPlaces() {
	for _, attempt := range w.plan.Grant {
		push := w.pushes[attempt.Push-1]
		if !push.large || attempt.Adopt || push.number <= w.pushesAtElection {
			continue
		}

		observed := w.plan.Observations()
		observed.Contacts = maps.Clone(observed.Contacts)
		for _, h := range w.hosts {
			if h.fetching == push.bundle() && !h.wasDelayed() && h.problem == "" && !h.away {
				contact := observed.Contacts[h.id]
				contact.Has = push.bundle()
				observed.Contacts[h.id] = contact
			}
		}

		h := w.host(attempt.ID)
		inTurn := slices.ContainsFunc(planner.New(w.state.View(), observed).Grant, grantTo(h))
		switch {
		case h.voter && w.lacksUsualTime(push):
		case h.voter:
			require(inTurn, "(m) a voter overtakes a long download", h.id)
		case isCanary(attempt):
			require(inTurn, "(m) the fastest download chooses the canary", h.id)
		default:
			require(inTurn, "(m) a learner overtakes a long download", h.id)
		}
	}
}

// lacksUsualTime reports whether a voter may overtake the learners' long downloads, because the leader has nothing to
// compare them with: no learner is ready yet, or the leader is newer than the push. The files must work somewhere.
func (w *world) lacksUsualTime(push *push) bool {
	_, isLearnerReady := w.plan.Usual[planner.Peers{Push: push.number, Learners: true}]
	isMeasured := isLearnerReady && push.number > w.pushesAtElection
	runsFiles := func(h *host) bool { return h.good != nil && h.good.push.files == push.files }
	return !isMeasured && slices.ContainsFunc(w.hosts, runsFiles)
}

// checkEndlessDownloads is called at rest. By then, it must make no difference whether a download is endless or has
// failed. Only a voter that would be a canary still waits, because even a slow learner is a better one.
// A canary that waits to reboot keeps its place until a person holds it, so the status must suggest that hold.
// For a machine of an earlier stage, it may suggest a skip instead.
func (w *world) checkEndlessDownloads() {
	if !slices.ContainsFunc(w.hosts, func(h *host) bool { return h.trickles }) {
		return
	}

	observed := w.plan.Observations()
	observed.Contacts = maps.Clone(observed.Contacts)
	for _, h := range w.hosts {
		suggestsHold := func(verdict planner.Verdict) bool {
			return strings.HasPrefix(verdict.Remedy, "pacectl hold ") && w.parseAdvice(verdict.Remedy).machine == h
		}
		offersSkip := func(verdict planner.Verdict) bool { return verdict.SkipCommand() != "" }
		deployment := w.member(h).Deployment
		changes := w.plan.Changes()
		maySkip := w.stagesAfter(h) > 0 && slices.ContainsFunc(changes, offersSkip)
		waitsForHold := deployment.IsWaitingCanary() && (slices.ContainsFunc(changes, suggestsHold) || maySkip)
		if h.trickles && h.fetching.Serial != 0 && !waitsForHold {
			contact := observed.Contacts[h.id]
			contact.Problem = "its download has failed"
			observed.Contacts[h.id] = contact
		}
	}
	without := planner.New(w.state.View(), observed)

	const promise = "(m) an endless download holds up another machine for ever"
	for _, attempt := range without.Grant {
		require(w.host(attempt.ID).voter && isCanary(attempt), promise, attempt.ID)
	}
	for _, request := range without.Download {
		require(w.host(request.ID).voter || slices.Contains(w.plan.Download, request), promise, request.ID)
	}
}

func isCanary(attempt fleet.Attempt) bool {
	return slices.ContainsFunc(attempt.Carried, fleet.Part.IsCanary)
}
