package api

import (
	"pace-node/internal/format/clip"
	"pace-node/internal/util/redact"
	"pace-node/internal/util/slicesx"
)

// SecretRequest sets a secret.
type SecretRequest struct {
	Signed     string `json:"signed"`               // the signed file, which has the name, the value and the selector
	Recipients string `json:"recipients,omitempty"` // a signed.Recipients; set if the operator typed the selector
	Now        bool   `json:"now,omitempty"`        // its machines skip the bundle's ready script
}

// SecretRef names a secret.
type SecretRef struct {
	Name string `json:"name"`
}

// Remains names a machine's files that may still hold a secret which the machine has deleted.
type Remains struct {
	Machine string   `json:"machine,omitempty"` // its name; the leader sets it
	Paths   []string `json:"paths,omitempty"`   // the first few
	Count   int      `json:"count,omitempty"`   // of all files
}

// Cleaned returns r with a few short, printable paths.
func (r Remains) Cleaned() Remains {
	const mostPaths, longestPath = 20, 300
	r.Paths = slicesx.Map(r.Paths[:min(len(r.Paths), mostPaths)], func(path string) string {
		return clip.Line(path, longestPath)
	})
	r.Count = max(r.Count, len(r.Paths))
	return r
}

// RemainsList is the answer of FindRemains. Each list has only the first few machines by name.
type RemainsList struct {
	Holders     []Remains `json:"holders,omitempty"`
	HolderCount int       `json:"holder_count,omitempty"`
	Silent      []string  `json:"silent,omitempty"` // the names of the machines that could not tell
	SilentCount int       `json:"silent_count,omitempty"`
}

// SecretDigest names the signed file of a secret.
type SecretDigest struct {
	Digest string `json:"digest"`
}

// SecretFile is the signed file of a secret, on its way between voters.
type SecretFile struct {
	Signed string `json:"signed"`
}

// FingerprintRequest asks for the fingerprints of the secrets that a signing key can read.
type FingerprintRequest struct {
	Signer string `json:"signer,omitempty"` // names the key, as SHA256:…
	Proof  string `json:"proof,omitempty"`  // a signed.KeyProof of that key, after FingerprintAnswer.Challenge
}

// FingerprintAnswer answers a FingerprintRequest.
type FingerprintAnswer struct {
	Fingerprints redact.Fingerprints `json:"fingerprints"`
	// Challenge is set for a limited login, which must sign it and ask again. It is the leader's time, in Unix seconds.
	Challenge int64 `json:"challenge,omitempty"`
}

// SecretList is what pacectl secret list prints. It has no values.
type SecretList struct {
	V       int            `json:"v"`
	Secrets []SecretStatus `json:"secrets"` // sorted by name
	// Serial is the highest SecretStatus.Serial so far, including the serials of removed secrets.
	Serial int64 `json:"serial"`
}

// SecretStatus describes a secret without its value.
type SecretStatus struct {
	Name      string   `json:"name"`
	To        []string `json:"to"`        // machine ids, labels or "all"
	Serial    int64    `json:"serial"`    // about when it was signed, in Unix seconds
	Signer    string   `json:"signer"`    // the key's fingerprint
	Machines  int      `json:"machines"`  // how many it selects
	Delivered int      `json:"delivered"` // how many of those machines have applied it
	// Missing means that the leader does not have the value. If that lasts, set the secret again.
	Missing bool `json:"missing,omitempty"`
	// Superseded means that the fleet was recovered from an old state, and that machines have a newer value of this
	// secret. Set the secret again.
	Superseded bool `json:"superseded,omitempty"`
	// Recipients is the signed form of To. pacectl verifies it before it signs a new value for the same machines.
	Recipients string `json:"recipients,omitempty"`
}
