package downloads

import (
	"cmp"
	"slices"
)

// This file chooses a neighbour: a learner of the same site that has the bundle, and can pass it on.

const (
	// MaxUploads is how many machines download from one neighbour at once.
	MaxUploads = 3
	// maxLocal limits a site's downloads from neighbours, because its machines may all share one Wi-Fi channel.
	maxLocal = 16

	// maxFailures is how many machines in a row may fail to download from a neighbour before it is no longer used.
	maxFailures = 2
	// maxTries is how many neighbours a machine tries before it uses only voters.
	maxTries = 3
	// isolatedAfter is how many neighbours must have been given up, while none works, for a site to count as isolated.
	isolatedAfter = 2
)

// record is how downloads from one neighbour have ended, as the downloading machines report it.
// A machine that lies can only make its own site download from voters.
type record struct {
	worked   bool
	failures int // in a row
}

type neighbour struct {
	record
	id      string
	uploads int
}

// neighbours are the learners of one site that have one bundle.
type neighbours struct {
	usable    []*neighbour
	givenUp   int
	anyWorked bool // a usable one has worked before
}

func (n *neighbours) add(candidate *neighbour) {
	if candidate.failures >= maxFailures {
		n.givenUp++
		return
	}
	n.usable = append(n.usable, candidate)
	if candidate.worked {
		n.anyWorked = true
	}
}

// isolated reports whether the site's machines seem unable to reach each other, as on a guest Wi-Fi.
func (n *neighbours) isolated() bool { return n.givenUp >= isolatedAfter && !n.anyWorked }

// canHelp reports whether a machine has a neighbour left to try, even a busy one.
// tried has the ids of the neighbours that have failed for that machine.
func (n *neighbours) canHelp(tried []string) bool {
	isUntried := func(other *neighbour) bool { return !slices.Contains(tried, other.id) }
	return len(tried) < maxTries && slices.ContainsFunc(n.usable, isUntried)
}

// choose returns the best neighbour with room that is not in tried, or nil.
func (n *neighbours) choose(tried []string) (best *neighbour) {
	// After a failure, a machine spends its remaining tries on neighbours that have worked for others, if it can.
	untriedAndWorked := func(other *neighbour) bool { return other.worked && !slices.Contains(tried, other.id) }
	mustHaveWorked := len(tried) > 0 && slices.ContainsFunc(n.usable, untriedAndWorked)

	for _, candidate := range n.usable {
		if slices.Contains(tried, candidate.id) || candidate.uploads >= MaxUploads {
			continue
		}
		if mustHaveWorked && !candidate.worked {
			continue
		}
		if best == nil || candidate.compare(best) < 0 {
			best = candidate
		}
	}
	return best
}

// compare orders neighbours, best first.
func (n *neighbour) compare(other *neighbour) int {
	return cmp.Or(
		cmp.Compare(n.failures, other.failures),
		cmp.Compare(n.uploads, other.uploads),
		cmp.Compare(n.id, other.id),
	)
}

// neighboursWith returns the site's neighbours for the bundle with this digest.
func (s *site) neighboursWith(digest string) *neighbours {
	if s.neighbours[digest] == nil {
		s.neighbours[digest] = &neighbours{}
	}
	return s.neighbours[digest]
}

// surveySources counts the running downloads from neighbours, for each site and for each neighbour.
// It then adds the voters and the neighbours to each site in t.sites. Other sites need no source, and are skipped.
func (t *Tracker) surveySources(machines map[string]Machine) {
	uploads := map[string]int{}
	for _, d := range t.downloads {
		if d.Neighbour != "" {
			uploads[d.Neighbour]++
			t.site(d.site).local++
		}
	}

	for _, m := range machines {
		s := t.sites[m.Site]
		if s == nil {
			continue
		}

		switch {
		case m.Voter:
			s.voters = append(s.voters, m.ID)
		case m.Stored != "": // m has the bundle with this digest.
			s.neighboursWith(m.Stored).add(&neighbour{record: t.records[m.ID], id: m.ID, uploads: uploads[m.ID]})
		}
	}
}
