package list

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
)

// Outline is a short form of a list, which is only good for comparing it with another one.
type Outline struct {
	// Entries have no commands, and only a digest of their own values.
	Entries []Entry `json:"entries"`
	// Values are the values that all machines share.
	Values Digests `json:"values,omitempty"`
	// Machines has each listed machine's own values, by the machine's name.
	Machines map[string]Digests `json:"machines,omitempty"`
}

// Digests has a digest for each name under "values".
type Digests map[string]string

func digestsOf(object json.RawMessage) Digests {
	var values map[string]json.RawMessage
	_ = json.Unmarshal(object, &values) // There may be none.

	digests := Digests{}
	for name, value := range values {
		digests[name] = digestOf(value)
	}
	return digests
}

// Outline returns the list's outline.
func (l List) Outline() Outline {
	outline := Outline{Values: digestsOf(l.Values), Machines: map[string]Digests{}}
	for _, entry := range l.Entries {
		entry.Then = ""
		entry.Large = Large{}
		if entry.Values != nil {
			entry.Values = fmt.Appendf(nil, "%q", digestOf(entry.Values))
		}
		outline.Entries = append(outline.Entries, entry)
	}

	for _, machine := range l.Machines {
		outline.Machines[machine.Name] = digestsOf(machine.Values)
	}
	return outline
}

// Empty reports whether the list has no entry, value or machine.
func (o Outline) Empty() bool { return len(o.Entries)+len(o.Values)+len(o.Machines) == 0 }

// digestOf encodes the value first. That gives the same bytes before and after a list is signed.
func digestOf(value json.RawMessage) string {
	encoded, _ := json.Marshal(value)
	return fmt.Sprintf("%.8x", sha256.Sum256(encoded))
}
