package follow

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
)

// A Source only collects the commits. Each learner's stream has a Follower, which sends them when the Source wakes it.

const (
	// The backlog holds the most recent commits. A learner that is further behind gets a snapshot.
	backlogEntries = 2048
	backlogBytes   = 8 << 20

	// A commit is hidden if learners get nothing of it but the new revision number.
	// A hidden commit waits for hiddenDelay times the number of learners, and later commits share its write.
	// For example, each of 1,000 learners gets one write every 10 seconds.
	// So hidden commits cost about 100 writes a second in a fleet of any size.
	hiddenDelay = 10 * time.Millisecond

	// Other commits are visible, and go out at once. After burstCommits in quick succession, as when many machines
	// join, visible commits wait too: burstDelay times the number of learners, but at most maxBurstDelay.
	burstCommits  = 16
	burstDelay    = 2 * time.Millisecond
	maxBurstDelay = 2 * time.Second

	// An encoded snapshot is reused until it is snapshotReuse revisions old.
	snapshotReuse = 128
)

// SourceConfig supplies the content of heartbeats.
type SourceConfig struct {
	Term   func() uint64                // raft's current term
	Leader func() (id, endpoint string) // empty during an election
	// Silent is the time since this voter heard a leader. Once it reaches HeartbeatEvery, learners try other voters.
	Silent func() time.Duration
	// Started is when the node started. Heartbeats count from it, like the node's other timers. It is optional.
	Started time.Time
}

// Source sends a voter's commits to its learners. Its methods are safe for concurrent use.
type Source struct {
	cfg       SourceConfig
	snapshots async.KeyedLock[string]     // by learner; held while that learner gets a snapshot
	lastSpan  atomic.Pointer[encodedSpan] // the latest push that stands for several commits, for Followers to reuse

	// mu guards the fields below. The caller of each unexported method holds it, except for snapshotFor.
	mu        sync.Mutex
	view      *fleet.View
	digest    func() [32]byte // hashes the learners' part of view, for them to verify their copy; computed once
	backlog   []*entry        // the commits up to view, oldest first
	published int             // total size of all entries so far
	flushed   entry           // the newest entry that all learners were woken for
	followers map[string]*Follower
	shared    *encodedSnapshot // the snapshot that new learners share; may be nil
	closed    bool

	// All learners share the timers, so that an idle voter wakes up once per heartbeat.
	heartbeat *time.Timer
	flush     *time.Timer // nil unless a commit is waiting
	flushAt   time.Time
	burst     limit.Bucket
}

// entry is a commit, encoded once for all learners.
type entry struct {
	revision uint64
	offset   int    // Source.published before this entry
	public   []byte // the push for all learners, or nil if they do not get the command
	subject  string // the learner that the command is about, if only that learner may see the command
	private  []byte // the push that subject gets instead of public

	// If the command only adds one learner, or updates that learner's description, then no learner gets the command.
	// They all get record instead, and public and private are nil.
	learner string // the id of the added or updated learner
	record  []byte // its new entry in the member list; nil if nothing has changed that learners see
}

// NewSource returns a Source with an empty state. Register Publish with the voter's store before that store opens,
// so that the Source also gets the commands that the store replays.
func NewSource(cfg SourceConfig) *Source {
	cfg.Started = cmp.Or(cfg.Started, time.Now())
	s := &Source{cfg: cfg, view: fleet.New().View(), followers: map[string]*Follower{}}
	s.heartbeat = time.AfterFunc(HeartbeatEvery, s.SendHeartbeat)
	s.heartbeat.Stop() // The first learner starts it.
	return s
}

