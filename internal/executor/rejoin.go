package executor

// A leave or a reset deletes a machine's labels, and a reset changes its id. No operator has then decided that the
// machine should lose the files of its role. So its first bundle after it has joined again takes no file back.

import (
	"maps"

	"pace-node/internal/executor/trust"
)

// labeling is the labels with which a machine has applied a bundle.
type labeling struct {
	Assigned map[string]string `json:"assigned,omitzero"` // never nil; see state.completeLabels
	Resets   int               `json:"resets,omitempty"`  // see trust.LabelRecord
}

// labelingOf completes the labels that package trust has verified.
func (a *applier) labelingOf(assigned map[string]string) (labeling, error) {
	record, err := a.home.ReadLabels()
	return labeling{Assigned: orEmpty(assigned), Resets: record.Resets}, err
}

// completeLabels gives labels to the bundles that were saved without them. Their scripts have last seen those of the
// latest attempt.
func (s *state) completeLabels() {
	for _, b := range s.bundlesInUse() {
		if b.Labeling.Assigned == nil {
			b.Labeling.Assigned = orEmpty(s.Status.Labels.Assigned)
		}
	}
}

func orEmpty(labels map[string]string) map[string]string {
	if labels == nil {
		return map[string]string{}
	}
	return labels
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
