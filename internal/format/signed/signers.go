package signed

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/util/lazy"
)

// SignersNamespace is for a SignerList.
const SignersNamespace Namespace = "pace-signers"

// MaxSigners limits SignerList.Keys. A machine reads all keys before it knows whether it trusts the list.
// Without a limit, a forged list could keep the machine busy.
const MaxSigners = 100

// SignerList is one version of the list of keys that may sign for a fleet.
// A limited key signs only for machines with certain labels (Key.Only), and can never sign this list.
// A signed version is one line of JSON, followed by its signature.
type SignerList struct {
	Fleet    string `json:"fleet"`
	Number   int    `json:"number"`             // from 1
	Previous string `json:"previous,omitempty"` // the ID of the version before
	Keys     []Key  `json:"keys"`
	// Removed has the fingerprint of every key that was ever removed, with the time of its removal in Unix seconds.
	// A removed key never returns.
	// Each version lists all removals, so a machine can skip versions, and an invite needs only one version's ID.
	Removed map[string]int64 `json:"removed,omitempty"`

	ID     string `json:"-"` // SHA-256 of the JSON line and its newline, in hex
	Signer string `json:"-"` // the fingerprint of the key that signed this version
	Signed string `json:"-"` // the line and its signature
}

var fingerprintPattern = lazy.Regexp(`^SHA256:[A-Za-z0-9+/]{43}$`)

// ValidFingerprint reports whether text has the form of Key.Fingerprint.
func ValidFingerprint(text string) bool { return fingerprintPattern().MatchString(text) }

// ParseSignerList verifies the signature of one version, but not that anybody trusts its signer.
func ParseSignerList(signed string) (list SignerList, err error) {
	if list.Signer, err = VerifyDocument(SignersNamespace, []byte(signed), &list); err != nil {
		return SignerList{}, err
	}
	line := signed[:strings.IndexByte(signed, '\n')+1] // the JSON line, without the signature
	list.ID = fmt.Sprintf("%x", sha256.Sum256([]byte(line)))
	list.Signed = signed

	if len(Unlimited(list.Keys)) == 0 || len(list.Keys) > MaxSigners {
		return SignerList{}, fmt.Errorf("it must have a key without a limit, and at most %d keys", MaxSigners)
	}
	badKey := errors.New("it has a key that is empty, repeated or removed")
	seen := map[string]bool{}
	for _, key := range list.Keys {
		if key.PublicKey == nil {
			return SignerList{}, badKey
		}
		fingerprint := key.Fingerprint()
		if seen[fingerprint] || list.Removes(fingerprint) {
			return SignerList{}, badKey
		}
		seen[fingerprint] = true
	}
	for fingerprint := range list.Removed {
		if !ValidFingerprint(fingerprint) {
			return SignerList{}, errors.New("it has an invalid fingerprint")
		}
	}
	return list, nil
}

// Has reports whether a key is in the list.
func (l SignerList) Has(fingerprint string) bool { return IndexKey(l.Keys, fingerprint) >= 0 }

// Removes reports whether this version or an earlier one has removed a key.
func (l SignerList) Removes(fingerprint string) bool {
	_, removed := l.Removed[fingerprint]
	return removed
}

// Changes says which keys l removes and adds, compared with the version before. Removals come first, because the
// audit log cuts a long entry.
func (l SignerList) Changes(previous SignerList) (changes []string) {
	names := map[string]string{}
	for _, key := range previous.Keys {
		names[key.Fingerprint()] = key.Comment
	}

	for _, fingerprint := range slices.Sorted(maps.Keys(l.Removed)) {
		if !previous.Removes(fingerprint) {
			changes = append(changes, "removed "+cmp.Or(names[fingerprint], fingerprint))
		}
	}
	for _, key := range l.Keys {
		if !previous.Has(key.Fingerprint()) {
			change := "added " + cmp.Or(key.Comment, key.Fingerprint())
			if len(key.Only) > 0 {
				change += " only for " + key.Only.String()
			}
			changes = append(changes, change)
		}
	}
	return changes
}

