package follow

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/limit"
)

const (
	snapshotFile = "snapshot"
	// saveEvery limits how often a learner saves changes that are not urgent. After a crash, a voter sends them again.
	saveEvery = time.Minute
)

// State returns the snapshot of the fleet's state that is saved in dir, or nil if there is none.
// The snapshot may lag behind while a Learner runs on dir, because a Learner saves most changes only later.
func State(dir string) ([]byte, error) {
	data, err := os.ReadFile(filepath.Join(dir, snapshotFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return data, err
}

// Install replaces the snapshot in dir. A learner calls it to save its cache. A voter calls it when it is demoted, so
// that it starts as a learner with the state that it had.
// noSync skips fsync, for tests. failpoint is called at each point where a crash test may exit, and may be nil.
func Install(dir string, noSync bool, failpoint func(string), snapshot []byte) error {
	if err := durable.MakeFolder(dir); err != nil {
		return err
	}
	if err := durable.SweepTemp(dir); err != nil {
		return err
	}

	path := filepath.Join(dir, snapshotFile)
	if noSync {
		if err := os.WriteFile(path+".new", snapshot, 0o600); err != nil {
			return err
		}
		return os.Rename(path+".new", path)
	}
	return durable.WriteFileAtomic(path, snapshot, 0o600, func(step string) {
		if failpoint != nil {
			failpoint("follow.snapshot." + step)
		}
	})
}

// load reads the learner's cached state. A damaged cache counts as missing, because the learner can fetch the state
// again from the voters in LearnerConfig.Roster. But a cache from a newer version, or from another fleet, is an error.
func load(cfg *LearnerConfig) (*fleet.State, error) {
	data, err := State(cfg.Dir)
	if data == nil || err != nil {
		return fleet.New(), err
	}

	path := filepath.Join(cfg.Dir, snapshotFile)
	state, err := fleet.Restore(data)
	switch {
	case errors.Is(err, fleet.ErrFormatNewer):
		return nil, fmt.Errorf("%s is from a later version: %w", path, err)
	case err != nil:
		limit.NewLog(cfg.Logger).Warn("load", "This machine's copy of the fleet's state is damaged. Fetching it again",
			"file", path, "error", err)
		return fleet.New(), nil
	case state.View().FleetID() != cfg.FleetID:
		return nil, fmt.Errorf("%w: %s belongs to fleet %q, not %q; move %s away to fetch the state again",
			ErrDamaged, path, state.View().FleetID(), cfg.FleetID, cfg.Dir)
	}
	return state, nil
}

// save writes the cache. After a failure, the learner keeps following its voter, because a machine with a full disk
// must still learn which machines were removed.
func (l *Learner) save() {
	snapshot := l.state.View().SnapshotFor(l.cfg.Self) // the part of the state that this learner may see
	err := Install(l.cfg.Dir, l.cfg.NoSync, l.cfg.Failpoint, snapshot)
	l.savedAt = time.Now() // Also after a failure, so that the retry waits for saveEvery.
	l.unsaved = err != nil
	if err != nil {
		l.log.Warn("save", "Cannot save the fleet's state. Check the disk. Retrying", "error", err)
	}
}
