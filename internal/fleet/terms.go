package fleet

import (
	"time"

	"pace-node/internal/terms"
)

// The state shares these names with the signed documents. Package terms explains them.

// Origin says where a bundle came from.
type Origin = terms.Origin

// LabelEdit assigns labels to machines, and removes others.
type LabelEdit = terms.LabelEdit

// Limits of signed documents.
const (
	MaxClockSkew    = terms.MaxClockSkew
	MaxSignedLabels = terms.MaxSignedLabels
)

// InFuture is terms.InFuture.
func InFuture(serial, now int64) bool { return terms.InFuture(serial, now) }

// FormatTime is terms.FormatTime.
func FormatTime(t time.Time) string { return terms.FormatTime(t) }

// CheckSecretName is terms.CheckSecretName.
func CheckSecretName(name string) error { return terms.CheckSecretName(name) }

func checkSecretName(name string) *refusal {
	if problem, hint := terms.SecretNameProblem(name); problem != "" {
		return refuse(hint, "%s", problem)
	}
	return nil
}

func fit(s string, limit int) string { return terms.Fit(s, limit) }
