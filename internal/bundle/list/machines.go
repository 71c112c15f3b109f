package list

// The keys "values" and "machines" of pace.yaml are signed with the entries. They describe the fleet, and do not
// change it: a machine's entries and its own .Labels come from its signed labels.

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/util/lazy"
)

// Listed is a machine as pace.yaml describes it.
type Listed struct {
	Name   string            `json:"name"`
	Labels map[string]string `json:"labels,omitempty"`
	OS     string            `json:"os,omitempty"`
	Arch   string            `json:"arch,omitempty"`
	Values json.RawMessage   `json:"values,omitempty"` // an object
}

// Machine returns the machine that the list expects. Its id is the IDOfName.
func (l Listed) Machine() Machine {
	return Machine{
		ID: IDOfName(l.Name), Name: l.Name, Labels: l.Labels, OS: cmp.Or(l.OS, "linux"), Arch: cmp.Or(l.Arch, "amd64"),
	}
}

// IDOfName stands in for a machine's id where there is no fleet. A selector never reads it as a state.
func IDOfName(name string) string { return "@" + strings.ToLower(name) }

// CompareNames is the order of List.Machines. Names that differ only in case are equal.
func CompareNames(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) }

var plainName = lazy.Regexp(`^[\pL\pN_][\pL\pN_.-]{0,62}$`)

// CheckName refuses a listed name that is not a plain file name on every system. render makes a folder for each.
func CheckName(name string) error {
	if !plainName().MatchString(name) {
		return fmt.Errorf("invalid name %.80q; use up to 63 letters, digits, dots, hyphens and underscores, "+
			"with no dot or hyphen at the start", name)
	}
	if notOnWindows().MatchString("/" + name) {
		return fmt.Errorf("invalid name %q; Windows allows no folder of that name, so rename the machine", name)
	}
	return nil
}

// Find returns the listed machine with a name, in any case of letters.
func (l List) Find(name string) (Listed, bool) {
	i, found := slices.BinarySearchFunc(l.Machines, name, func(m Listed, name string) int {
		return CompareNames(m.Name, name)
	})
	if !found {
		return Listed{}, false
	}
	return l.Machines[i], true
}

// CheckClaimedName fails if a machine must not get the values of the name that it claims. A name is not signed.
//
//   - For its first bundle, it needs a value for each listed label. Without web=yes, a new web server would get a
//     firewall that closes its port. Another value is fine, because an operator has signed it.
//   - Under the same name as before, its labels are the operator's choice.
//   - Under a changed name, it needs exactly the listed labels. So a hacked role=web machine cannot become dev1, which
//     is listed with role=dev. Its former name must have left the list too, or it would lose its own values.
//   - A rollback must not list it under a name that it had then. That error is ErrRenamedSince.
//
// For missing labels, the error is an *UnlabeledError. The list cannot assign the labels itself: a hacked member could
// take a listed name, and get that name's secrets.
func (l List) CheckClaimedName(m Machine) error {
	listed, isListed := l.Find(m.Name)
	_, wasListed := l.Find(m.FormerName)
	_, restoresListed := l.Find(m.RestoredName)
	missing := maps.Clone(listed.Labels)

	switch {
	case restoresListed && CompareNames(m.RestoredName, m.Name) != 0:
		return fmt.Errorf("%w, which lists it as %s; to restore those files, push them with the name %s in pace.yaml",
			ErrRenamedSince, m.RestoredName, m.Name)
	case !m.HadBundle:
		maps.DeleteFunc(missing, func(key, _ string) bool { return m.Labels[key] != "" })
	case CompareNames(m.FormerName, m.Name) == 0:
		return nil
	case wasListed && isListed:
		return fmt.Errorf("it was %s, and now claims the listed name %s; if that is right, "+
			"push once to it alone, without %[1]s in machines", m.FormerName, m.Name)
	case wasListed:
		return fmt.Errorf("pace.yaml lists this machine as %s, but its name is %s now; change the name there, and push",
			m.FormerName, m.Name)
	default:
		maps.DeleteFunc(missing, func(key, value string) bool { return m.Labels[key] == value })
	}

	if len(missing) == 0 {
		return nil
	}
	return &UnlabeledError{Name: listed.Name, Labels: missing}
}

// ErrRenamedSince says that a rollback would give a machine the values of another name, or only the shared ones.
var ErrRenamedSince = errors.New("it was renamed after the restored push")

// UnlabeledError says that a machine lacks labels that the list expects it to have.
type UnlabeledError struct {
	Name   string            `json:"name"`
	Labels map[string]string `json:"labels"` // the missing ones, with their listed values
}

func (e *UnlabeledError) Error() string {
	return "pace.yaml lists " + e.Name + " with labels that it lacks"
}
