package fleet

import (
	"errors"

	"pace-node/internal/format/terms"
)

// The state shares these names with the signed documents. Package terms explains them.

// Origin says where a bundle came from.
type Origin = terms.Origin

// LabelEdit assigns labels to machines, and removes others.
type LabelEdit = terms.LabelEdit

func checkSecretName(name string) *refusal {
	if invalid, ok := errors.AsType[*terms.SecretNameError](terms.CheckSecretName(name)); ok {
		return refuse(invalid.Hint, "%s", invalid.Problem)
	}
	return nil
}

// fit replaces control characters with spaces, and shortens s to at most limit bytes.
func fit(s string, limit int) string { return terms.Fit(s, limit) }
