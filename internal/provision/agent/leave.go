package agent

// A configuration counts only in the fleet that has sent it. This file keeps it from the scripts of any other fleet,
// and deletes it for a machine that has left.

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"

	"pace-node/internal/system/durable"
)

// deleted is the fleet of the empty configuration that replaces a deleted one. No fleet has this id.
// That configuration still shows that the machine was in another fleet, which keeps its own helper from running.
const deleted = "deleted"

// LockForScripts is LockFiles. It also returns the fleet that has sent the configuration, or "" if that is unknown.
func (a *Agent) LockForScripts(ctx context.Context) (fleetID string, unlock func(), err error) {
	if unlock, err = a.LockFiles(ctx); err != nil {
		return "", nil, err
	}
	text, _, err := a.store.read(currentDir + "/" + manifestFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		unlock()
		return "", nil, err
	}
	var stored manifest
	_ = json.Unmarshal(text, &stored) // A damaged manifest names no fleet.
	return stored.FleetID, unlock, nil
}

// HasFiles reports whether this machine has a configuration from any fleet, even a damaged one.
func (a *Agent) HasFiles() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.store.exists(currentDir) && a.current.FleetID != deleted
}

// Delete deletes the configuration, and the key of an unanswered certificate request.
func (a *Agent) Delete(ctx context.Context) error {
	select {
	case a.disk <- struct{}{}:
		defer func() { <-a.disk }()
	case <-ctx.Done():
		return ctx.Err()
	}

	if a.store.exists(currentDir) {
		if err := a.install(ctx, newManifest(deleted, nil), nil); err != nil {
			return err
		}
	}
	return errors.Join(os.RemoveAll(a.store.path(previousDir)), os.RemoveAll(a.store.path(requestKeyFile)),
		durable.SyncFolder(a.store.dir))
}
