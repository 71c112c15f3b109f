package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"pace-node/internal/format/terms"
)

// This file defines the changes that roll out, and records which changes each machine has yet to apply.
//
// A "request" is a Change that only asks to run apply again: OfApply or OfUpgrade.
// The method transaction.request is not limited to those: it adds a Change of any kind to a machine's pending changes.

// Change is one thing that machines must apply. Successes and failures belong to changes. See terms.Change.
type Change terms.Change

// ChangeKind says which command has made a Change.
type ChangeKind = terms.ChangeKind

// The kinds of changes.
const (
	OfPush          = terms.OfPush
	OfSecret        = terms.OfSecret
	OfSecretRemoval = terms.OfSecretRemoval
	OfLabel         = terms.OfLabel
	OfApply         = terms.OfApply
	OfUpgrade       = terms.OfUpgrade
)

const (
	// maxPendingLabels limits one machine's pending label changes, including removals of labels.
	// Beyond the limit, the state forgets an old one. The machine still gets that change, because each attempt applies
	// the machine's whole target.
	maxPendingLabels = 2 * maxLabels

	// maxChanges limits the changes that one attempt carries. The 3 stands for a push and the two kinds of request.
	maxChanges = MaxSecrets + maxPendingLabels + maxLabels + 3
)

// MaxChangeNumber limits Change.Number, so that JavaScript reads it exactly.
const MaxChangeNumber = 1<<53 - 1

// MaxApplyName limits the Name of an apply command, in bytes.
const MaxApplyName = maxLabelKey

// PushChange returns the change of the push with this number.
func PushChange(number int) Change { return Change{Kind: OfPush, Number: uint64(number)} }

// Family identifies the family of c. The label changes with one key are a family, such as rack=1 and rack=2.
// Any other change is a family of its own.
//
// The changes of a family share one limit of failures, and one count of how many machines may apply at once.
// Otherwise, giving 400 machines 400 different values of rack would make each machine a canary, and all would start.
func (c Change) Family() Change {
	if c.Kind == OfLabel {
		c.Value = ""
	}
	return c
}

// replaces reports whether a machine that gets c no longer needs old.
// For example, rack=2 replaces rack=1, and a new apply command replaces any earlier one.
func (c Change) replaces(old Change) bool {
	isRequest := c.Kind == OfApply || c.Kind == OfUpgrade
	return c.Family() == old.Family() || (isRequest && c.Kind == old.Kind)
}

func (c Change) check() *refusal {
	outOfRange := c.Kind < OfPush || c.Kind > OfUpgrade || c.Number > MaxChangeNumber
	hasNameOrValue := c.Name != "" || c.Value != ""
	mayHaveNameOrValue := hasTexts(c.Kind)
	if outOfRange || (hasNameOrValue && !mayHaveNameOrValue) {
		return refuse(hintBug, "the change is invalid")
	}
	return cmp.Or(checkText("label", c.Name, maxLabelKey), checkText("value", c.Value, maxLabelBytes))
}

// NameOfChange returns the word by which people see and resume a change, such as "#42", "role=db" or "secret:token".
func (v *View) NameOfChange(c Change) string {
	switch c.Kind {
	case OfPush:
		return fmt.Sprint("#", c.Number)
	case OfSecret:
		return "secret:" + v.SecretOf(c).Name
	case OfSecretRemoval:
		return "secret:" + v.SecretOf(c).Name + "-"
	case OfLabel:
		if c.Value == "" {
			return c.Name + "-"
		}
		return c.Name + "=" + c.Value
	case OfUpgrade:
		return "upgrade:" + c.Value
	default: // OfApply: Name is the command's selector. Without one, show the command's id in base 36.
		return "apply:" + cmp.Or(c.Name, strconv.FormatUint(c.Number, 36))
	}
}

// ChangeName is what a result of NameOfChange says about its change.
type ChangeName struct {
	Kind      ChangeKind
	Secret    string // the secret's name, if Kind is OfSecret or OfSecretRemoval
	IsRemoval bool   // of a secret or a label
}

// ParseChangeName reads a result of NameOfChange, for callers that have no View.
func ParseChangeName(name string) ChangeName {
	rest, endsInHyphen := strings.CutSuffix(name, "-")
	secret, isSecret := strings.CutPrefix(rest, "secret:")
	switch {
	case isSecret && endsInHyphen:
		return ChangeName{Kind: OfSecretRemoval, Secret: secret, IsRemoval: true}
	case isSecret:
		return ChangeName{Kind: OfSecret, Secret: secret}
	case strings.HasPrefix(name, "#"):
		return ChangeName{Kind: OfPush}
	case strings.HasPrefix(name, "upgrade:"):
		return ChangeName{Kind: OfUpgrade}
	case strings.HasPrefix(name, "apply:"):
		return ChangeName{Kind: OfApply}
	}
	return ChangeName{Kind: OfLabel, IsRemoval: !strings.Contains(name, "=")}
}

