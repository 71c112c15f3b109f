package executor

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"pace-node/internal/format/messages"
	"pace-node/internal/system/durable"
)

// stateFile, in Home.Dir, holds the state. Beside it is one folder for each attempt, named by its number.
const stateFile = "state.json"

// saveRetry is the wait between retries to save the state, for example while the disk is full.
const saveRetry = 5 * time.Second

// stateFormat is the format of stateFile.
const stateFormat durable.Format = 1

var errNotLoaded = errors.New("the state is not loaded yet")

// stateStore owns the state: no other code reads or writes its file. It runs no script, and is safe for concurrent use.
//
// A writer takes a copy, changes it, saves it, and then publishes it to the readers. Progress that a restart would
// repeat is published without saving. There is one writer at a time: first applier.loadAndResume, and then the running
// attempt or the holder of applier.betweenAttempts. Copies share their maps and pointers, so a writer must replace
// those, and never change what they hold.
//
// There are two ways to save. Use save if the next step must not happen without a record, such as a reboot.
// Use saveOrRetry if the work must go on anyway: a bundle that has filled the disk still has to be reverted.
type stateStore struct {
	path string
	log  *slog.Logger

	mu        sync.Mutex // guards the next three fields; never held during a write, so a slow disk blocks no reader
	published state
	loadErr   error         // why there is no published state
	changed   chan struct{} // closed and replaced by publish

	writing  sync.Mutex    // guards the file and unsaved
	unsaved  *state        // what saveOrRetry has yet to write, or nil
	retryDue chan struct{} // wakes retrySaves
}

func newStateStore(dir string, log *slog.Logger) *stateStore {
	return &stateStore{
		path:     filepath.Join(dir, stateFile),
		log:      log,
		loadErr:  errNotLoaded,
		changed:  make(chan struct{}),
		retryDue: make(chan struct{}, 1),
	}
}

// load reads the file, for the caller to publish. A missing file is the empty state.
// If load fails, readers get its error until a state is published.
func (st *stateStore) load() (state, error) {
	var s state
	err := durable.ReadJSON(st.path, stateFormat, &s)
	isUnfinished := s.Status.Phase.Running() || s.Status.Phase == messages.Deferred
	if err == nil && isUnfinished && s.Trying == nil {
		err = errors.New("the running bundle is missing")
	}
	if err == nil {
		s.completeLabels()
		return s, nil
	}

	// Starting empty would accept old bundles again, so only the administrator may delete the file.
	return state{}, st.refuse(durable.CannotRead(st.path, err, "to forget earlier bundles, delete it"))
}

// refuse makes readers get err until a state is published. It returns err.
func (st *stateStore) refuse(err error) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.loadErr = err
	return err
}

// isLoaded reports whether a state is published. Once true, it stays true.
func (st *stateStore) isLoaded() bool {
	_, err := st.current()
	return err == nil
}

// current returns a copy of the published state. If the file could not be loaded, it returns the empty state and why.
func (st *stateStore) current() (state, error) {
	s, _, err := st.watch()
	return s, err
}

// watch is current, and also returns a channel that is closed when the next state is published.
func (st *stateStore) watch() (state, <-chan struct{}, error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.published, st.changed, st.loadErr
}

// publish makes s the state that readers get. It does not save s.
func (st *stateStore) publish(s state) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.published = s
	st.loadErr = nil
	close(st.changed)
	st.changed = make(chan struct{})
}

// save returns once s is on disk. After an error, s is not retried.
func (st *stateStore) save(s state) error {
	st.writing.Lock()
	defer st.writing.Unlock()
	return st.writeLocked(s)
}

// saveOrRetry saves s now. If that fails, retrySaves keeps trying until s or a later state is on disk.
func (st *stateStore) saveOrRetry(s state) {
	st.writing.Lock()
	defer st.writing.Unlock()
	err := st.writeLocked(s)
	if err == nil {
		return
	}

	st.log.Error("Cannot save the bundle's progress", "error", err)
	st.unsaved = &s
	select {
	case st.retryDue <- struct{}{}:
	default: // A retry is due already.
	}
}

// hasUnsaved reports whether a state that was given to saveOrRetry would be lost if this process ended.
func (st *stateStore) hasUnsaved() bool {
	st.writing.Lock()
	defer st.writing.Unlock()
	return st.unsaved != nil
}

// retrySaves writes what saveOrRetry could not write. It returns when ctx ends.
func (st *stateStore) retrySaves(ctx context.Context) {
	for {
		var retry <-chan time.Time // Without a timer, an idle process never wakes up.
		if st.hasUnsaved() {
			retry = time.After(saveRetry)
		}

		select {
		case <-ctx.Done():
			return
		case <-st.retryDue:
		case <-retry:
			st.writeUnsaved()
		}
	}
}

// writeUnsaved tries once to write what saveOrRetry could not write.
func (st *stateStore) writeUnsaved() {
	st.writing.Lock()
	defer st.writing.Unlock()
	if st.unsaved != nil {
		_ = st.writeLocked(*st.unsaved) // The first failure was logged.
	}
}

// writeLocked writes the file. The caller holds st.writing.
func (st *stateStore) writeLocked(s state) error {
	if err := durable.WriteJSON(st.path, s, 0o600); err != nil {
		return err
	}
	st.unsaved = nil // A retry must not replace s with an older state.
	return nil
}
