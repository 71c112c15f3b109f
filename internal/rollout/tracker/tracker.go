// Package tracker decides when each machine downloads a bundle. It is pure.
//
// A site is a group of machines that share one link to the voters. Only a few downloads cross that link at once.
// Otherwise each would be too slow to finish, and the site's machines could not answer the leader.
package tracker

import (
	"cmp"
	"slices"
	"time"

	"pace-node/internal/fleet"
)

// Machine is a machine that answers the leader.
type Machine struct {
	ID     string
	Site   string
	Voter  bool
	Stored string // the digest of a bundle file that it has, or ""
}

// Request asks that a machine get a bundle.
type Request struct {
	ID     string
	Bundle fleet.Bundle
}

// Download is a request that may start now.
type Download struct {
	Request
}

// Step is what the leader does next. It must call End for each download that it starts, also after a cancellation.
type Step struct {
	Start []Download
	Yield []string // the ids of machines whose download is cancelled to make room; that is no failure
	Stuck []string // the ids of machines whose download is cancelled because no bytes arrive
}

// Tracker is the leader's memory of downloads. The zero value is ready to use.
type Tracker struct {
	downloads map[string]*download // by machine id
	yields    map[string]int       // how often each machine has had to make room
	sites     map[string]*site     // as of the last call of Next; only those with downloads or requests
}

// site is the state of one site during a step.
type site struct {
	name        string
	link        []*download // those that cross the link, oldest first
	queue       []Request   // those that cannot start yet
	queuedSince time.Time   // since when it has had no room
}

// Next starts as many of the requests as there is room for, in their order. The others are the sites' queues.
// The caller repeats a request at each step, until it starts or is no longer wanted.
func (t *Tracker) Next(now time.Time, machines map[string]Machine, requests []Request) (step Step) {
	if t.downloads == nil {
		t.downloads = map[string]*download{}
		t.yields = map[string]int{}
	}
	before := t.sites
	t.survey()

	requests = slices.Clone(requests)
	slices.SortStableFunc(requests, func(a, b Request) int { return cmp.Compare(t.yields[a.ID], t.yields[b.ID]) })
	for _, request := range requests {
		m, answers := machines[request.ID]
		if !answers || t.downloads[m.ID] != nil {
			continue
		}

		s := t.site(m.Site)
		if d := t.admit(now, s, m, request); d != nil {
			t.downloads[m.ID] = d
			step.Start = append(step.Start, d.Download)
		} else {
			s.queue = append(s.queue, request)
		}
	}

	for _, s := range t.sites {
		if len(s.queue) > 0 {
			s.queuedSince = s.queueStart(now, before[s.name])
		}
		if d := s.yielder(now); d != nil {
			d.yielded = true
			t.yields[d.ID]++
			step.Yield = append(step.Yield, d.ID)
		}
	}
	for id, d := range t.downloads {
		if now.Sub(d.progressed) >= StuckAfter {
			step.Stuck = append(step.Stuck, id)
		}
	}
	return step
}

// queueStart returns since when the site has had no room. earlier is the site at the previous step, or nil.
func (s *site) queueStart(now time.Time, earlier *site) time.Time {
	switch {
	case earlier != nil && len(earlier.queue) > 0:
		return earlier.queuedSince
	case len(s.link) > 0:
		return s.link[0].began
	}
	return now
}

// survey sorts the running downloads into sites.
func (t *Tracker) survey() {
	t.sites = map[string]*site{}
	for _, d := range t.downloads {
		if d.crossesLink {
			s := t.site(d.site)
			s.link = append(s.link, d)
		}
	}
	for _, s := range t.sites {
		slices.SortFunc(s.link, func(a, b *download) int {
			return cmp.Or(a.began.Compare(b.began), cmp.Compare(a.ID, b.ID))
		})
	}
}

func (t *Tracker) site(name string) *site {
	if t.sites[name] == nil {
		t.sites[name] = &site{name: name}
	}
	return t.sites[name]
}

// admit returns the download for a request, or nil if the request must wait.
func (t *Tracker) admit(now time.Time, s *site, m Machine, request Request) *download {
	d := &download{Download: Download{Request: request}, site: s.name, began: now, progressed: now}
	if m.Voter || m.Stored == request.Bundle.Digest { // A voter fetches each bundle by itself, right after the push.
		return d
	}

	if len(s.link) >= maxOnLink {
		return nil
	}
	d.crossesLink = true
	s.link = append(s.link, d)
	return d
}

// End records that a machine's download has ended.
func (t *Tracker) End(id string) { delete(t.downloads, id) }

// Pushed forgets what was learned about machines during earlier rollouts.
func (t *Tracker) Pushed() { clear(t.yields) }

// Status is what the tracker knows about one machine.
type Status struct {
	Downloading time.Duration // for how long; 0 if it is not downloading
	Left        int64         // bytes that its download still needs; 0 if unknown
	Queued      time.Duration // for how long its site has had a queue; 0 if it is downloading
}

// Status describes the machine with this id, which is at the named site.
func (t *Tracker) Status(now time.Time, id, site string) Status {
	if d := t.downloads[id]; d != nil {
		return Status{Downloading: max(now.Sub(d.began), time.Nanosecond), Left: d.latest.left}
	}
	if s := t.sites[site]; s != nil && len(s.queue) > 0 {
		return Status{Queued: now.Sub(s.queuedSince)}
	}
	return Status{}
}