// Publish takes each applied command with the state after it, in order. It waits for no learner.
// A nil command means that a snapshot replaced the state.
func (s *Source) Publish(command []byte, view *fleet.View, result fleet.Result) {
	s.mu.Lock()
	defer s.mu.Unlock()

	previous := s.view
	s.view = view

	commit := &entry{revision: view.Revision(), offset: s.published}
	if command == nil || view.Epoch() != previous.Epoch() {
		// No commands lead to this state, so learners need a new snapshot.
		s.backlog = nil
		s.shared = nil
	} else {
		commit.encode(command, previous, view, result)
		s.append(commit)
	}

	if subject := s.followers[commit.subject]; subject != nil && !isOnlyAsked(previous, view, commit.subject) {
		subject.wake.Send()
	}
	mayHaveRemoved := command == nil || view.Len() < previous.Len() || result.Changed.Has(fleet.ChangedRevocations)
	if mayHaveRemoved {
		s.markRemoved()
	}

	// Learners see the commit if they get its command or a member record, or need a snapshot because of it.
	needsSnapshot := len(s.backlog) == 0 // The backlog was cleared above.
	visible := commit.public != nil || commit.record != nil || needsSnapshot
	if visible { // A hidden commit changes nothing that the digest covers, so the old digest stays valid.
		s.digest = sync.OnceValue(view.Digest)
	}
	s.wakeWithin(s.commitDelay(visible))
}

// isOnlyAsked reports whether a commit has queued a learner for an operator. The learner has nothing to do about that,
// so it gets that commit with the next write, which is mostly the job's result.
func isOnlyAsked(previous, view *fleet.View, learner string) bool {
	before, _ := previous.Member(learner)
	after, _ := view.Member(learner)
	hasSameValues := after.Provision.ConfigDigest == before.Provision.ConfigDigest // A result may share the commit.
	return after.Provision.Asked && !before.Provision.Asked && hasSameValues
}

// commitDelay returns how long a commit may wait for others to share its write. It counts a visible commit against
// the burst.
func (s *Source) commitDelay(visible bool) time.Duration {
	learners := time.Duration(len(s.followers))
	if !visible {
		return learners * hiddenDelay
	}

	delay := min(learners*burstDelay, maxBurstDelay)
	if delay == 0 {
		return 0 // There are no learners.
	}
	if s.burst.Take(time.Now(), limit.Rate{Burst: burstCommits, Every: delay}) { // still within the burst
		return 0
	}
	return delay
}

// wakeWithin wakes all learners after delay, or earlier if they would otherwise fall out of the backlog.
func (s *Source) wakeWithin(delay time.Duration) {
	due := time.Now().Add(delay)
	// This measures only the commits that the learners were not woken for yet.
	backlogHalfFull := s.exceeds(&s.flushed, backlogEntries/2, backlogBytes/2)

	switch {
	case delay == 0 || backlogHalfFull:
		s.wakeAll()
	case s.flush == nil:
		s.flushAt = due
		s.flush = time.AfterFunc(delay, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.wakeAll()
		})
	case due.Before(s.flushAt):
		s.flushAt = due
		s.flush.Reset(delay)
	}
}

// encode fills in what learners get of a command that has turned previous into view.
func (e *entry) encode(command []byte, previous, view *fleet.View, result fleet.Result) {
	// public is the command without the parts that are only for voters, or an empty command if learners get nothing.
	public, subject := fleet.ForLearners(command)
	if subject == "" { // A command for one learner is the most frequent one, and never has a record.
		if e.learner, e.record = view.LearnerRecord(previous, command); e.learner != "" {
			return
		}
	}

	push := wire.CommandPush{Epoch: view.Epoch(), Prev: previous.Revision(), Revision: e.revision, Bytes: command}
	if subject != "" {
		e.subject = subject
		e.private = push.Append(nil)
	}

	// The commit is hidden if the other learners would get only an empty command.
	// A command for one learner is hidden too, unless it changes the member list.
	onlyForSubject := subject != "" && !result.Changed.Has(fleet.ChangedMembers)
	onlyForVoters := fleet.IsEmptyCommand(public)
	hidden := onlyForSubject || onlyForVoters
	raisesFormat := view.FormatInUse() != previous.FormatInUse()
	if !hidden || raisesFormat { // Learners must apply a command in a new data format, to raise their format too.
		push.Bytes = public
		e.public = push.Append(nil)
	}
}