// SecretOf returns the secret that a change is about. It returns an empty one if that secret has changed again.
// The Number of such a change is the revision at which the secret changed.
func (v *View) SecretOf(c Change) *Secret {
	for i := range v.data.Secrets {
		if v.data.Secrets[i].Revision == c.Number {
			return &v.data.Secrets[i]
		}
	}
	return &Secret{}
}

// Pending returns the changes that m has yet to apply successfully. It never lists a push. The result is read-only.
// If m has no bundle yet, no script has seen its labels and secrets. So all of them count as pending too.
func (v *View) Pending(m *Member) []Change {
	deployment := &m.Deployment
	if deployment.Push != 0 { // it has a bundle
		return deployment.Pending
	}

	pending := slices.Clone(deployment.Pending)
	add := func(c Change) {
		if !slices.Contains(deployment.Pending, c) {
			pending = append(pending, c)
		}
	}
	for _, key := range sortedKeys(m.Labels) {
		add(Change{Kind: OfLabel, Name: key, Value: m.Labels[key]})
	}
	for i := range v.data.Secrets {
		if secret := &v.data.Secrets[i]; secret.Selects(m.ID, m.Labels) {
			add(secret.Change())
		}
	}
	return pending
}

// Has reports whether m's last successful attempt included c, and nothing has replaced c since.
// A removal or a request leaves no trace in m's labels or secrets. For those, Has looks only at m's latest attempt.
func (v *View) Has(m *Member, c Change) bool {
	switch deployment := &m.Deployment; {
	case deployment.Push == 0 || slices.Contains(deployment.Pending, c):
		return false
	case c.Kind == OfPush:
		return c == PushChange(deployment.Push)
	case c.setsLabel():
		return m.Labels[c.Name] == c.Value
	case c.Kind == OfSecret:
		return v.SecretOf(c).Selects(m.ID, m.Labels)
	default:
		return deployment.State == AttemptApplied && deployment.Carries(c)
	}
}

// request adds c to m's pending changes, in place of those that c replaces. It does nothing without a rollout:
// before the first push there is nothing to apply, and learners hold no rollout.
func (tx *transaction) request(m *Member, c Change) {
	m.Deployment.Pending = slices.Clone(m.Deployment.Pending)
	tx.requestInPlace(m, c)
}

// requestInPlace is request for a member whose list of pending changes is not shared with a view.
func (tx *transaction) requestInPlace(m *Member, c Change) {
	r := tx.editRollout()
	if r == nil {
		return
	}
	// These changes can come again weeks later, and a skip was meant only for the earlier time.
	comesAgain := c.Kind == OfLabel || c == lateAnswer
	if comesAgain && !slices.Contains(m.Deployment.Pending, c) {
		r.Skips = without(r.Skips, func(skip Skip) bool { return skip.Change == c })
	}

	pending := append(slices.DeleteFunc(m.Deployment.Pending, c.replaces), c)

	// If too many label changes are pending, forget the oldest removal of a label, or else the oldest change.
	isLabel := func(c Change) bool { return c.Kind == OfLabel }
	labels := 0
	for _, change := range pending {
		if isLabel(change) {
			labels++
		}
	}
	if labels > maxPendingLabels {
		isRemoval := func(c Change) bool { return isLabel(c) && c.Value == "" }
		oldest := max(slices.IndexFunc(pending, isRemoval), 0) // pending is sorted oldest first.
		pending = slices.Delete(pending, oldest, oldest+1)
	}

	m.Deployment.Pending = pending
	m.Deployment.Urgent = Change{} // An earlier change's --now must not make c skip the bundle's ready script.
}

// withdraw forgets the pending changes of m that match, because they no longer exist.
func (m *Member) withdraw(matches func(Change) bool) {
	m.Deployment.Pending = without(m.Deployment.Pending, matches)
}

// isAbout reports whether c belongs to the latest revision of this secret. c may set the secret, or remove it.
func (s *Secret) isAbout(c Change) bool {
	return (c.Kind == OfSecret || c.Kind == OfSecretRemoval) && c.Number == s.Revision
}

// without returns a new list that lacks the items that match, or nil if none is left.
func without[T any](list []T, matches func(T) bool) (rest []T) {
	for _, item := range list {
		if !matches(item) {
			rest = append(rest, item)
		}
	}
	return rest
}
