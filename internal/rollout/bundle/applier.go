package bundle

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"time"

	"pace-node/internal/statedir"
)

// Home.Dir holds stateFile and one numbered folder per run, with filesDir and provisionedDir in it.
const (
	stateFile      = "state.json"
	filesDir       = "bundle"
	provisionedDir = "provisioned"
)

// maxRestarts is how many restarts make a phase fail. It ends the loop when a script always reboots the machine.
const maxRestarts = 3

// unpacked is a verified bundle on disk.
type unpacked struct {
	Header
	Signer string   `json:"signer"` // Header.Key, which JSON leaves out
	Run    int64    `json:"run"`
	Env    []string `json:"env"`
}

// state is saved before each phase begins, so that the phase can start over after a reboot.
type state struct {
	Status   Status            `json:"status"`
	Newest   map[string]Header `json:"newest"` // the newest accepted bundle of each key, by fingerprint
	Good     *unpacked         `json:"good"`   // the last confirmed bundle
	Trying   *unpacked         `json:"trying"`
	Restarts int               `json:"restarts"` // during this phase
}

// applier verifies and runs bundles, in the node or in the root unit. All arguments of its methods may be hostile.
type applier struct {
	Options
	home    Home
	ctx     context.Context // ends with close
	cancel  context.CancelFunc
	running sync.WaitGroup

	starting sync.Mutex // held during start

	mu        sync.Mutex
	loaded    bool
	state     state
	changed   chan struct{} // closed and replaced when state changes
	confirmed chan struct{} // of the current run
}

func newApplier(home Home, o Options) *applier {
	o.ApplyTimeout = cmp.Or(o.ApplyTimeout, 30*time.Minute)
	o.ConfirmTimeout = cmp.Or(o.ConfirmTimeout, 5*time.Minute)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Exec == nil {
		o.Exec = execute
	}
	a := &applier{Options: o, home: home, changed: make(chan struct{})}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	return a
}

func (a *applier) close() {
	a.mu.Lock()
	a.cancel()
	a.mu.Unlock()
	a.running.Wait()
}

func (a *applier) path(run int64, name string) string {
	return filepath.Join(a.home.Dir, strconv.FormatInt(run, 10), name)
}

// current returns the state and a channel that is closed when it changes. The first call resumes an interrupted run.
func (a *applier) current() (state, <-chan struct{}, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.loaded {
		return a.state, a.changed, nil
	}
	var s state
	path := filepath.Join(a.home.Dir, stateFile)
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err == nil && s.Status.Phase.Running() && s.Trying == nil {
		err = errors.New("the running bundle is missing")
	}
	// Starting empty would accept old bundles again, so a person has to decide that.
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return state{}, nil, fmt.Errorf("cannot read %s: %w; to forget earlier bundles, delete it", path, err)
	}
	a.state, a.loaded = s, true
	if s.Status.Phase.Running() {
		s.Restarts++
		a.saveOrLog(s)
		a.launchLocked(s)
	}
	return a.state, a.changed, nil
}

func (a *applier) save(s state) error {
	data, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return statedir.WriteFileAtomic(filepath.Join(a.home.Dir, stateFile), data, 0o600, nil)
}

// saveOrLog reports whether s was saved. A run goes on regardless: a bundle that filled the disk must be undone too.
func (a *applier) saveOrLog(s state) bool {
	err := a.save(s)
	if err != nil {
		a.Log.Error("Cannot save the bundle's progress", "error", err)
	}
	return err == nil
}

func (a *applier) publishLocked(s state) {
	a.state = s
	close(a.changed)
	a.changed = make(chan struct{})
	attributes := []any{"bundle", Version(s.Status.Serial)}
	if s.Status.Error != "" {
		attributes = append(attributes, "error", s.Status.Error, "output", s.Status.Output)
	}
	a.Log.Info("Bundle "+string(s.Status.Phase), attributes...)
}

func (a *applier) launchLocked(s state) {
	confirmed := make(chan struct{}, 1)
	a.confirmed = confirmed
	a.publishLocked(s)
	if a.ctx.Err() == nil {
		a.running.Go(func() { a.run(s, confirmed) })
	}
}

