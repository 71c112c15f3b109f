package trust

// A trusted key counts only in the fleets that it came with, so a machine that moves obeys no old signer.
//
// An invite and a signer list name the fleet of their keys. Any other key is unbound at first, such as one from an
// image or an editor. An unbound key counts in any fleet, until BindKeys gives it the machine's fleet.
// The node can ask for that, but only the administrator or a signer list can give a bound key another fleet.

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/system/durable"
)

// keyFleetsFormat is the format of terms.KeyFleetsFile.
const keyFleetsFormat durable.Format = 1

// nextFleet stands for the fleet that BindKeys will name.
const nextFleet = ""

// maxFleetID limits what a hacked node can make root write.
const maxFleetID = 256

// keyFleets has the ids of each key's fleets, by fingerprint. A key without an entry has only nextFleet.
// An entry outlasts its key's line in Home.KeysFile, because a configuration tool may write that line again.
type keyFleets map[string][]string

type savedKeyFleets struct {
	Keys keyFleets `json:"keys"`
}

func (f keyFleets) of(fingerprint string) []string {
	if fleets, hasEntry := f[fingerprint]; hasEntry {
		return fleets
	}
	return []string{nextFleet}
}

func (f keyFleets) isUnbound(fingerprint string) bool {
	return slices.Contains(f.of(fingerprint), nextFleet)
}

func (f keyFleets) counts(fingerprint, fleet string) bool {
	return f.isUnbound(fingerprint) || slices.Contains(f[fingerprint], fleet)
}

// filter returns the keys that count in a fleet.
func (f keyFleets) filter(keys []signed.Key, fleet string) []signed.Key {
	return slices.DeleteFunc(slices.Clone(keys), func(k signed.Key) bool { return !f.counts(k.Fingerprint(), fleet) })
}

// add lets a key count in one more fleet. It never changes a slice, so maps.Clone makes an independent copy of f.
func (f keyFleets) add(fingerprint, fleet string) {
	if fleets := f.of(fingerprint); !slices.Contains(fleets, fleet) {
		f[fingerprint] = slices.Concat(fleets, []string{fleet})
	}
}

// bind replaces nextFleet with a fleet's id, for these keys.
func (f keyFleets) bind(keys []signed.Key, fleet string) {
	isNext := func(id string) bool { return id == nextFleet }
	for _, key := range keys {
		if fingerprint := key.Fingerprint(); f.isUnbound(fingerprint) {
			f[fingerprint] = slices.DeleteFunc(slices.Clone(f[fingerprint]), isNext)
			f.add(fingerprint, fleet)
		}
	}
}

func (f keyFleets) equal(other keyFleets) bool { return maps.EqualFunc(f, other, slices.Equal) }

func (h Home) fleetsFile() string {
	return filepath.Join(filepath.Dir(h.KeysFile), terms.KeyFleetsFile)
}

// spareFleetsFile replaces fleetsFile while that cannot be written, as on a machine with a read-only /etc.
// Under systemd, only root can read it. That is enough, because the root unit verifies all that it runs.
func (h Home) spareFleetsFile() string { return filepath.Join(h.Dir, terms.KeyFleetsFile) }

func (h Home) keyFleets() (keyFleets, error) {
	path := h.fleetsFile()
	if _, err := os.Stat(h.spareFleetsFile()); err == nil {
		path = h.spareFleetsFile()
	}

	var saved savedKeyFleets
	if err := durable.ReadJSON(path, keyFleetsFormat, &saved); err != nil {
		return nil, durable.CannotRead(path, err, "delete it, then check the keys with: sudo pacectl trust")
	}
	if saved.Keys == nil {
		return keyFleets{}, nil
	}
	return saved.Keys, nil
}

// saveKeyFleets writes next, unless it equals old. The caller holds the lock of the keys.
func (h Home) saveKeyFleets(old, next keyFleets) error {
	if next.equal(old) {
		return nil
	}

	saved := savedKeyFleets{Keys: next}
	if err := durable.WriteJSON(h.fleetsFile(), saved, 0o644); err != nil {
		if h.WriteJSON(terms.KeyFleetsFile, saved) != nil {
			return err
		}
		return nil
	}
	if _, err := os.Stat(h.spareFleetsFile()); err != nil {
		return nil
	}
	return durable.Remove(h.spareFleetsFile())
}

// keysAndFleets reads the fleets last. Their file is written first, so a new key is never seen without its fleet.
func (h Home) keysAndFleets() ([]signed.Key, keyFleets, error) {
	keys, err := h.Keys()
	if err != nil || len(keys) == 0 {
		return nil, keyFleets{}, err
	}
	fleets, err := h.keyFleets()
	if err != nil {
		return nil, nil, err
	}
	return keys, fleets, nil
}

// KeysFor returns the trusted keys that count in a fleet. Only these may decide what the machine accepts.
func (h Home) KeysFor(fleet string) ([]signed.Key, error) {
	keys, fleets, err := h.keysAndFleets()
	return fleets.filter(keys, fleet), err
}

// UnboundKeys returns the fingerprints of the keys that BindKeys would bind.
func (h Home) UnboundKeys() (fingerprints []string, err error) {
	keys, fleets, err := h.keysAndFleets()
	for _, key := range keys {
		if fleets.isUnbound(key.Fingerprint()) {
			fingerprints = append(fingerprints, key.Fingerprint())
		}
	}
	return fingerprints, err
}

// BindKeys limits the unbound keys to the fleet that this machine is in for good.
func (h Home) BindKeys(fleet string) error {
	if fleet == nextFleet || len(fleet) > maxFleetID {
		return errors.New("cannot bind the keys, because the fleet's id is invalid")
	}
	return h.editKeyFleets(func(fleets keyFleets, keys []signed.Key) { fleets.bind(keys, fleet) })
}

// BindKeysForNode is BindKeys for the fleet that the node claims. It needs no signature, because it only takes rights
// away. But a hacked node must not save a key for a later fleet, so the claim must agree with the executor's record.
func (v *Verifier) BindKeysForNode(fleet string) error {
	if err := v.CheckRecordedFleet(fleet); err != nil {
		return err
	}
	return v.BindKeys(fleet)
}

// ExcludeEarlierKeys keeps the keys of earlier invites and signer lists out of the fleet that this machine joins next,
// even if nothing says which fleet they came with.
func (h Home) ExcludeEarlierKeys() error {
	history, err := h.history()
	if err != nil {
		return err
	}
	return h.editKeyFleets(func(fleets keyFleets, _ []signed.Key) {
		for _, fingerprint := range history {
			if _, hasEntry := fleets[fingerprint]; !hasEntry {
				fleets[fingerprint] = []string{}
			}
		}
	})
}

// editKeyFleets changes the fleets of the trusted keys, if there are any.
func (h Home) editKeyFleets(edit func(keyFleets, []signed.Key)) error {
	if _, err := os.Stat(h.KeysFile); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	unlock := h.lockKeys()
	defer unlock()

	keys, old, err := h.keysAndFleets()
	if err != nil || len(keys) == 0 {
		return err
	}
	next := maps.Clone(old)
	edit(next, keys)
	return h.saveKeyFleets(old, next)
}
