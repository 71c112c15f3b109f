package cli

import (
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pace-node/internal/schedule/plan"
	"pace-node/internal/selector"
	"pace-node/internal/wire"
)

// selectorHelp ends the help of every command that takes machines.
const selectorHelp = "MACHINES are names, ids, LABEL=VALUE, states such as failed, offline or voter, or all.\n" +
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

// checkSelector requires either words or --all. A forgotten argument must not select all machines.
func checkSelector(cmd *cobra.Command, words []string) error {
	switch all, _ := cmd.Flags().GetBool("all"); {
	case all:
		return takes(0, 0)(cmd, words)
	case len(words) == 0:
		return usageError("Give names, LABEL=VALUE, a state or --all. Usage: "+cmd.UseLine(), "no machine is selected")
	}
	return takes(1, math.MaxInt)(cmd, words)
}

// checkNotAll requires a selector, and refuses "all". It is for commands that can never succeed on every machine.
func checkNotAll(cmd *cobra.Command, words []string) error {
	if slices.Contains(words, selector.AllWord) {
		return usageError("Give names, LABEL=VALUE or a state.",
			"cannot %s all machines: a fleet needs a voter", cmd.Name())
	}
	return takes(1, math.MaxInt)(cmd, words)
}

// passing returns the members that match the labels and states in words. It ignores names and ids.
func (f *fleet) passing(words []string) []member {
	filters := append(filter(words, selector.IsFilter), selector.AllWord)
	return filter(f.Members, func(m member) bool {
		states := []string{m.Status.String(), string(m.Role), m.Configuration.String()}
		if m.Deferral != "" {
			states = append(states, plan.Deferred.String())
		}
		if m.Hold != nil {
			states = append(states, plan.Held.String())
		}
		return selector.Matches(filters, selector.Machine{ID: m.ID, Labels: m.Labels, Facts: m.Facts, States: states})
	})
}

// matching returns the members that a selector means, each once: the named ones as typed, then the others by name.
// No words mean all members. An unknown name is an error.
func (f *fleet) matching(words []string) ([]member, error) {
	if err := refuseFacts(words...); err != nil && !f.factsAllowed {
		return nil, err
	}

	var members []member
	for _, word := range filter(words, func(word string) bool { return !selector.IsFilter(word) }) {
		m, err := f.find(word)
		if err != nil {
			return nil, err
		}
		members = append(members, m)
	}
	if len(words) == 0 || slices.ContainsFunc(words, selector.IsFilter) {
		members = append(members, f.passing(words)...)
	}

	seen := map[string]bool{}
	return filter(members, func(m member) bool {
		isFirst := !seen[m.ID]
		seen[m.ID] = true
		return isFirst
	}), nil
}

// selected is like matching, but for a command that changes machines: it also fails if labels and states match nothing.
func (f *fleet) selected(words []string) ([]member, error) {
	members, err := f.matching(words)
	if err == nil && len(f.passing(words)) == 0 {
		return nil, refusal("unknown-machine", "To list them, run: pacectl machines",
			"no machine matches %q", strings.Join(filter(words, selector.IsFilter), " "))
	}
	return members, err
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

// selectIn calls f.selected and noteUnmatched.
func (a *app) selectIn(f *fleet, words []string) ([]member, error) {
	members, err := f.selected(words)
	if err == nil {
		a.noteUnmatched(f, words)
	}
	return members, err
}

// noteUnmatched warns about each label or fact that no machine has.
// Otherwise the typo in "role=web role=bd" would go unnoticed, because role=web matches.
func (a *app) noteUnmatched(f *fleet, words []string) {
	for _, word := range words {
		key, _, hasValue := strings.Cut(word, "=")
		switch {
		case !hasValue || len(f.passing([]string{word})) > 0:
		case selector.IsFact(word):
			a.noteUnknownFact(word)
		case slices.Contains(wire.BuiltInFacts, key):
			a.note("no machine has the label %s. For the fact, write %s", word, selector.FactPrefix+word)
		default:
			a.note("no machine has the label %s", word)
		}
	}
}

// onlyNames reports whether a selector has only names and ids, and no label, state or "all".
func onlyNames(words []string) bool {
	return len(words) > 0 && !slices.ContainsFunc(words, selector.IsFilter)
}

// checkSelectableID refuses an id that a selector would read as a filter. A machine can choose the id "all".
func checkSelectableID(id string) error {
	if selector.IsFilter(id) {
		return usageError("Assign that machine a label, and select the label.",
			"the machine's id is %q, which would select other machines", id)
	}
	return nil
}

// notOneMachine is the error of a flag that takes a single machine.
func notOneMachine(flag string, members []member) error {
	return usageError("Name one machine.", "%s takes one machine, but %d are selected", flag, len(members))
}