func (a *applier) wait(ctx context.Context, run int64, phase Phase) (Status, error) {
	for {
		s, changed, err := a.current()
		if err != nil || !phase.Running() || s.Status.Run != run || s.Status.Phase != phase {
			return s.Status, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return s.Status, ctx.Err()
		case <-a.ctx.Done():
			return s.Status, a.ctx.Err()
		}
	}
}

func (a *applier) confirm(_ context.Context, run int64) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.state.Status.Run == run && a.state.Status.Phase == Confirming && len(a.confirmed) == 0 {
		a.confirmed <- struct{}{}
	}
	return nil
}

func (a *applier) start(_ context.Context, j job, file io.Reader) error {
	if !a.starting.TryLock() {
		return ErrBusy
	}
	defer a.starting.Unlock()
	s, _, err := a.current()
	if err != nil {
		return err
	}
	if j.Attempt != "" && j.Attempt == s.Status.Attempt && j.Fleet == s.Status.Fleet {
		return nil
	}
	if s.Status.Phase.Running() {
		return ErrBusy
	}
	h, err := ReadHeader(file)
	if err != nil {
		return err
	}
	if err := a.authorize(s, h, j.Fleet); err != nil {
		return err
	}
	run := s.Status.Run + 1
	if err := a.receive(run, h, file, j.Files); err != nil {
		return errors.Join(err, os.RemoveAll(a.path(run, "")))
	}
	newest := map[string]Header{}
	maps.Copy(newest, s.Newest)
	if h.Serial > newest[h.Key].Serial {
		newest[h.Key] = h
	}
	s.Newest = newest
	s.Trying = &unpacked{Header: h, Signer: h.Key, Run: run, Env: j.environment()}
	s.Status = Status{Phase: Applying, Run: run, Attempt: j.Attempt, Fleet: h.Fleet, Serial: h.Serial}
	if s.Good != nil && s.Good.Fleet == h.Fleet {
		s.Status.Current = s.Good.Serial
	}
	if err := a.save(s); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.launchLocked(s)
	return nil
}

// checkTrust returns all trusted keys, or an error if fingerprint is not one of them.
func (a *applier) checkTrust(fingerprint string) ([]Key, error) {
	keys, err := a.home.Keys()
	switch {
	case err != nil:
		return nil, err
	case len(keys) == 0:
		return nil, ErrNoKeys
	case indexKey(keys, fingerprint) < 0:
		return nil, fmt.Errorf("%w: %s; to list this machine's keys, run on it: pacectl trust",
			ErrUntrusted, fingerprint)
	}
	return keys, nil
}

// authorize decides whether this machine may run the bundle with header h.
func (a *applier) authorize(s state, h Header, fleet string) error {
	keys, err := a.checkTrust(h.Key)
	if err != nil {
		return err
	}
	if h.Fleet != fleet {
		return ErrFleet
	}
	same := func(o Header) bool { return o.Fleet == h.Fleet && o.Serial == h.Serial && o.SHA256 == h.SHA256 }
	if s.Good != nil && same(s.Good.Header) {
		return nil // the machine is on this bundle already, even if a newer one failed
	}
	// Removed keys don't count, so a stolen key cannot block its successor with a high serial.
	for _, key := range keys {
		if newest := s.Newest[key.Fingerprint()]; h.Serial <= newest.Serial && !same(newest) {
			return fmt.Errorf("%w: this machine already had %s; to sign it again, run: pacectl push",
				ErrOlder, Version(newest.Serial))
		}
	}
	return nil
}

