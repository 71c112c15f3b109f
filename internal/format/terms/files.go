package terms

import "strings"

// Names of the executor's files. Under systemd, the executor runs in a unit of its own, the root unit, which has its
// own folders. Elsewhere, these files are in the node's state directory.
const (
	TrustedKeysFile = "trusted-keys" // keys that may sign bundles
	KeyFleetsFile   = "key-fleets"   // the fleets in which each of those keys counts
	KeyHistoryFile  = "key-history"  // keys that were ever trusted, so that an old invite cannot undo a key's removal
	SignersFile     = "signers"      // the version of the fleet's signer list that TrustedKeysFile follows
	KeysLockFile    = "keys.lock"    // locked while a process changes the trusted keys
	BundleDir       = "bundle"       // unpacked bundles and the last result
)

// UnlistedDrift begins a machine's drift if that has only files which have stayed without an entry.
// No attempt changes those files, so only another list or a person ends such drift.
const UnlistedDrift = "no longer listed: "

// IsRepairableDrift reports whether a machine has drift that applying its bundle again may end.
func IsRepairableDrift(drift string) bool {
	return drift != "" && !strings.HasPrefix(drift, UnlistedDrift)
}
