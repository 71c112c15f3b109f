package power

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// flushTimeout limits the wait for a disk that hangs. A slow disk needs far less to write all of a system's cache.
	flushTimeout = 5 * time.Minute
	// testTimeout limits the wait in TestDisks, so that a slow disk does not keep a script from starting.
	testTimeout = 3 * time.Second
)

var (
	errSlow  = errors.New("it has not answered yet")
	errHangs = fmt.Errorf("it did not answer within %s", flushTimeout)
)

// Flush writes all cached data to the local disks, so that it survives a power cut.
//
// Unlike sync(2), Flush skips network mounts. Flushing a mount whose server is down hangs, and cannot be interrupted.
// Flush also skips what this account may not flush. An error means that a disk has failed, is full or hangs.
func (System) Flush() error { return flushAll(localVolumes(), flushVolume) }

// BadDisks names the volumes that could not be flushed before a change began.
type BadDisks struct {
	Failed []string `json:"failed,omitempty"`
	Slow   []string `json:"slow,omitempty"` // these may hang, or may only be busy
}

// TestDisks flushes the local disks before a change, for FlushDespite.
// isOnDisk is true if that has certainly written all that was in folder.
func (System) TestDisks(folder string) (bad BadDisks, isOnDisk bool) {
	bad, isFlushed := testDisksFor(folder, localVolumes(), flushVolume)
	return bad, isFlushed && flushIsLikeFsync(folder)
}

// FlushDespite is like Flush, but ignores the disks that were bad before the change, and returns those that still are.
// It never ignores a disk that holds the system, or one of the folders in needed.
func (s System) FlushDespite(bad BadDisks, needed []string) (ignored []string, err error) {
	return flushDespite(bad, localVolumes(), flushVolume, func() error { return s.FlushNeeded(needed) })
}

// FlushNeeded flushes only the disks that hold the system, or one of the folders in needed.
func (System) FlushNeeded(needed []string) error {
	for _, folder := range slices.Concat(systemFolders(), needed) {
		if err := flushAll([]string{folder}, flushFolder); err != nil {
			return err
		}
	}
	return nil
}

// flushFolder flushes the volume that holds a folder, or would hold it.
func flushFolder(folder string) error {
	volume := volumeOf(folder)
	if volume == "" {
		return nil
	}
	err := flushVolume(volume)
	if parent := filepath.Dir(folder); errors.Is(err, fs.ErrNotExist) && parent != folder {
		return flushFolder(parent)
	}
	return err
}

func testDisksFor(folder string, volumes []string, flush func(volume string) error) (bad BadDisks, isOnDisk bool) {
	var isFlushed atomic.Bool
	bad = testDisks(volumes, func(volume string) error {
		err := flush(volume)
		if err == nil && holds(volume, folder) {
			isFlushed.Store(true)
		}
		return err
	})
	return bad, isFlushed.Load()
}

func testDisks(volumes []string, flush func(volume string) error) (bad BadDisks) {
	failures := flushEach(volumes, flush, testTimeout)
	for _, volume := range slices.Sorted(maps.Keys(failures)) {
		if errors.Is(failures[volume], errSlow) {
			bad.Slow = append(bad.Slow, volume)
		} else {
			bad.Failed = append(bad.Failed, volume)
		}
	}
	return bad
}

func flushDespite(
	bad BadDisks, volumes []string, flush func(volume string) error, flushNeeded func() error,
) (ignored []string, err error) {
	// Linux reports a lost write only once. So the needed folders come first, if an error may be ignored.
	if len(bad.Failed) > 0 {
		if err := flushNeeded(); err != nil {
			return nil, err
		}
	}

	failures := flushEach(volumes, flush, flushTimeout)
	ignoresSlow := false
	for _, volume := range volumes {
		failure := failures[volume]
		stillHangs := errors.Is(failure, errHangs) && slices.Contains(bad.Slow, volume)
		switch {
		case failure == nil:
		case stillHangs || slices.Contains(bad.Failed, volume):
			ignored = append(ignored, volume)
			ignoresSlow = ignoresSlow || stillHangs
		default:
			err = errors.Join(err, fmt.Errorf("%s: %w", volume, failure))
		}
	}
	if err == nil && ignoresSlow && len(bad.Failed) == 0 {
		err = flushNeeded()
	}
	return ignored, err
}

func flushAll(volumes []string, flush func(volume string) error) error {
	_, err := flushDespite(BadDisks{}, volumes, flush, nil)
	return err
}

// flushEach flushes all volumes at once, so that a bad one does not keep the others waiting.
// It returns the errors by volume.
func flushEach(volumes []string, flush func(volume string) error, timeout time.Duration) map[string]error {
	var mu sync.Mutex
	var all sync.WaitGroup
	failures := map[string]error{}
	for _, volume := range volumes {
		all.Go(func() {
			if err := flushOne(volume, flush, timeout); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failures[volume] = err
			}
		})
	}
	all.Wait()
	return failures
}

// flushing is a flush that has begun. It cannot be interrupted.
type flushing struct {
	began time.Time
	done  chan struct{}
	err   error
}

// abandoned has the *flushing of each volume that has outlasted its caller. The next caller collects its result.
// So no error is lost, and a disk that hangs costs flushTimeout only once.
var abandoned sync.Map

func flushOne(volume string, flush func(volume string) error, timeout time.Duration) error {
	if earlier, exists := abandoned.Load(volume); exists {
		if err := earlier.(*flushing).await(volume, timeout); err != nil {
			return err
		}
	}

	f := &flushing{began: time.Now(), done: make(chan struct{})}
	go func() {
		defer close(f.done)
		if err := flush(volume); isDiskError(err) { // Other errors, such as missing permissions, only skip the volume.
			f.err = err
		}
	}()
	return f.await(volume, timeout)
}

func (f *flushing) await(volume string, timeout time.Duration) error {
	hangsAt := f.began.Add(flushTimeout)
	select {
	case <-f.done:
	case <-time.After(min(timeout, time.Until(hangsAt))):
	}

	select {
	case <-f.done:
		abandoned.CompareAndDelete(volume, f)
		return f.err
	default:
		abandoned.Store(volume, f)
	}
	if time.Now().Before(hangsAt) {
		return errSlow
	}
	return errHangs
}