// pushFor returns the push for a learner, or nil if that learner does not get the command.
// For nil, the Follower sends only the new revision, and e.record if there is one.
func (e *entry) pushFor(learner string) []byte {
	if learner == e.subject {
		return e.private
	}
	return e.public
}

// markRemoved ends the streams of former members at the current revision.
func (s *Source) markRemoved() {
	for _, f := range s.followers {
		if f.removedAt == 0 && !s.view.IsMember(f.id, f.key) {
			f.removedAt = s.view.Revision()
			f.wake.Send()
		}
	}
}

func (s *Source) append(e *entry) {
	s.backlog = append(s.backlog, e)
	s.published += len(e.public) + len(e.private) + len(e.record)
	for s.exceeds(s.backlog[0], backlogEntries, backlogBytes) {
		s.backlog = s.backlog[1:] // Followers may still read the array, so nothing in it is overwritten.
	}
}

// exceeds reports whether the commits from e on are over one of the limits.
func (s *Source) exceeds(e *entry, entries uint64, size int) bool {
	return s.view.Revision()-e.revision >= entries || s.published-e.offset > size
}

func (s *Source) wakeAll() {
	if s.flush != nil {
		s.flush.Stop()
	}
	s.flush = nil
	s.flushed = entry{revision: s.view.Revision(), offset: s.published}

	for _, f := range s.followers {
		f.wake.Send()
	}
}

// SendHeartbeat sends all learners a heartbeat now. Call it when the leader changes.
func (s *Source) SendHeartbeat() {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, f := range s.followers {
		f.heartbeatDue.Store(true)
	}
	s.wakeAll()
	if len(s.followers) > 0 {
		s.planHeartbeat()
	}
}

func (s *Source) planHeartbeat() { s.heartbeat.Reset(async.UntilNext(s.cfg.Started, HeartbeatEvery)) }

// Close ends every Follower.Loop after its current pushes. It does not wait, because a learner may read slowly.
func (s *Source) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.closed = true
	s.heartbeat.Stop()
	s.wakeAll()
	clear(s.followers)
}

// encodedSnapshot is a snapshot as a list of pushes, encoded on first use.
type encodedSnapshot struct {
	view   *fleet.View
	pushes func() [][]byte
}

// snapshotFor returns a snapshot from which the backlog leads to the current state.
//
// The result of provisioning a learner is only for that learner, so a learner with such a result gets its own snapshot.
// New learners have no result, and share one snapshot. That snapshot may be from before a learner's approval.
// The learner then gets its approval from the backlog, like any later commit.
func (s *Source) snapshotFor(learner string) *encodedSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()

	// The age counts revisions. The backlog must still hold every commit after the shared snapshot.
	maxAge := uint64(min(snapshotReuse, len(s.backlog)))
	if s.shared == nil || s.view.Revision()-s.shared.view.Revision() > maxAge {
		s.shared = newSnapshot(s.view, "") // for no particular learner
	}

	if m, _ := s.shared.view.Member(learner); m.Provision.IsZero() {
		return s.shared
	}
	return newSnapshot(s.view, learner)
}

func newSnapshot(view *fleet.View, learner string) *encodedSnapshot {
	encode := func() [][]byte { return encodeSnapshot(view, learner) }
	return &encodedSnapshot{view: view, pushes: sync.OnceValue(encode)}
}

func encodeSnapshot(view *fleet.View, learner string) (pushes [][]byte) {
	parts := slices.Collect(slices.Chunk(view.SnapshotFor(learner), batchBytes))
	for i, part := range parts {
		chunk := wire.SnapshotChunk{
			Epoch:    view.Epoch(),
			Revision: view.Revision(),
			Index:    uint32(i),
			Count:    uint32(len(parts)),
			Bytes:    part,
		}
		pushes = append(pushes, chunk.Append(nil))
	}
	return pushes
}
