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
	// Values has a digest for each name under "values". It covers that value of the list, and of each listed machine.
	Values map[string]string `json:"values,omitempty"`
}

// Outline returns the list's outline.
func (l List) Outline() Outline {
	outline := Outline{Values: map[string]string{}}
	for _, entry := range l.Entries {
		entry.Then = ""
		entry.Large = Large{}
		if entry.Values != nil {
			entry.Values = fmt.Appendf(nil, "%q", digestOf(entry.Values))
		}
		outline.Entries = append(outline.Entries, entry)
	}

	for _, holder := range append([]Listed{{Values: l.Values}}, l.Machines...) {
		var values map[string]json.RawMessage
		_ = json.Unmarshal(holder.Values, &values) // It may have none.
		for name, value := range values {
			outline.Values[name] = digestOf(outline.Values[name], holder.Name, value)
		}
	}
	return outline
}

// For is List.For.
func (o Outline) For(m Machine) []Entry { return List{Entries: o.Entries}.For(m) }

// digestOf encodes its parts first. That gives the same bytes before and after a list is signed.
func digestOf(parts ...any) string {
	encoded, _ := json.Marshal(parts)
	return fmt.Sprintf("%.8x", sha256.Sum256(encoded))
}
