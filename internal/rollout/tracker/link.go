package tracker

import "time"

// This file shares a site's link between downloads.

const (
	// maxOnLink is how many downloads may cross one link at once. With two, each shows whether the other is slow.
	maxOnLink = 2
	// slowFactor is how many times slower than the other download on its link a download must be to lose its place.
	slowFactor = 4

	// ProgressInterval is how often the leader must call Progress for each download.
	ProgressInterval = 5 * time.Second
	// measureTime is when a download's speed is known, because it has reported twice.
	measureTime = 2*ProgressInterval + ProgressInterval/2
	// StuckAfter is how long a download may receive nothing. In that time, its machine can give up on two voters.
	StuckAfter = 3 * time.Minute
)

// download is a running download.
type download struct {
	Download
	site        string
	crossesLink bool
	yielded     bool // it was cancelled, and has not ended yet

	began            time.Time
	progressed       time.Time // when bytes last arrived
	previous, latest sample    // the last two reports that differ
}

// sample is a machine's report of how many bytes its download still needs.
type sample struct {
	at   time.Time
	left int64
}

// Progress records how many bytes a machine's download still needs. 0 means that the machine does not know yet.
func (t *Tracker) Progress(now time.Time, id string, left int64) {
	d := t.downloads[id]
	if d == nil || left <= 0 || left > d.Bundle.Size || left == d.latest.left {
		return
	}

	if left < d.latest.left {
		d.progressed = now
	}
	d.previous = d.latest
	d.latest = sample{at: now, left: left}
}

// speed returns the recent bytes per second. It falls towards 0 while no report shows progress.
func (d *download) speed(now time.Time) float64 {
	if d.previous.left <= d.latest.left {
		return 0
	}
	return float64(d.previous.left-d.latest.left) / max(now.Sub(d.previous.at), time.Second).Seconds()
}

// lagsBehind reports whether d is far slower than other, and would also finish later.
func (d *download) lagsBehind(other *download, now time.Time) bool {
	own := d.speed(now)
	others := other.speed(now)
	finishesLater := float64(d.latest.left)*others >= float64(other.latest.left)*own
	return slowFactor*own < others && finishesLater
}

// yielder returns the download that must give up its place on the link, or nil.
func (s *site) yielder(now time.Time) *download {
	if len(s.link) < maxOnLink {
		return nil
	}
	older, newer := s.link[0], s.link[1]

	switch {
	case older.yielded || newer.yielded || now.Sub(newer.began) < measureTime || len(s.queue) == 0:
		return nil
	case older.lagsBehind(newer, now):
		return older
	case newer.lagsBehind(older, now):
		return newer
	}
	return nil
}
