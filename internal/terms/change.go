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
)

// Change is one thing that machines must apply. It is comparable.
// A label's change is its value, and not the command. So many commands that assign one value share a canary.
type Change struct {
	Kind   ChangeKind `json:"kind"`
	Number uint64     `json:"number,omitempty"` // a push's number, a secret's revision, or the id of an apply command
	Name   string     `json:"name,omitempty"`   // a label's key, or the selector of an apply command
	Value  string     `json:"value,omitempty"`  // a label's value, or "" for its removal; an upgrade's version
}
