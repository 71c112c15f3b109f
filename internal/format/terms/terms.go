// Package terms has the values and rules that package executor shares with the rest of the program.
// The executor is the code that runs as root. It imports this small package instead of the packages for the fleet's
// state and the protocol. So a security audit of the executor can leave those packages out.
package terms

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"pace-node/internal/util/lazy"
)

// Names of the executor's files. Under systemd, the executor runs in a unit of its own, the root unit, which has its
// own folders. Elsewhere, these files are in the node's state directory.
const (
	TrustedKeysFile = "trusted-keys" // keys that may sign bundles
	KeyHistoryFile  = "key-history"  // keys that were ever trusted, so that an old invite cannot undo a key's removal
	SignersFile     = "signers"      // the version of the fleet's signer list that TrustedKeysFile follows
	KeysLockFile    = "keys.lock"    // locked while a process changes the trusted keys
	BundleDir       = "bundle"       // unpacked bundles and the last result
)

// MaxClockSkew is how far a workstation's clock may differ from the leader's. It also limits how far a serial, the
// signing time of a bundle or secret, may be ahead of the leader's clock.
const MaxClockSkew = time.Minute

// InFuture reports whether serial is more than MaxClockSkew ahead of now. Both are in Unix seconds.
func InFuture(serial, now int64) bool { return serial > now+int64(MaxClockSkew/time.Second) }

// FormatTime formats a time for a message that compares clocks.
func FormatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

// MaxOrigin limits each text of an Origin, in bytes.
const MaxOrigin = 200

// Origin says where a bundle came from. The operator's workstation signs it with the bundle.
type Origin struct {
	Author      string `json:"author,omitempty"`      // the name that the signer gave; nothing verifies it
	Commit      string `json:"commit,omitempty"`      // git's full hash
	Message     string `json:"message,omitempty"`     // one line
	Uncommitted bool   `json:"uncommitted,omitempty"` // the folder differed from Commit
	Restores    int    `json:"restores,omitempty"`    // for a rollback, the number of the earlier push

	// Tree is git's hash of the pushed folder in Commit. It shows that a checkout includes this push even after a
	// squash, which changes the commits' hashes but not the files.
	// Tree is empty if an earlier commit may have had the same files, as after "git revert". A checkout of that earlier
	// commit would match Tree, although it does not include the push.
	Tree string `json:"tree,omitempty"`
}

// Shortened returns the origin as the fleet's state stores it: with each text cut to MaxOrigin bytes, and without
// control characters.
func (o Origin) Shortened() Origin {
	o.Author = Fit(o.Author, MaxOrigin)
	o.Commit = Fit(o.Commit, MaxOrigin)
	o.Tree = Fit(o.Tree, MaxOrigin)
	o.Message = Fit(o.Message, MaxOrigin)
	return o
}

// MaxSignedLabels limits one signed change of labels, in bytes. A machine verifies each change of its labels itself,
// and all the changes that it needs must fit into one request.
const MaxSignedLabels = 14 << 10

// LabelEdit assigns labels to machines, and removes others. Labels that it does not name stay.
type LabelEdit struct {
	Machines []string          `json:"machines"` // ids
	Assign   map[string]string `json:"assign,omitempty"`
	Remove   []string          `json:"remove,omitempty"` // keys
}

// Keys returns the keys of the labels that e assigns or removes.
func (e LabelEdit) Keys() []string { return append(slices.Sorted(maps.Keys(e.Assign)), e.Remove...) }

// AppliedTo returns the labels that a machine has after the edit. It does not modify the map that it is given.
func (e LabelEdit) AppliedTo(before map[string]string) map[string]string {
	labels := map[string]string{}
	maps.Copy(labels, before)
	maps.Copy(labels, e.Assign)
	for _, key := range e.Remove {
		delete(labels, key)
	}
	return labels
}

var (
	// secretName is compiled on first use, because a count such as {0,62} makes an expression take about 50 kB.
	secretName    = lazy.Regexp(`^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$`)
	windowsDevice = regexp.MustCompile(`^(con|prn|aux|nul|com\d|lpt\d)(\.|$)`)
)

// SecretNameProblem checks that a secret's name is a plain file name on every system. If not, it returns the problem
// and a hint. Otherwise both are "".
// The texts never quote the name, because somebody may have typed the secret's value in place of its name.
func SecretNameProblem(name string) (problem, hint string) {
	switch {
	case !secretName().MatchString(name):
		return "the secret's name is not valid",
			"Use up to 64 lower-case letters and digits, with dots, underscores or hyphens between them."
	case windowsDevice.MatchString(name):
		return "the secret's name means a device on Windows", "Choose another name."
	}
	return "", ""
}

// CheckSecretName returns the SecretNameProblem as an error, or nil.
func CheckSecretName(name string) error {
	if problem, hint := SecretNameProblem(name); problem != "" {
		return fmt.Errorf("%s. %s", problem, hint)
	}
	return nil
}

// ValidGeneratedID reports whether s has the form of a generated id, such as a machine's: 32 lowercase hex digits.
func ValidGeneratedID(s string) bool { return isHex(s, 32) }

// ValidDigest reports whether s is a SHA-256 in hex. It accepts only lowercase, so each digest has one spelling.
func ValidDigest(s string) bool { return isHex(s, 64) }

func isHex(s string, digits int) bool {
	return len(s) == digits && strings.Trim(s, "0123456789abcdef") == ""
}
