package downloads

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"pace-node/internal/fleet"
)

// office is a site whose downloads share one link equally. A download from a neighbour takes a second.
// A machine keeps what it has fetched when its download is cancelled.
type office struct {
	tracker  Tracker
	now      time.Time
	speed    int64 // of the link, in bytes per second
	isolated bool

	machines map[string]Machine
	wanted   []Request
	fetched  map[string]int64 // by machine id
	shared   int64            // bytes of the large files that each machine has from an earlier push
	carried  int64            // by the link
}

func newOffice(speed int64) *office {
	return &office{now: time.Unix(1, 0), speed: speed, machines: map[string]Machine{}, fetched: map[string]int64{}}
}

// add adds machines that need a bundle.
func (o *office) add(count int, bundle fleet.Bundle) {
	for range count {
		id := fmt.Sprintf("m%02d", len(o.machines))
		o.machines[id] = Machine{ID: id, Site: "office"}
		o.wanted = append(o.wanted, Request{ID: id, Bundle: bundle})
	}
}

// left returns what a machine reports. It finds the pieces that it has only once it has the bundle's file.
func (o *office) left(r Request) int64 {
	left := r.Bundle.TotalSize() - o.fetched[r.ID]
	if o.fetched[r.ID] >= r.Bundle.Size {
		left -= o.shared
	}
	return left
}

// second lets one second pass.
func (o *office) second() {
	step := o.tracker.Next(o.now, o.machines, o.wanted)
	for _, id := range slices.Concat(step.Preempt, step.Stuck) {
		o.tracker.End(o.now, id, Aborted)
	}
	o.now = o.now.Add(time.Second)

	var onLink []*download
	for _, id := range slices.Sorted(maps.Keys(o.tracker.downloads)) {
		switch d := o.tracker.downloads[id]; {
		case d.crossesLink:
			onLink = append(onLink, d)
		case o.isolated:
			o.tracker.End(o.now, id, NeighbourFailed)
		default:
			o.complete(d)
		}
	}

	for _, d := range onLink {
		bytes := min(o.speed/int64(len(onLink)), o.left(d.Request))
		o.fetched[d.ID] += bytes
		o.carried += bytes
		if left := o.left(d.Request); left <= 0 {
			o.complete(d)
		} else if o.now.Sub(d.began)%ProgressInterval == 0 {
			o.tracker.Progress(o.now, d.ID, left)
		}
	}
}

func (o *office) complete(d *download) {
	o.tracker.End(o.now, d.ID, Complete)
	o.machines[d.ID] = Machine{ID: d.ID, Site: "office", Stored: d.Bundle.Digest}
	o.wanted = slices.DeleteFunc(o.wanted, func(r Request) bool { return r.ID == d.ID })
}

// await returns how long it takes until all machines that need a bundle have it.
func (o *office) await(t *testing.T, bundle fleet.Bundle) time.Duration {
	t.Helper()
	began := o.now
	for slices.ContainsFunc(o.wanted, func(r Request) bool { return r.Bundle == bundle }) {
		if o.second(); o.now.Sub(began) > 24*time.Hour {
			t.Fatal("the downloads never end")
		}
	}
	return o.now.Sub(began)
}

func TestLargeFilesCrossALinkOnceAtAnySpeed(t *testing.T) {
	for name, test := range map[string]struct {
		bundle fleet.Bundle
		shared int64
	}{
		"200 MB":                     {bundle: fleet.Bundle{Size: 30_000, LargeSize: 200e6}},
		"16 GB":                      {bundle: fleet.Bundle{Size: 2e6, LargeSize: 16e9}},
		"a large archive":            {bundle: fleet.Bundle{Size: 60e6, LargeSize: 140e6}},
		"a change in a file of 5 GB": {bundle: fleet.Bundle{Size: 40e6, LargeSize: 5e9}, shared: 4.9e9},
	} {
		test.bundle.Digest = "digest"
		needed := test.bundle.TotalSize() - test.shared

		worst := 0.0
		for seconds := int64(1); seconds < 1500; seconds += 1 + seconds/5 { // for one copy
			o := newOffice(needed / seconds)
			o.shared = test.shared
			o.add(10, test.bundle)
			o.await(t, test.bundle)

			copies := float64(o.carried) / float64(needed)
			worst = max(worst, copies)
			if copies > 1.3 {
				t.Errorf("%s in %d seconds: %.2f copies cross the link", name, seconds, copies)
			}
		}
		t.Logf("%s: at most %.2f copies", name, worst)
	}
}

func TestHotfixDoesNotWaitForAVideo(t *testing.T) {
	const speed = 2_500_000
	video := fleet.Bundle{Serial: 1, Digest: "video", Size: 1e6, LargeSize: 5e9}
	film := fleet.Bundle{Serial: 2, Digest: "film", Size: 1e6, LargeSize: 5e9}
	hotfix := fleet.Bundle{Serial: 3, Digest: "hotfix", Size: 1e6}

	for name, fillLink := range map[string]func(*office){
		"one video":  func(o *office) { o.add(5, video) },
		"two videos": func(o *office) { o.add(5, video); o.add(5, film) },
		"each machine needs its own copy": func(o *office) {
			o.isolated = true
			o.add(8, video)
			for len(o.wanted) > 6 {
				o.second()
			}
		},
	} {
		o := newOffice(speed)
		fillLink(o)
		for range 10 * 60 {
			o.second()
		}

		o.add(3, hotfix)
		if took := o.await(t, hotfix); took > time.Minute {
			t.Errorf("%s: the hotfix takes %s", name, took)
		}
		o.await(t, video)
		o.await(t, film)
		t.Logf("%s: %.1f GB cross the link", name, float64(o.carried)/1e9)
	}
}

func TestTimeOfADownloadAddsUpOverItsTries(t *testing.T) {
	video := fleet.Bundle{Digest: "video", Size: 1e6, LargeSize: 5e9}
	o := newOffice(1e6)
	o.add(2, video)
	for range 120 {
		o.second()
	}
	o.tracker.End(o.now, "m00", Aborted)
	o.tracker.Next(o.now, o.machines, o.wanted)

	for id := range o.machines { // m01 has queued, apart from its trials.
		if spent := o.tracker.Status(o.now, id, "office").Spent; spent.Waited < 115*time.Second {
			t.Errorf("%s has spent %+v", id, spent)
		}
	}
}

func TestNewDiskStartsWithoutTheOldOnesDownload(t *testing.T) {
	o := newOffice(1e6)
	o.add(2, fleet.Bundle{Digest: "video", Size: 1e6, LargeSize: 5e9})
	for range 120 {
		o.second()
	}
	o.tracker.End(o.now, "m00", Aborted)

	o.tracker.Forget("m00")
	for id, isKept := range map[string]bool{"m00": false, "m01": true} {
		if spent := o.tracker.Status(o.now, id, "office").Spent; (spent != Spent{}) != isKept {
			t.Errorf("%s has spent %+v", id, spent)
		}
	}
}
