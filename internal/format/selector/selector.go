// Package selector is the one grammar for selecting machines. Commands, canaries and secrets all use it.
//
// A selector is a list of words. A word names one machine, or is a filter: a label, a fact, a state or "all".
// A machine is selected if it is named, or if it passes all filters.
// Filters that test the same property form a group, and a machine needs to pass only one filter of each group.
// Examples of a group are two values of one label, or the states "failed" and "unhealthy".
// So "role=web role=db offline" selects the machines that are offline, and have the role web or db.
package selector

import (
	"slices"
	"strings"

	"pace-node/internal/format/terms"
)

// Kind is the meaning of one word of a selector.
type Kind int

// The kinds of words. A state or "all" is never read as a name. Machines choose their own names, so a machine could
// otherwise change what "all" selects by calling itself "all".
const (
	Name  Kind = iota // a machine's name or id
	Label             // KEY=VALUE
	State             // such as failed, offline or voter
	All               // AllWord
	Fact              // facts.NAME=VALUE
)

// AllWord is the filter that every machine passes.
const AllWord = "all"

// FactPrefix starts a word that selects by a fact. No label's key may start with it.
const FactPrefix = "facts."

// The wildcards for a fact's value. "facts.gpu=*" selects the machines that report the fact gpu, and "facts.gpu=-"
// selects the machines that do not report it.
// An empty value selects nothing, because it usually comes from a shell variable that is not set.
const (
	AnyValue = "*"
	NoValue  = "-"
)

// Machine is what a selector can test. The caller leaves out the fields that must not count.
// For example, it leaves out Facts when it decides who gets a push, because a machine could lie about them.
type Machine struct {
	ID     string
	Labels map[string]string
	Facts  map[string]string // what the machine claims
	States []string          // as pacectl shows them, such as "online", "voter" and "up to date"

	// AnySpelling compares values as TidyText, because a stored value may be untidy. It is only for queries.
	// A signed selector is compared exactly, so that all voters and machines agree on whom it selects.
	AnySpelling bool
}

func (m Machine) equal(value, want string) bool {
	return value == want || m.AnySpelling && TidyText(value) == TidyText(want)
}

// DriftedWord selects the machines on which somebody has changed a file of their bundle.
const DriftedWord = "drifted"

// stateGroups maps each state to its group. The states of one group are alternatives.
var stateGroups = map[string]string{
	"online": "status", "offline": "status",

	"voter": "role", "learner": "role",

	"up to date": "configuration", "failed": "configuration", "unhealthy": "configuration",
	"missing": "configuration", "needs reboot": "configuration", "blocked": "configuration",
	"applying": "configuration", "outdated": "configuration", "held": "configuration", "skipped": "configuration",
	"deferred": "configuration", DriftedWord: "configuration",
}

// KindOf returns the meaning of a word.
func KindOf(word string) Kind {
	kind, _ := classify(word)
	return kind
}

// IsFact reports whether a word selects by a fact.
func IsFact(word string) bool { return KindOf(word) == Fact }

// IsFilter reports whether a word is a label, a fact, a state or "all", and so can select more than one machine.
func IsFilter(word string) bool { return KindOf(word) != Name }

// Limits of a selector that is signed or stored.
const (
	MaxWords = 32
	MaxBytes = 1024
)

// Fits reports whether the words are within MaxWords and MaxBytes.
func Fits(words []string) bool {
	return len(words) <= MaxWords && len(strings.Join(words, "")) <= MaxBytes
}

// MinPrefix is the length of the shortest id prefix that names a machine. With shorter prefixes, a mistyped name such
// as "fee" could select an unrelated machine whose id happens to start with those letters.
const MinPrefix = 6

// RefersTo reports whether a typed word is a machine's name, its id or a prefix of its id.
func RefersTo(word, id, name string) bool {
	return RefersToID(word, id) || (strings.EqualFold(word, name) && !LooksLikeID(word))
}

// RefersToID reports whether a typed word is a machine's id or a prefix of it.
func RefersToID(word, id string) bool {
	return word == id || (len(word) >= MinPrefix && strings.HasPrefix(id, word))
}

// LooksLikeID reports whether a word has the form of a generated machine id. Such a word never matches a name.
// Discovery broadcasts reveal the id of a machine that has yet to join. An attacker could take that id as its name, and
// get the approval or the labels that were meant for that machine.
func LooksLikeID(word string) bool { return terms.ValidGeneratedID(strings.ToLower(word)) }

// Matches reports whether the words select m. An empty list of words selects nothing.
// A name counts only if it is m's whole id. The caller resolves other names, which may be ambiguous.
func Matches(words []string, m Machine) bool {
	passed := make([]string, 0, 8) // the groups in which m passes a filter
	for _, word := range words {
		kind, group := classify(word)
		if kind == Name {
			if word == m.ID {
				return true
			}
			continue
		}
		if !slices.Contains(passed, group) && m.passes(word, kind) {
			passed = append(passed, group)
		}
	}

	// m is not named. So there must be a filter, and m must have passed one filter of each group.
	isInFailedGroup := func(word string) bool {
		kind, group := classify(word)
		return kind != Name && !slices.Contains(passed, group)
	}
	return len(passed) > 0 && !slices.ContainsFunc(words, isInFailedGroup)
}

// classify returns a word's kind and, for a filter, its group. Filters of one group are alternatives.
// For example, role=web and role=db both have the group "role=".
func classify(word string) (kind Kind, group string) {
	if at := strings.IndexByte(word, '='); at >= 0 {
		if strings.HasPrefix(word, FactPrefix) {
			return Fact, word[:at+1]
		}
		return Label, word[:at+1]
	}
	if word == AllWord {
		return All, AllWord
	}
	if group, isState := stateGroups[stateName(word)]; isState {
		return State, group
	}
	return Name, ""
}

// stateName turns a typed state, such as "needs-reboot", into the form that pacectl shows.
func stateName(word string) string { return strings.ReplaceAll(word, "-", " ") }

// passes reports whether m passes a filter of this kind.
func (m Machine) passes(word string, kind Kind) bool {
	switch kind {
	case Label:
		key, want, _ := strings.Cut(word, "=")
		value, present := m.Labels[key]
		return present && m.equal(value, want)
	case Fact:
		name, want, _ := strings.Cut(strings.TrimPrefix(word, FactPrefix), "=")
		value, present := m.Facts[name]
		if !present {
			return want == NoValue
		}
		return m.equal(value, want) || want == AnyValue
	case State:
		return slices.Contains(m.States, stateName(word))
	default:
		return kind == All
	}
}
