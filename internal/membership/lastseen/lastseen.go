// Package lastseen remembers when, where and with which facts each machine was last seen.
//
// Absence is measured on the fleet's clock, which counts only the time in which the fleet had a leader. That clock
// does not depend on the time of day. Each voter advances its own copy, and adopts another voter's if that is ahead.
// A record holds the clock's value at the last contact, so two voters agree by keeping the higher value.
package lastseen

import (
	"maps"
	"sync"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/async"
)

const (
	// maxTick is the most that the clock advances between two calls of Tick. In a longer gap, the node was frozen.
	maxTick = 20 * time.Second
	// Lag is the most by which two voters differ about one departure. One may notice it later, or copy it later.
	Lag = 2 * time.Minute
)

// Address is where a machine connects from.
type Address struct {
	Host      string // "" if it is unknown
	BehindNAT bool   // Host belongs to a router or a proxy, and not to the machine
}

// Contact is the last contact with a machine.
type Contact struct {
	At    time.Time     // zero if no voter remembers one
	Clock time.Duration // the fleet's clock at that time, or when the machine became a member
	Left  bool          // a voter has watched the machine go offline
	Address
}

// Record is all that is remembered of a machine. The versions are those of the Table at the last change.
type Record struct {
	Contact
	ContactVersion uint64 // a copy from another voter does not change it

	Facts        wire.Facts // read-only
	Reported     time.Time
	FactsVersion uint64

	addressAt time.Time // when Address was last known to be right
}

// Era names a fleet between two recoveries. The clock starts over in each, because lost voters may have seen a machine.
type Era struct {
	Fleet string `json:"fleet"`
	Epoch uint64 `json:"epoch,omitempty"`
}

// Table has a Record for each machine. It is safe for concurrent use.
type Table struct {
	Changed async.Signal // is sent when TakeChanged has more to return

	mu      sync.Mutex
	records map[identity.PublicKey]Record
	changed map[identity.PublicKey]bool
	version uint64      // counts the changes, so that another voter can ask for only the newer ones
	tracked *fleet.View // each of its members has a record

	era     Era
	clock   time.Duration // as of ticked
	ticked  time.Time
	running bool
}

// New returns an empty table.
func New() *Table {
	return &Table{
		Changed: make(async.Signal, 1),
		records: map[identity.PublicKey]Record{}, changed: map[identity.PublicKey]bool{},
	}
}

// Tick advances the clock, and says whether it runs from now on. Call it every ten seconds, and at each change.
func (t *Table) Tick(era Era, running bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.clock = t.clockLocked()
	t.ticked = time.Now()
	t.running = running
	if era == t.era {
		return
	}

	t.era = era
	t.clock = 0
	for key, r := range t.records {
		r.Clock = 0
		r.Left = false
		t.records[key] = r
	}
}

func (t *Table) clockLocked() time.Duration {
	if !t.running {
		return t.clock
	}
	return t.clock + min(time.Since(t.ticked), maxTick)
}

// Clock returns for how long the fleet has had a leader, since its voters began to count.
func (t *Table) Clock() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.clockLocked()
}

// AdoptClock sets the clock forward to that of another voter, or of an earlier run.
func (t *Table) AdoptClock(clock time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.clock += max(clock-t.clockLocked(), 0)
}

// Track starts to count the absence of the members that have no record yet.
func (t *Table) Track(v *fleet.View) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.tracked != nil && v.HasSameKeys(t.tracked) {
		t.tracked = v // Keep no old view in memory.
		return
	}

	t.tracked = v
	for m := range v.ReadMembers() {
		t.records[m.Key] = t.recordLocked(m.Key)
	}
}

// recordLocked returns the record of key. A machine without a record is absent from now on.
func (t *Table) recordLocked(key identity.PublicKey) Record {
	r, found := t.records[key]
	if !found {
		r.Clock = t.clockLocked()
	}
	// The clock may have been behind at the contact. An absence is never longer than the time since that contact.
	if !r.At.IsZero() {
		r.Clock = max(r.Clock, t.clockLocked()-time.Since(r.At))
	}
	return r
}

// Of returns the record of a machine. It does not know whether the machine is still online.
func (t *Table) Of(key identity.PublicKey) Record {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recordLocked(key)
}

// Connected records that a machine is online at an address.
func (t *Table) Connected(key identity.PublicKey, from Address) {
	t.noteContact(key, func(r *Record) {
		r.Left = false
		r.Address = from
	})
}

// Disconnected records that a machine's last session has ended. left is false if this node may be the cause.
func (t *Table) Disconnected(key identity.PublicKey, left bool) {
	t.noteContact(key, func(r *Record) { r.Left = left })
}

func (t *Table) noteContact(key identity.PublicKey, edit func(*Record)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.recordLocked(key)
	edit(&r)
	r.At = time.Now()
	r.addressAt = r.At
	r.Clock = max(r.Clock, t.clockLocked())
	t.version++
	r.ContactVersion = t.version
	t.changeLocked(key, r)
}

func (t *Table) changeLocked(key identity.PublicKey, r Record) {
	t.records[key] = r
	t.changed[key] = true
	t.Changed.Send()
}

// Merge adds a contact that another voter or an earlier run has had. The later contact counts.
func (t *Table) Merge(key identity.PublicKey, other Contact) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.records[key]
	r.Clock = max(r.Clock, other.Clock)
	if other.At.After(r.At) {
		r.At = other.At
		r.Left = other.Left
	}

	// A voter at another site may see a router's address. So of two views of one departure, keep the first.
	if other.Host != "" && (r.Host == "" || other.At.Sub(r.addressAt) > Lag) {
		r.Address = other.Address
		r.addressAt = other.At
	}
	t.changeLocked(key, r)
}

// RestartAbsences counts every absence from now.
func (t *Table) RestartAbsences() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, r := range t.records {
		r.Clock = max(r.Clock, t.clockLocked())
		t.changeLocked(key, r)
	}
}

// TakeChanged returns the machines whose contact may have changed since the last call.
func (t *Table) TakeChanged() (keys []identity.PublicKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key := range t.changed {
		keys = append(keys, key)
	}
	clear(t.changed)
	return keys
}

// Report stores the facts that a machine has sent itself.
func (t *Table) Report(key identity.PublicKey, facts wire.Facts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.putFactsLocked(key, facts, time.Now())
}

// MergeFacts stores facts that come from another voter or an earlier run.
// It skips a copy that is outdated or changes nothing, or the voters would pass it back and forth.
func (t *Table) MergeFacts(key identity.PublicKey, facts wire.Facts, reported time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.records[key]; !reported.Before(old.Reported) && !maps.Equal(facts, old.Facts) {
		t.putFactsLocked(key, facts, reported)
	}
}

func (t *Table) putFactsLocked(key identity.PublicKey, facts wire.Facts, reported time.Time) {
	t.version++
	r := t.recordLocked(key)
	r.Facts = facts
	r.Reported = reported
	r.FactsVersion = t.version
	t.records[key] = r
}

// Version returns the number of the latest change.
func (t *Table) Version() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.version
}

// KeepOnly forgets the machines for which keep returns false.
func (t *Table) KeepOnly(keep func(identity.PublicKey) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tracked = nil
	maps.DeleteFunc(t.records, func(key identity.PublicKey, _ Record) bool { return !keep(key) })
}
