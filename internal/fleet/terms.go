package fleet

import (
	"pace-node/internal/format/terms"
)

// The state shares these names with the signed documents. Package terms explains them.

// Origin says where a bundle came from.
type Origin = terms.Origin

// LabelEdit assigns labels to machines, and removes others.
type LabelEdit = terms.LabelEdit

func checkSecretName(name string) *refusal {
	if problem, hint := terms.SecretNameProblem(name); problem != "" {
		return refuse(hint, "%s", problem)
	}
	return nil
}

// fit replaces control characters with spaces, and shortens s to at most limit bytes.
func fit(s string, limit int) string { return terms.Fit(s, limit) }
