package session

// Three kinds of filter use a fact: facts.app=shop compares its value, facts.app=* selects the machines that have the
// fact, and facts.app=- selects those that lack it. A fact is built in, or comes from the bundle's script named facts.

import (
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/selector"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// BuiltInFactsHelp is a sentence that lists the facts which every machine reports.
var BuiltInFactsHelp = "Built in: " + strings.Join(wire.BuiltInFacts, ", ") + "."

// RefuseFacts returns an error if a word selects by a fact. It is for commands that must not trust facts, because a
// machine can claim any fact.
func RefuseFacts(words ...string) error {
	if at := slices.IndexFunc(words, selector.IsFact); at >= 0 {
		hint := "Use names or labels. To list those machines, run: pacectl machines " + display.Argument(words[at])
		return ui.UsageError(hint,
			"facts select only for the list of machines and for run, because a machine can claim any fact")
	}
	return nil
}

// MatchingFacts returns the machines that the words select, for a command that may select by facts.
// names lists the facts whose values the result should include. It does not affect which machines are selected.
func (s *Session) MatchingFacts(f *Fleet, words, names []string, ifNone IfNone) ([]Member, error) {
	words = selector.Split(words...)
	_, err := f.FactNames(slicesx.Map(slicesx.Filter(words, selector.IsFact), factName)) // Only to validate the names.
	if err != nil {
		return nil, err
	}

	s.noteUncertainFacts(f, words)
	return s.Matching(words, func(query api.MachineQuery) (api.Listing, error) {
		query.Facts = names
		return s.ListFully(query)
	}, ifNone)
}

// noteUncertainFacts names the machines for which a selector's facts are missing or old.
// Otherwise "run facts.app=shop" would silently skip a new machine, whose facts script has not run yet.
func (s *Session) noteUncertainFacts(f *Fleet, words []string) {
	filters := slicesx.Filter(words, selector.IsFilter)
	names := ComparedFacts(filters)

	// candidates selects the machines that match, or that might match if they had reported the facts.
	// Two filters on one fact select the machines that pass either filter, and facts.app=- selects those without app.
	// So for "env=prod facts.app=shop", candidates is "env=prod facts.app=shop facts.app=-".
	lacks := func(name string) string { return factWord(name, selector.NoValue) }
	candidates := slices.Concat(filters, slicesx.Map(names, lacks))
	for _, name := range names {
		candidatesWithoutFact := append(withoutFacts(candidates, name), lacks(name))
		if lacking := f.describeSelection(candidatesWithoutFact); lacking != "" {
			s.UI.Note("the fact %s is missing on %s, so it selects nothing there. "+
				"To list them, run: pacectl machines %s", name, lacking, lacks(name))
		}
	}

	// An old value may be the reason why a machine is selected, or why it is not. A machine has old values while its
	// facts script fails, and only then does it have the fact FactScriptSucceeded (the time of the last success).
	fromScript := slicesx.Filter(names, IsScriptFact)
	if len(fromScript) > 0 {
		stale := append(withoutFacts(candidates, fromScript...), factWord(wire.FactScriptSucceeded, selector.AnyValue))
		s.NoteOldFacts(f.describeSelection(stale))
	}
}

// NoteOldFacts warns that the facts of these machines are old. It ignores "".
func (s *Session) NoteOldFacts(machines string) {
	if machines != "" {
		s.UI.Note("the facts script fails on %s, so its last good values count. For their age, run: "+
			"pacectl machines --columns=%s,%s", machines, wire.FactScriptSucceeded, wire.FactScriptError)
	}
}

// ComparedFacts returns the names of the facts that the words compare with a value, such as app for facts.app=shop.
// It leaves out app if there is also facts.app=* or facts.app=-, because the user then knows that app may be missing.
// It also leaves out the facts that report a failing facts script, because machines normally lack those.
func ComparedFacts(words []string) (names []string) {
	for _, word := range slicesx.Filter(words, selector.IsFact) {
		name := factName(word)
		asksIfPresent := slices.Contains(words, factWord(name, selector.NoValue)) ||
			slices.Contains(words, factWord(name, selector.AnyValue))
		if !asksIfPresent && !wire.IsAboutScript(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func factWord(name, value string) string { return selector.FactPrefix + name + "=" + value }

func factName(word string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(word, selector.FactPrefix), "=")
	return name
}

// withoutFacts returns the words that do not select by the facts with these names.
func withoutFacts(words []string, names ...string) []string {
	return slicesx.Filter(words, func(word string) bool {
		return !selector.IsFact(word) || !slices.Contains(names, factName(word))
	})
}

// describeSelection names the first machines that pass the filters, and counts the others. It returns "" for none.
// It ignores errors, because the caller's own request for machines follows.
func (f *Fleet) describeSelection(filters []string) string {
	const most = 6
	found, err := f.Session.ListFully(api.MachineQuery{Filters: filters, First: most})
	if err != nil || found.Summary == nil {
		return ""
	}
	return ui.ListOf(slicesx.Map(found.Members, f.Name), found.Summary.Machines)
}

// noteUnknownFact prints a note about a word such as facts.app=shpo, which is probably a typo.
// The caller has already found that the word selects no machine.
func (s *Session) noteUnknownFact(word string) {
	name := factName(word)
	if wire.IsAboutScript(name) || word == factWord(name, selector.NoValue) {
		return // An empty result means that no script fails, or that no machine lacks the fact. That is no typo.
	}
	if slices.Contains(wire.BuiltInFacts, name) {
		s.UI.Note("no machine reports %s. To see the values, run: pacectl machines --columns=%s", word, name)
	} else {
		s.UI.Note("no machine reports %s. %s", word, BuiltInFactsHelp)
	}
}

// IsScriptFact reports whether a fact with this name can only come from the bundle's script.
func IsScriptFact(name string) bool {
	return !slices.Contains(wire.BuiltInFacts, name) && !wire.IsAboutScript(name)
}

// FactNames validates typed names of facts, and returns them without their prefix.
func (f *Fleet) FactNames(typed []string) ([]string, error) {
	if len(typed) > 0 && IsLearner(f.Self) {
		return nil, ui.Refusal(api.CodeNotAVoter,
			"Run the command on a voter. To list them, run: pacectl machines voter",
			"only voters hold the facts of other machines")
	}

	names := slicesx.Map(typed, func(name string) string { return strings.TrimPrefix(name, selector.FactPrefix) })
	for _, name := range names {
		if !wire.ValidFactName(name) {
			return nil, ui.UsageError("To see a machine's facts, run: pacectl show", "%q is not the name of a fact",
				name)
		}
	}
	return names, nil
}
