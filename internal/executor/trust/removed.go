package trust

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/system/durable"
)

// The key history is a file with fingerprints of signing keys, beside the file of trusted keys. It has nothing to do
// with "pacectl history". A key that is in the history, but is not trusted now, counts as removed.
// Two things add keys by themselves: an invite, and the signer list, which names the keys that the whole fleet trusts.
// Neither adds a removed key again.

// TrustOnce trusts the signing key of a fleet's invite, unless that key was trusted before and has been removed.
// It may be called repeatedly, and returns false without an error only for a removed key.
// Invites stay in settings and install scripts, so a restart or an upgrade must not undo the removal.
func (h Home) TrustOnce(ctx context.Context, fleet string, key signed.Key) (trusted bool, err error) {
	if err := h.makeKeysFolder(); err != nil {
		return false, err
	}
	if trusted, err = h.addKeyOnce(fleet, key); err != nil || !trusted {
		return false, err
	}
	return true, h.systemctl(ctx, "start", SocketUnit)
}

// addKeyOnce changes the files for TrustOnce.
func (h Home) addKeyOnce(fleet string, key signed.Key) (trusted bool, err error) {
	unlock := h.lockKeys()
	defer unlock()

	keys, err := h.Keys()
	if err != nil {
		return false, err
	}
	history, err := h.history()
	if err != nil {
		return false, err
	}

	fingerprint := key.Fingerprint()
	wasRemoved := slices.Contains(history, fingerprint) && signed.IndexKey(keys, fingerprint) < 0
	if wasRemoved {
		return false, nil
	}
	if err := h.addKey(fleet, key); err != nil {
		return false, err
	}
	// Add the key to the history now. Then it counts as removed even if somebody deletes it with an editor.
	return true, h.addToHistory(fingerprint)
}

// HasRemoved reports whether this machine's administrator, or its signer list, has removed a key that is not trusted
// now. It is only for choosing advice, so a file that cannot be read counts as empty.
func (h Home) HasRemoved(fingerprint string) bool {
	history, _ := h.history()
	following, _ := h.Following()
	_, removedByList := following.Removed[fingerprint]
	return removedByList || slices.Contains(history, fingerprint)
}

// RemovedKeys returns the fingerprints of the keys that count as removed.
func (h Home) RemovedKeys() ([]string, error) {
	state, err := h.trustState()
	isTrusted := func(fingerprint string) bool { return signed.IndexKey(state.keys, fingerprint) >= 0 }
	return slices.DeleteFunc(state.history, isTrusted), err
}

// ForgetFleetKeys drops the keys that an invite or a signer list has named. Unlike removed keys, they can come back.
//
// A restore calls it. Say this machine left the fleet in May, and the fleet removed mallory's key in June. The machine
// still trusts that key, and is about to get all of the fleet's secrets.
func (h Home) ForgetFleetKeys() error {
	unlock := h.lockKeys()
	defer unlock()

	old, err := h.trustState()
	if err != nil {
		return err
	}

	isInHistory := func(key signed.Key) bool { return slices.Contains(old.history, key.Fingerprint()) }
	keys := slices.DeleteFunc(slices.Clone(old.keys), isInHistory)
	if len(keys) == len(old.keys) {
		return nil
	}
	if err := h.writeKeys(keys); err != nil {
		return err
	}

	wasTrusted := func(fingerprint string) bool { return signed.IndexKey(old.keys, fingerprint) >= 0 }
	return h.writeHistory(slices.DeleteFunc(old.history, wasTrusted))
}

// TrustOnly trusts key in a fleet, and drops all other keys. Unlike removed keys, a signer list can bring them back.
func (h Home) TrustOnly(ctx context.Context, fleet string, key signed.Key) error {
	if err := h.ForgetFleetKeys(); err != nil {
		return err
	}
	if err := h.writeKeys(nil); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return h.trustIn(ctx, fleet, key)
}

// ErrHistoryUnreadable means that the file key-history exists, but cannot be read.
var ErrHistoryUnreadable = errors.New("cannot tell which keys were removed")

func (h Home) historyFile() string {
	return filepath.Join(filepath.Dir(h.KeysFile), terms.KeyHistoryFile)
}

// history returns the fingerprints of the keys that an invite or a signer list has added, or that were removed.
func (h Home) history() ([]string, error) {
	data, err := os.ReadFile(h.historyFile())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %w", ErrHistoryUnreadable, err)
	}
	return strings.Fields(string(data)), nil
}

func (h Home) addToHistory(fingerprint string) error {
	history, err := h.history()
	if err != nil || slices.Contains(history, fingerprint) {
		return err
	}
	return h.writeHistory(append(history, fingerprint))
}

func (h Home) writeHistory(history []string) error {
	text := strings.Join(history, "\n") + "\n"
	return durable.WriteFileAtomic(h.historyFile(), []byte(text), 0o644, nil)
}