// receive fills the folder of a run. It parses the archive only after verifying its own copy.
func (a *applier) receive(run int64, h Header, file io.Reader, provisioned map[string][]byte) error {
	if err := errors.Join(statedir.MakeFolder(a.home.Dir), os.RemoveAll(a.path(run, ""))); err != nil {
		return err
	}
	if err := os.MkdirAll(a.path(run, provisionedDir), 0o700); err != nil {
		return err
	}
	archive, err := os.Create(a.path(run, "archive"))
	if err != nil {
		return err
	}
	defer os.Remove(archive.Name())
	defer archive.Close()
	if err := h.CopyArchive(archive, file); err != nil {
		return err
	}
	if err := unpack(io.NewSectionReader(archive, 0, h.Size), a.path(run, filesDir)); err != nil {
		return err
	}
	if findScript(a.path(run, filesDir), "apply", runtime.GOOS) == "" {
		return fmt.Errorf("the bundle has no script for %s; add apply, or for Windows apply.ps1", runtime.GOOS)
	}
	var q quota
	for name, data := range provisioned {
		err := q.add(name, true, int64(len(data)))
		if err == nil {
			err = createFile(filepath.Join(a.path(run, provisionedDir), name), 0o600, bytes.NewReader(data))
		}
		if err != nil {
			return fmt.Errorf("cannot copy the provisioned files: %w", err)
		}
	}
	return syncFolders(a.path(run, ""))
}

// run takes s through its phases. If the applier is closed, the current phase stays on disk for the next start.
func (a *applier) run(s state, confirmed <-chan struct{}) {
	for s.Status.Phase.Running() {
		if s.Status.Phase == Reverting {
			a.revert(&s)
		} else if err := a.advance(&s, confirmed); err != nil {
			s.Status.Phase, s.Status.Error = Reverting, err.Error()
		}
		if a.ctx.Err() != nil {
			return
		}
		s.Status.Error, s.Restarts = head(oneLine(s.Status.Error), maxError), 0
		if a.saveOrLog(s) && !s.Status.Phase.Running() {
			a.removeAllBut(s.Good)
		}
		a.mu.Lock()
		a.publishLocked(s)
		a.mu.Unlock()
	}
}

// advance moves s from Applying to Confirming, or from Confirming to Applied.
func (a *applier) advance(s *state, confirmed <-chan struct{}) (err error) {
	if s.Restarts >= maxRestarts {
		return fmt.Errorf("apply was interrupted by %d restarts", s.Restarts)
	}
	if s.Status.Phase == Applying {
		s.Status.Output, err = a.runScript(s.Trying, "apply")
		s.Status.Phase = Confirming
		return err
	}
	select {
	case <-confirmed:
		s.Good, s.Trying = s.Trying, nil
		s.Status.Phase, s.Status.Current = Applied, s.Good.Serial
		return nil
	case <-time.After(a.ConfirmTimeout):
		return fmt.Errorf("no voter answered within %s after apply", a.ConfirmTimeout)
	case <-a.ctx.Done():
		return a.ctx.Err()
	}
}

// revert runs the failed bundle's undo, then the previous bundle's apply, and moves s to Failed.
func (a *applier) revert(s *state) {
	failed, status := s.Trying, &s.Status
	s.Trying, status.Phase = nil, Failed
	if s.Restarts >= maxRestarts {
		status.Error += fmt.Sprintf("; going back was interrupted by %d restarts", s.Restarts)
		status.Current = 0
		return
	}
	try := func(b *unpacked, script, prefix string) bool {
		output, err := a.runScript(b, script)
		if err != nil {
			status.Error += "; " + prefix + err.Error()
			section := "\n--- " + prefix + script + " ---\n" + tail(output, maxOutput/4)
			status.Output = tail(status.Output+section, maxOutput)
		}
		return err == nil
	}
	try(failed, "undo", "")
	if s.Good != nil && s.Good.Fleet == failed.Fleet && !try(s.Good, "apply", "the previous ") {
		status.Current = 0
	}
}

// removeAllBut deletes the folders of all runs except that of keep, which may be nil. The next run retries failures.
func (a *applier) removeAllBut(keep *unpacked) {
	entries, _ := os.ReadDir(a.home.Dir)
	for _, entry := range entries {
		path := filepath.Join(a.home.Dir, entry.Name())
		if entry.Name() != stateFile && (keep == nil || path != a.path(keep.Run, "")) {
			os.RemoveAll(path)
		}
	}
}
