package api

import (
	"fmt"
	"strings"

	"pace-node/internal/fleet"
)

// A fleet that has lost most of its voters can be recovered from one machine's state, or restored from a backup.
// That state may be old, so the machines may have pushes, secrets and labels that the fleet no longer knows.

// Values of NewerData.Kind.
const (
	NewerRemovedSigner = "removed-signer"

	NewerPush   = "push"
	NewerSecret = "secret"
	NewerLabel  = "label"
)

// RecoveryStatus compares the state of a recovered fleet with what its machines have. Only the leader knows it.
type RecoveryStatus struct {
	// Newer lists the data on machines that is newer than the fleet's state. The entry with most machines comes first.
	Newer []NewerData `json:"newer"`
	// More counts the entries that were left out of Newer.
	More int `json:"more,omitempty"`
	// Unreported counts the machines that have not told this leader what they have.
	Unreported int `json:"unreported"`
	// Paused is true until an operator ends the pause after a recovery or lost changes. A rollback does not end it.
	Paused bool `json:"paused,omitempty"`
	// Takeover names the voter whose backup was restored, and the new machine that has taken its place.
	// It is absent if the fleet was never restored from a backup.
	Takeover fleet.Takeover `json:"takeover,omitzero"`
}

// NewerData is a push, secret, label or removal of a signer that machines have, and the recovered fleet lacks.
// It is what the machines say, and a hacked one may lie.
type NewerData struct {
	Kind string `json:"kind"` // push, secret, label or removed-signer
	Name string `json:"name"` // a push's number as in "#44", a secret's name, a label's key, or a fingerprint
	// Machines counts the machines that have reported this data to the current leader, or a removal to any leader.
	// It can be 0 for a secret: once a machine has reported a newer value, the fleet's state remembers that, also for
	// later leaders.
	Machines int `json:"machines"`
	// Example is the name of one of those machines, or its id if the name is ambiguous.
	Example string `json:"example,omitempty"`
	// NeedsSelector is set for a secret that the fleet's state lacks. To set it, an operator must give --to.
	NeedsSelector bool `json:"needs_selector,omitempty"`
}

// Summary returns a list such as "push #44 (37 machines), secret db-password (birch)". It is "" if nothing is newer.
// r may be nil.
func (r *RecoveryStatus) Summary() string {
	if r == nil {
		return ""
	}

	var parts []string
	for _, newer := range r.Newer {
		parts = append(parts, newer.String())
	}
	if r.More > 0 {
		parts = append(parts, fmt.Sprint("and ", r.More, " more"))
	}
	return strings.Join(parts, ", ")
}

// String returns a text such as "push #44 (37 machines)".
func (n NewerData) String() string {
	switch name := n.Kind + " " + n.Name; n.Machines {
	case 0:
		return name
	case 1:
		return name + " (" + n.Example + ")"
	default:
		return fmt.Sprintf("%s (%d machines)", name, n.Machines)
	}
}
