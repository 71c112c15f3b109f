package terms

// ChangeKind says which command has made a Change.
type ChangeKind int

// The kinds of changes. The numbers are stored and sent.
const (
	OfPush          ChangeKind = iota + 1
	OfSecret                   // a secret's new value
	OfSecretRemoval            // a secret that a machine no longer gets
	OfLabel                    // a label's new value, or its removal
	OfApply                    // an operator's "pacectl apply"
	OfUpgrade                  // the helper's request for another version of pace-node
	// OfRenewal only tells a machine why it applies: the helper has renewed its certificate. The fleet never stores it.
	OfRenewal
)

// Change is one thing that machines must apply. Changes can be compared with ==.
//
// A label's Change holds only the label's key and value, and not the command that assigned it. For example, one command
// assigns env=prod to alder, and another assigns it to birch. Both make the same Change, which needs only one canary.
type Change struct {
	Kind ChangeKind `json:"kind"`

	// Number is a push's number, or the id of an apply command. For a secret, it is the revision of the fleet's state
	// that changed the secret.
	Number uint64 `json:"number,omitempty"`

	Name  string `json:"name,omitempty"`  // a label's key, or the selector of an apply command
	Value string `json:"value,omitempty"` // a label's value, or "" for its removal; an upgrade's version
}

// RowsChangeName is the Change.Name of an inventory command, whose kind is OfApply. No apply command has it.
const RowsChangeName = "inventory"

// FileAction is what a push does to one path. Package ledger has the values.
type FileAction string
