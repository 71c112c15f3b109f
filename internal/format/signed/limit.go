package signed

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/format/selector"
	"pace-node/internal/util/lazy"
)

// A limited key signs only bundles and commands for "pacectl run", and only for machines with certain labels.
// Labels, secrets and lists of trusted keys need a key without a limit. So a limited key cannot give itself more
// machines.

// Limit is the labels that a machine needs to obey a key, each as KEY=VALUE. An empty Limit restricts nothing.
// As in any selector, two values of one label are alternatives.
type Limit []string

// limitWord matches a KEY=VALUE that needs no escapes in a file of trusted keys.
// VALUE has no control or other invisible characters (\pC), spaces (\pZ), double quotes or backslashes.
var limitWord = lazy.Regexp(`^[A-Za-z0-9._-]+=[^\pC\pZ"\\]+$`)

// Check returns an error unless l has only labels.
func (l Limit) Check() error {
	for _, word := range l {
		if !limitWord().MatchString(word) {
			return fmt.Errorf("%.80q cannot limit a key: use LABEL=VALUE, without spaces or quotes", word)
		}
	}
	if !validSelector(l) {
		return fmt.Errorf("a key's limit has at most %d labels and %d bytes", selector.MaxWords, selector.MaxBytes)
	}
	return nil
}

func (l Limit) String() string { return strings.Join(l, " ") }

// Includes reports whether a machine with these labels is within the limit.
func (l Limit) Includes(labels map[string]string) bool {
	return len(l) == 0 || selector.Matches(l, selector.Machine{Labels: labels})
}

// Covers reports whether only, a bundle's selector, stays within the limit, whichever labels the machines get later.
//
// The limit "env=staging env=test" covers the selector "env=staging role=web". It does not cover "role=web", or
// "env=staging env=production". It does not cover a selector that names a machine, because that machine may have
// other labels.
func (l Limit) Covers(only []string) bool {
	isMachineName := func(word string) bool { return !selector.IsFilter(word) }
	namesMachines := slices.ContainsFunc(only, isMachineName)
	if len(l) > 0 && namesMachines {
		return false
	}

	// The selector must restrict each label of the limit, and only to values that the limit allows.
	for _, label := range l {
		key, _, _ := strings.Cut(label, "=")
		isForOtherLabel := func(word string) bool { return !strings.HasPrefix(word, key+"=") }
		values := slices.DeleteFunc(slices.Clone(only), isForOtherLabel)
		hasOtherValue := slices.ContainsFunc(values, func(w string) bool { return !slices.Contains(l, w) })
		if len(values) == 0 || hasOtherValue {
			return false
		}
	}
	return true
}

// LimitOf returns the limit of the key with this fingerprint. It is empty if keys lacks that key.
func LimitOf(keys []Key, fingerprint string) Limit {
	if at := IndexKey(keys, fingerprint); at >= 0 {
		return keys[at].Only
	}
	return nil
}

// Unlimited returns the keys that may sign labels, secrets and signer lists.
func Unlimited(keys []Key) []Key {
	return slices.DeleteFunc(slices.Clone(keys), func(k Key) bool { return len(k.Only) > 0 })
}

// KeyProofNamespace marks a signature as one for a KeyProof.
const KeyProofNamespace Namespace = "pace-key-proof"

// KeyProof shows the leader that a limited login has a limited key. No machine acts on it, and nothing stores it.
type KeyProof struct {
	Fleet     string `json:"fleet"`
	Challenge int64  `json:"challenge"` // as the leader has sent it
}

// Sign returns the signed document.
func (p KeyProof) Sign(key ssh.Signer) (string, error) {
	document, err := SignDocument(KeyProofNamespace, p, key)
	return string(document), err
}
