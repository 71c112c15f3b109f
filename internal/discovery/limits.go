package discovery

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"pace-node/internal/util/limit"
)

// Other machines can make this node do three kinds of work: send a challenge, sign a proof, and verify a proof.
// Each kind has a token bucket for every source address, and one for the total.

const (
	totalBurst = 128
	// reservedTokens of each total are for sources with a recent proof, so that a flood cannot lock the fleet out.
	reservedTokens   = totalBurst / 4
	maxProvenSources = 1024
	// sweepSourcesAt is the number of per-source buckets at which takeToken deletes the buckets that have refilled.
	// Only recently used buckets stay. The total rate limit keeps their number small.
	sweepSourcesAt = 512
	// maxBacklog limits the proofs that wait for verification: about 1 MiB, and three seconds of work.
	maxBacklog   = 1024
	backlogDelay = 50 * time.Millisecond
)

var sourceRate = limit.Rate{Burst: 8, Every: 250 * time.Millisecond}

// limits bounds the work that other machines can cause.
type limits struct {
	challenge, sign, verify limiter

	proven    map[netip.Addr]time.Time // the latest proof from each source
	backlog   []packet                 // proofs that answer a challenge of this node, but arrived over the rate limit
	backlogAt time.Time                // when to verify the backlog next
}

// limiter limits one kind of work, per source and in total.
type limiter struct {
	rate    limit.Rate
	total   limit.Bucket
	sources map[netip.Addr]limit.Bucket
}

func newLimits() limits {
	oneTokenEvery := func(d time.Duration) limiter {
		return limiter{rate: limit.Rate{Burst: totalBurst, Every: d}, sources: map[netip.Addr]limit.Bucket{}}
	}
	return limits{
		challenge: oneTokenEvery(time.Millisecond),
		sign:      oneTokenEvery(time.Millisecond),
		verify:    oneTokenEvery(3 * time.Millisecond),
		proven:    map[netip.Addr]time.Time{},
	}
}

// takeToken takes a token from the sender's bucket and from the total, or from neither. It reports whether the work
// may be done, and warns if not.
func (x *Exchange) takeToken(work *limiter, in packet) bool {
	source := limit.Source(in.from.Addr())
	hasRecentProof := within(x.now, x.limits.proven[source], peerLife)
	reserve := reservedTokens
	if hasRecentProof {
		reserve = 0
	}

	bucket := work.sources[source]
	allowed := work.total.Tokens(x.now, work.rate) > reserve
	if allowed && !x.sameMachine(in) { // Nodes on one machine share an address, so only the total limits them.
		allowed = bucket.Take(x.now, sourceRate)
	}
	if !allowed {
		x.warn(Event{Kind: EventRateLimited, From: in.from})
		return false
	}

	// Keep the map small. A full bucket can go, because a source without a bucket starts with a full one.
	if len(work.sources) >= sweepSourcesAt {
		maps.DeleteFunc(work.sources, func(_ netip.Addr, b limit.Bucket) bool {
			return b.Tokens(x.now, sourceRate) == sourceRate.Burst
		})
	}
	work.sources[source] = bucket
	return work.total.Take(x.now, work.rate) // This succeeds, because the total was checked above.
}

// markProven lets host use the reserved tokens for the next peerLife, because it has sent a valid proof.
// If the map is full, a new host is not added.
func (l *limits) markProven(now time.Time, host netip.Addr) {
	source := limit.Source(host)
	if _, known := l.proven[source]; known || len(l.proven) < maxProvenSources {
		l.proven[source] = now
	}
}

func (l *limits) expire(now time.Time) {
	maps.DeleteFunc(l.proven, func(_ netip.Addr, at time.Time) bool { return !within(now, at, peerLife) })
}

// postpone queues a proof that arrived over the rate limit. It must not be dropped: an attacker could use up a
// machine's tokens with a few forgeries from that machine's address, and the honest proof would be lost.
// A full backlog loses a random entry, so a forger cannot choose which one.
func (x *Exchange) postpone(proof packet) {
	if len(x.limits.backlog) == 0 {
		x.limits.backlogAt = x.now.Add(backlogDelay)
	}

	proof.payload = slices.Clone(proof.payload)
	if len(x.limits.backlog) < maxBacklog {
		x.limits.backlog = append(x.limits.backlog, proof)
		return
	}

	x.counts[CountEntriesDisplaced]++
	x.limits.backlog[x.random(maxBacklog)] = proof
}

// verifyBacklog verifies queued proofs. It stops when half of the total's tokens are left, and keeps those for new
// proofs from sources that are within their rate limit.
func (x *Exchange) verifyBacklog() {
	verify := &x.limits.verify
	done := 0
	for _, proof := range x.limits.backlog {
		if verify.total.Tokens(x.now, verify.rate) <= totalBurst/2 {
			break
		}
		verify.total.Take(x.now, verify.rate)
		proof.hasToken = true
		x.handleProof(proof)
		done++
	}

	x.limits.backlog = slices.Delete(x.limits.backlog, 0, done)
	x.limits.backlogAt = x.now.Add(backlogDelay)
}