// checkAfter returns why l is not the successor of previous, which is zero for the first version.
func (l SignerList) checkAfter(previous SignerList) error {
	authority := previous     // the version whose keys may sign l
	if previous.Number == 0 { // The first version signs itself, which proves nothing. See Chain.
		authority = l
	}

	switch {
	case l.Number != previous.Number+1 || l.Previous != previous.ID:
		return errors.New("it does not follow the version before")
	case !authority.Has(l.Signer):
		return fmt.Errorf("it was signed with %s, which is not a signer", l.Signer)
	case len(LimitOf(authority.Keys, l.Signer)) > 0:
		return fmt.Errorf("it was signed with %s, which is a limited key", l.Signer)
	}

	positions := map[string]int{} // in l.Keys, by fingerprint
	for at, key := range l.Keys {
		positions[key.Fingerprint()] = at
	}
	for _, key := range previous.Keys {
		at, stays := positions[key.Fingerprint()]
		switch {
		case !stays && !l.Removes(key.Fingerprint()):
			// Machines would still trust the key, although operators no longer see it in the list.
			return errors.New("it leaves out a key without removing it")
		case stays && l.Keys[at].Comment != key.Comment:
			// An operator who removes a signer by its name could then remove the wrong key.
			return errors.New("it renames a key")
		case stays && !slices.Equal(l.Keys[at].Only, key.Only):
			return errors.New("it changes a key's limit")
		}
	}
	for fingerprint, removedAt := range previous.Removed {
		if !l.Removes(fingerprint) || l.Removed[fingerprint] != removedAt {
			return errors.New("it changes an earlier removal")
		}
	}
	return nil
}

// Chain is all versions of a fleet's SignerList, oldest first. A valid chain alone proves nothing, because anybody can
// create one. First find a version whose ID you already know, or that a trusted key has signed. Trust only that version
// and the later ones.
type Chain []SignerList

// ParseChain verifies that each version is for the fleet, and is signed with a key of the version before.
func ParseChain(fleet string, versions []string) (chain Chain, err error) {
	for _, signed := range versions {
		if chain, err = chain.extend(fleet, signed); err != nil {
			return nil, err
		}
	}
	return chain, nil
}

func (c Chain) extend(fleet, signed string) (Chain, error) {
	list, err := ParseSignerList(signed)
	if err == nil && list.Fleet != fleet {
		err = errors.New("it is for another fleet")
	}
	if err == nil {
		err = list.checkAfter(c.Latest())
	}
	if err != nil {
		return nil, fmt.Errorf("version %d of the signer list is invalid: %w", len(c)+1, err)
	}
	return append(c, list), nil
}

// Latest returns the last version, or the zero value.
func (c Chain) Latest() SignerList {
	if len(c) == 0 {
		return SignerList{}
	}
	return c[len(c)-1]
}

// Index returns the position of the version with this ID, or -1.
func (c Chain) Index(id string) int {
	return slices.IndexFunc(c, func(list SignerList) bool { return list.ID == id })
}

// Signed returns what ParseChain reads.
func (c Chain) Signed() (versions []string) {
	for _, list := range c {
		versions = append(versions, list.Signed)
	}
	return versions
}

// Sign returns the chain with one more version, which adds keys and removes others.
// remove maps the fingerprint of each key to remove to the time of its removal, in Unix seconds.
func (c Chain) Sign(fleet string, add []Key, remove map[string]int64, key ssh.Signer) (Chain, error) {
	latest := c.Latest()
	next := SignerList{Fleet: fleet, Number: latest.Number + 1, Previous: latest.ID, Removed: map[string]int64{}}
	maps.Copy(next.Removed, remove)
	maps.Copy(next.Removed, latest.Removed) // A key that was removed before keeps its earlier time.

	for _, candidate := range slices.Concat(latest.Keys, add) {
		if _, removed := remove[candidate.Fingerprint()]; !removed && !next.Has(candidate.Fingerprint()) {
			next.Keys = append(next.Keys, candidate)
		}
	}

	signed, err := SignDocument(SignersNamespace, next, key)
	if err != nil {
		return nil, err
	}
	// Clip makes extend copy the chain, so that it cannot write into the caller's array.
	return slices.Clip(c).extend(fleet, string(signed))
}
