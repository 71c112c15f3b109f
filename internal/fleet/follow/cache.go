package follow

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/statedir"
)

const (
	snapshotFile = "snapshot"
	// saveEvery limits how often ordinary changes are saved. After a crash, a voter sends them again.
	saveEvery = time.Minute
)

// State returns the snapshot that a closed learner left in dir, or nil if there is none.
func State(dir string) ([]byte, error) {
	data, err := os.ReadFile(filepath.Join(dir, snapshotFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return data, err
}

// Install replaces the snapshot in dir. A demoted voter uses it to keep its state.
func Install(dir string, noSync bool, failpoint func(string), snapshot []byte) error {
	if err := statedir.MakeFolder(dir); err != nil {
		return err
	}
	if err := statedir.SweepTemp(dir); err != nil {
		return err
	}

	path := filepath.Join(dir, snapshotFile)
	if noSync {
		if err := os.WriteFile(path+".new", snapshot, 0o600); err != nil {
			return err
		}
		return os.Rename(path+".new", path)
	}
	return statedir.WriteFileAtomic(path, snapshot, 0o600, func(step string) {
		if failpoint != nil {
			failpoint("follow.snapshot." + step)
		}
	})
}

// load reads the cache. Damage is an error, because starting again from the approval could trust a removed voter.
func load(dir, fleetID string) (*fleet.State, error) {
	data, err := State(dir)
	if data == nil || err != nil {
		return fleet.New(), err
	}

	state, err := fleet.Restore(data)
	if err == nil && state.View().FleetID() != fleetID {
		err = fmt.Errorf("it belongs to fleet %q, not %q", state.View().FleetID(), fleetID)
	}

	path := filepath.Join(dir, snapshotFile)
	switch {
	case errors.Is(err, fleet.ErrFormatNewer):
		return nil, fmt.Errorf("%s is from a later version: %w", path, err)
	case err != nil:
		return nil, fmt.Errorf("%w: %s: %v; move %s away to fetch the state again", ErrDamaged, path, err, dir)
	}
	return state, nil
}

// save writes the cache. A failure does not stop following: a machine with a full disk must still learn of removals.
func (l *Learner) save() {
	err := Install(l.cfg.Dir, l.cfg.NoSync, l.cfg.Failpoint, l.state.View().SnapshotFor(l.cfg.Self))
	l.savedAt = time.Now()
	l.unsaved = err != nil
	if err != nil {
		l.log.Warn("save", "Cannot save the fleet's state. Check the disk. Retrying", "error", err)
	}
}
