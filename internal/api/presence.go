package api

import (
	"fmt"
	"slices"
)

// Presence says whether a machine is connected. In JSON, it is a word.
type Presence uint8

// The values of MemberStatus.Status.
const (
	Unknown Presence = iota // a learner without a leader cannot see other learners
	Online
	Offline
)

var presenceNames = []string{"unknown", "online", "offline"}

// String returns the word for people and scripts.
func (p Presence) String() string { return presenceNames[p] }

// MarshalText implements encoding.TextMarshaler.
func (p Presence) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *Presence) UnmarshalText(text []byte) error {
	at := slices.Index(presenceNames, string(text))
	if at < 0 {
		return fmt.Errorf("unknown status %.20q", text)
	}
	*p = Presence(at)
	return nil
}
