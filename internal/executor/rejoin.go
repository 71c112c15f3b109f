package executor

// A leave or a reset deletes a machine's labels, and a reset changes its id. No operator has then decided that the
// machine should lose the files of its role. So its first bundle after it has joined again takes no file back.

import (
	"maps"

	"pace-node/internal/executor/trust"
)

// labeling is the labels with which a machine has applied a bundle.
type labeling struct {
	Assigned map[string]string `json:"assigned,omitempty"`
	Resets   int               `json:"resets,omitempty"` // see trust.LabelRecord
}

// labelingOf completes the labels that package trust has verified.
func (a *applier) labelingOf(assigned map[string]string) (labeling, error) {
	record, err := a.home.ReadLabels()
	return labeling{Assigned: assigned, Resets: record.Resets}, err
}

// hasRejoined reports whether the machine has come back to its fleet with another id or other labels than it had for
// its last good bundle.
func (s *state) hasRejoined(self trust.Identity, now labeling) bool {
	good := s.LastGood
	if good == nil || good.Fleet != self.Fleet {
		return false
	}
	keepsLabels := len(now.Assigned) > 0 && maps.Equal(good.Labeling.Assigned, now.Assigned)
	return good.Machine != self.Machine || (good.Labeling.Resets != now.Resets && !keepsLabels)
}
