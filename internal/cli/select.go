package cli

import (
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/rollout/plan"
)

// selectorHelp ends the help of every command that takes machines.
const selectorHelp = "MACHINES are names, ids, LABEL=VALUE, or states such as failed, offline or voter.\n" +
	"Names add up. Labels and states narrow each other down, and two values of one kind mean either."

// takesMachines makes a command take a selector: at least one word, or else --all. Pass the words to fleet.selected.
// A command with further arguments replaces cmd.Args, and calls checkSelector itself.
func takesMachines(cmd *cobra.Command) {
	cmd.Flags().Bool("all", false, "select every machine")
	cmd.Args = checkSelector
	explainSelector(cmd)
}

func explainSelector(cmd *cobra.Command) {
	if cmd.Long == "" {
		cmd.Long = cmd.Short + "."
	}
	cmd.Long += "\n\n" + selectorHelp
}

// checkSelector requires either words or --all. So no words mean all machines only if the person said so.
func checkSelector(cmd *cobra.Command, words []string) error {
	switch all, _ := cmd.Flags().GetBool("all"); {
	case all:
		return takes(0, 0)(cmd, words)
	case len(words) == 0:
		return usageError("Give names, LABEL=VALUE, a state or --all. Usage: "+cmd.UseLine(), "no machine is selected")
	}
	return takes(1, math.MaxInt)(cmd, words)
}

// trait is a word of a selector that is no name.
type trait struct {
	kind string // traits of one kind exclude each other
	has  func(member) bool
}

// parseTrait reads a label or a state. A state wins over a name, because machines choose their own names.
func parseTrait(word string) (t trait, ok bool) {
	var state plan.State
	switch key, value, isLabel := strings.Cut(word, "="); {
	case isLabel:
		return trait{kind: key + "=", has: func(m member) bool {
			actual, present := m.Labels[key]
			return present && actual == value
		}}, true
	case word == api.Online.String() || word == api.Offline.String():
		return trait{kind: "status", has: func(m member) bool { return m.Status.String() == word }}, true
	case word == "voter" || word == "learner":
		return trait{kind: "role", has: func(m member) bool { return string(m.Role) == word }}, true
	case word != "" && state.UnmarshalText([]byte(strings.ReplaceAll(word, "-", " "))) == nil:
		return trait{kind: "configuration", has: func(m member) bool { return m.Configuration == state }}, true
	}
	return trait{}, false
}

func isTrait(word string) bool {
	_, ok := parseTrait(word)
	return ok
}

// withTraits returns the members that have one trait of each kind. It ignores names.
func (f *fleet) withTraits(words []string) []member {
	kinds := map[string][]trait{}
	for _, word := range words {
		if t, ok := parseTrait(word); ok {
			kinds[t.kind] = append(kinds[t.kind], t)
		}
	}

	members := f.Members
	for _, traits := range kinds {
		members = filter(members, func(m member) bool {
			return slices.ContainsFunc(traits, func(t trait) bool { return t.has(m) })
		})
	}
	return members
}

// matching returns the members that a selector means, each once: the named ones as typed, then the others by name.
// No words mean all members. An unknown name is an error.
func (f *fleet) matching(words []string) ([]member, error) {
	var members []member
	for _, word := range filter(words, func(word string) bool { return !isTrait(word) }) {
		m, err := f.find(word)
		if err != nil {
			return nil, err
		}
		members = append(members, m)
	}
	if len(words) == 0 || slices.ContainsFunc(words, isTrait) {
		members = append(members, f.withTraits(words)...)
	}

	seen := map[string]bool{}
	return filter(members, func(m member) bool {
		isFirst := !seen[m.ID]
		seen[m.ID] = true
		return isFirst
	}), nil
}

// selected is matching for a command that acts. Labels and states that match nothing are an error too.
func (f *fleet) selected(words []string) ([]member, error) {
	if len(f.withTraits(words)) == 0 {
		return nil, refusal("unknown-machine", "To list them, run: pacectl machines",
			"no machine matches %q", strings.Join(filter(words, isTrait), " "))
	}
	return f.matching(words)
}

// selectMachines fetches the fleet and returns the selected members.
func (a *app) selectMachines(words []string) (*fleet, []member, error) {
	f, err := a.fleet()
	if err != nil {
		return nil, nil, err
	}
	members, err := a.selectIn(f, words)
	return f, members, err
}

// selectIn is f.selected, and names each label that no machine has. In "role=web role=bd", the first hides a typo.
func (a *app) selectIn(f *fleet, words []string) ([]member, error) {
	members, err := f.selected(words)
	if err != nil {
		return nil, err
	}

	for _, word := range words {
		if strings.Contains(word, "=") && len(f.withTraits([]string{word})) == 0 {
			a.note("no machine has the label %s", word)
		}
	}
	return members, nil
}

// onlyNames reports whether the person typed each selected machine.
func onlyNames(words []string) bool { return len(words) > 0 && !slices.ContainsFunc(words, isTrait) }

// notOneMachine is the error of a flag that takes a single machine.
func notOneMachine(flag string, members []member) error {
	return usageError("Name one machine.", "%s takes one machine, but %d are selected", flag, len(members))
}
