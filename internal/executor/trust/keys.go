package trust

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/bounded"
	"pace-node/internal/util/textfile"
)

// maxKeysFile limits Home.KeysFile, in bytes. That is room for thousands of RSA keys.
const maxKeysFile = 16 << 20

// Keys returns the trusted keys of all fleets; none if the file is missing. To verify a signature, use KeysFor.
// It fails if other accounts can change the file.
func (h Home) Keys() ([]signed.Key, error) {
	data, err := bounded.ReadFile(h.KeysFile, maxKeysFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = h.checkPermissions()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot use the trusted keys: %w", err)
	}

	var keys []signed.Key
	for i, line := range textfile.Lines(data) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		var key signed.Key
		if err := key.UnmarshalText([]byte(line)); err != nil {
			return nil, fmt.Errorf("%s line %d: %w", h.KeysFile, i+1, err)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// Trust lets key sign bundles for this machine, and starts the root unit's socket, if any. It is safe to repeat.
// The key counts in the fleet that the next call of BindKeys names, and in those that it already has.
// It refuses a key that the fleet has removed, or that this machine already trusts with a limit.
// A key that the signer list limits gets that limit.
// The error wraps fs.ErrPermission if this account may not change the keys.
func (h Home) Trust(ctx context.Context, key signed.Key) error { return h.trustIn(ctx, nextFleet, key) }

func (h Home) trustIn(ctx context.Context, fleet string, key signed.Key) error {
	if err := h.makeKeysFolder(); err != nil {
		return err
	}

	unlock := h.lockKeys()
	err := h.addKey(fleet, key)
	unlock()
	if err != nil {
		return err
	}
	return h.systemctl(ctx, "start", SocketUnit)
}

// addKey adds key to KeysFile, and lets it count in a fleet. The caller holds the lock of the keys.
func (h Home) addKey(fleet string, key signed.Key) error {
	if err := signed.CheckKeyType(key); err != nil {
		return err
	}
	if err := h.checkNotRemoved(key); err != nil {
		return err
	}
	keys, err := h.Keys()
	if err != nil {
		return err
	}
	following, err := h.Following()
	if err != nil {
		return err
	}
	oldFleets, err := h.keyFleets()
	if err != nil {
		return err
	}

	// A key of another fleet gets this one too, and keeps its limit.
	if only := signed.LimitOf(oldFleets.filter(keys, fleet), key.Fingerprint()); len(only) > 0 {
		return fmt.Errorf("%s signs only for %s, and a key's limit never changes; use another key",
			key.Fingerprint(), only)
	}
	if only, isLimited := following.Limits[key.Fingerprint()]; isLimited {
		key.Only = only
	}

	fleets := maps.Clone(oldFleets)
	if signed.IndexKey(keys, key.Fingerprint()) < 0 {
		keys = append(keys, key)
		fleets[key.Fingerprint()] = nil
	}
	fleets.add(key.Fingerprint(), fleet)
	if err := h.saveKeyFleets(oldFleets, fleets); err != nil {
		return err
	}
	return h.writeKeys(keys)
}

// Distrust removes a key. No script that it signed starts afterwards. Removing the last key stops the root unit.
func (h Home) Distrust(ctx context.Context, fingerprint string) error {
	remaining, err := h.removeKey(fingerprint)
	if err != nil || remaining > 0 {
		return err
	}
	return h.systemctl(ctx, "stop", SocketUnit)
}

// removeKey removes a key from KeysFile, and returns how many keys remain.
func (h Home) removeKey(fingerprint string) (remaining int, err error) {
	unlock := h.lockKeys()
	defer unlock()

	keys, err := h.Keys()
	if err != nil {
		return 0, err
	}
	if signed.IndexKey(keys, fingerprint) < 0 {
		return 0, fmt.Errorf("%s is not a trusted key; to list the keys, run: pacectl trust", fingerprint)
	}

	// The history is a file of fingerprints. A key that is in the history but not in KeysFile counts as removed, so
	// neither an invite nor the fleet's signer list adds it again.
	if err := h.addToHistory(fingerprint); err != nil {
		return 0, err
	}
	keys = slices.DeleteFunc(keys, func(k signed.Key) bool { return k.Fingerprint() == fingerprint })
	return len(keys), h.writeKeys(keys)
}

// lockKeys waits until no other process changes the keys. Each change reads the files and writes them whole, so it
// would otherwise bring back a key that another process has just removed.
// Unlock before you call systemctl, which may wait for a root unit that waits for this lock.
//
// If the lock is not available, as on a file system without locks, the change goes on. A removal must work there too.
func (h Home) lockKeys() (unlock func()) {
	unlock, err := durable.Lock(filepath.Join(filepath.Dir(h.KeysFile), terms.KeysLockFile))
	if err != nil {
		return func() {}
	}
	return unlock
}

// makeKeysFolder creates a missing folder of KeysFile for this account only. Its parents get the usual permissions.
func (h Home) makeKeysFolder() error {
	folder := filepath.Dir(h.KeysFile)
	if err := os.MkdirAll(filepath.Dir(folder), 0o755); err != nil {
		return err
	}
	return durable.MakeFolder(folder)
}

func (h Home) writeKeys(keys []signed.Key) error {
	if h.RootUnit && os.Geteuid() != 0 {
		return fmt.Errorf("cannot change %s: %w", h.KeysFile, fs.ErrPermission)
	}
	if len(keys) == 0 { // Without the file, the systemd units do not start.
		return durable.Remove(h.KeysFile)
	}

	var text []byte
	for _, key := range keys {
		line, err := key.MarshalText()
		if err != nil {
			return err
		}
		text = fmt.Appendf(text, "%s\n", line)
	}
	return durable.WriteFileAtomic(h.KeysFile, text, 0o644, nil)
}

func (h Home) systemctl(ctx context.Context, args ...string) error {
	// Do nothing without a root unit, or if systemd is not running, as while an image is being built.
	if _, err := os.Stat("/run/systemd/system"); err != nil || !h.RootUnit {
		return nil
	}
	if out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("saved the keys, but systemctl %s failed: %w: %s",
			strings.Join(args, " "), err, signed.OneLine(string(out)))
	}
	return nil
}
