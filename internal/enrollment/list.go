// Package enrollment has both sides of a join request: the leader's waiting list, and the joining machine's checks.
//
// A waiting machine keeps a stream to the leader open, on which it gets "pending" answers and then the decision.
//
// The package does no I/O, and reads no clock. It reads the fleet's state through the type FleetState.
// The caller signs the answers, and adds approved machines to the fleet's state.
package enrollment

import (
	"net/netip"
	"slices"
	"time"

	"pace-node/internal/format/identity"
)

// Anybody who reaches the leader can fill the list, so everything in it is limited.
const (
	// MaxRows limits the waiting join requests. It exceeds the hosts of a /24, so every address there gets a row.
	// The limit for one source address is a setting of the fleet: see ListConfig.PerSource.
	MaxRows = 256
	// maxRejected limits the rejected join requests that the list remembers. The oldest rejection is dropped first.
	maxRejected = 64

	waitingLife = 10 * time.Minute // how long a waiting row stays after its last request or open stream
	decidedLife = time.Hour        // how long a row stays after its approval or rejection
	// repeatEvery is how often "pending" is repeated on an open stream, so that the machine does not give up.
	repeatEvery = time.Minute
)

// RowID identifies a row: one machine's join request in the list.
type RowID struct {
	ID  string
	Key identity.PublicKey
}

// String returns ID@KEY.
func (r RowID) String() string { return identity.FormatIDAndKey(r.ID, r.Key) }

// Decision is the state of a row.
type Decision uint8

// Decisions.
const (
	Waiting  Decision = iota + 1
	Approved          // by an administrator or an invite
	ApprovedAuto
	Rejected
)

func (d Decision) String() string {
	return [...]string{"", "waiting", "approved", "auto", "rejected"}[d]
}

// Row is a join request for display. Escape its text, which comes from a stranger.
type Row struct {
	ID                                string
	Key                               identity.PublicKey
	Name, Platform, Version, Endpoint string
	RaftEndpoint                      string // where the machine would listen as a voter; may be empty
	Source                            netip.Addr
	Age, Heard                        time.Duration // the time since the first request, and since the last contact
	Attempts                          int           // counts the machine's join requests
	Format                            int           // the newest data format that the machine reads
	Decision                          Decision
	EndpointDiffers                   bool      // Endpoint is an address other than Source
	NameTakenBy                       string    // the id of a member that already has Name, or ""
	NameHeard                         time.Time // when that member was last heard
	AutoSince                         time.Time // if auto-approved: when auto-approve was turned on
}

// RowID returns the row's identity.
func (r Row) RowID() RowID { return RowID{ID: r.ID, Key: r.Key} }

// entry is a stored Row.
type entry struct {
	Row
	first    time.Time // the first request
	heard    time.Time // the latest request, or the latest start or end of a stream
	answered time.Time // the latest answer
	decided  time.Time // the approval or rejection

	network netip.Addr // the first request's address for the limit per source; a whole IPv6 /64 counts as one
	streams int        // how many are open

	// challenge is a random value that the machine gets with each "pending" answer. A later request updates the row
	// only if it repeats this value. Each update chooses a new value, so a replayed request cannot update the row.
	challenge [32]byte
}

func (e *entry) waiting() bool  { return e.Decision == Waiting }
func (e *entry) rejected() bool { return e.Decision == Rejected }
func (e *entry) approved() bool { return !e.waiting() && !e.rejected() }
func (e *entry) open() bool     { return e.waiting() && e.streams > 0 }

// due returns when Tick must next act on e. A waiting entry with an open stream then gets another "pending" answer.
// Any other entry then expires.
func (e *entry) due() time.Time {
	switch {
	case e.open():
		return e.answered.Add(repeatEvery)
	case e.waiting():
		return e.heard.Add(waitingLife)
	}
	return e.decided.Add(decidedLife)
}

// ListConfig configures a List.
type ListConfig struct {
	PerSource  func() int          // the setting enrollment.per-source
	LoopbackOK bool                // allows several nodes on one machine (--discovery-loopback)
	Count      func(Counter)       // adds one to a counter
	Refused    func(reason string) // counts a refusal
}

// List holds the join requests of one leadership term, in memory only. It is not safe for concurrent use.
type List struct {
	cfg                  ListConfig
	entries              []*entry  // oldest first
	autoSince, autoUntil time.Time // of auto-approve
}

// NewList returns an empty list.
func NewList(cfg ListConfig) *List { return &List{cfg: cfg} }

func (l *List) find(id RowID) *entry {
	for _, e := range l.entries {
		if e.Key == id.Key && e.ID == id.ID {
			return e
		}
	}
	return nil
}

func (l *List) filter(keep func(*entry) bool) []*entry {
	return slices.DeleteFunc(slices.Clone(l.entries), func(e *entry) bool { return !keep(e) })
}

func (l *List) remove(match func(*entry) bool) { l.entries = slices.DeleteFunc(l.entries, match) }

// Waiting returns the number of undecided rows.
func (l *List) Waiting() (count int) {
	for _, e := range l.entries {
		if e.waiting() {
			count++
		}
	}
	return count
}

// Full reports whether a new join request must evict another one or be refused.
func (l *List) Full() bool { return l.Waiting() >= MaxRows }

// Rows returns the waiting rows and then the decided ones, each oldest first.
// It first removes expired rows, so Tick does not return those later. That is harmless: the caller needs them from Tick
// only to end their streams, and a waiting row expires only if it has no open stream.
func (l *List) Rows(now time.Time) []Row {
	l.expire(now)
	rows := make([]Row, 0, len(l.entries))
	decided := l.filter(func(e *entry) bool { return !e.waiting() })
	for _, e := range append(l.filter((*entry).waiting), decided...) {
		row := e.Row
		row.Age = now.Sub(e.first)
		if e.streams == 0 { // An open stream counts as contact right now.
			row.Heard = now.Sub(e.heard)
		}
		rows = append(rows, row)
	}
	return rows
}

// Opened records an open stream. A waiting row does not expire while it has one.
func (l *List) Opened(now time.Time, id RowID) {
	if e := l.find(id); e != nil {
		e.streams++
		e.heard = now
	}
}

// Closed records the end of a stream.
func (l *List) Closed(now time.Time, id RowID) {
	if e := l.find(id); e != nil && e.streams > 0 {
		e.streams--
		e.heard = now
	}
}

// Challenge returns the challenge for a "pending" answer. It returns false if the row is missing or decided.
func (l *List) Challenge(id RowID) ([32]byte, bool) {
	if e := l.find(id); e != nil && e.waiting() {
		return e.challenge, true
	}
	return [32]byte{}, false
}

// Tick removes and returns expired join requests. It also returns those that are due another "pending" answer.
func (l *List) Tick(now time.Time) (expired, repeat []RowID) {
	for _, e := range l.entries {
		if e.open() && !now.Before(e.due()) {
			e.answered = now
			repeat = append(repeat, e.RowID())
		}
	}
	return l.expire(now), repeat
}

func (l *List) expire(now time.Time) (expired []RowID) {
	l.remove(func(e *entry) bool {
		over := !e.open() && !now.Before(e.due())
		if over && e.waiting() {
			l.cfg.Count(CountRequestsExpired)
			expired = append(expired, e.RowID())
		}
		return over
	})
	return expired
}
