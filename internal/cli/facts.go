package cli

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/selector"
	"pace-node/internal/wire"
)

var builtInFactsHelp = "Built in: " + strings.Join(wire.BuiltInFacts, ", ") + "."

// factsHelp ends the help of the commands that may select by facts.
var factsHelp = "\n\nfacts.NAME=VALUE selects by what machines report: facts.os=linux, windows or darwin.\n" +
	"The whole value must match. To compare values, list them with machines --columns.\n" +
	builtInFactsHelp + "\n" +
	"To add your own, give the bundle a script named facts that prints NAME=VALUE lines."

// refuseFacts returns an error if a word selects by a fact.
func refuseFacts(words ...string) error {
	if at := slices.IndexFunc(words, selector.IsFact); at >= 0 {
		return usageError("Use names or labels. To list those machines, run: pacectl machines "+api.Word(words[at]),
			"facts select only for the list of machines and for run, because a machine can claim any fact")
	}
	return nil
}

// matchingFacts is matching for the commands that may select by facts. It returns the facts with these names.
func (a *app) matchingFacts(f *fleet, words, names []string, mustMatch bool) ([]member, error) {
	_, err := f.factNames(each(filter(words, selector.IsFact), func(word string) string {
		name, _, _ := strings.Cut(word, "=")
		return name
	}))
	if err != nil {
		return nil, err
	}

	return a.matching(words, func(query api.MachineQuery) (api.Listing, error) {
		query.Facts = names
		return a.listFully(query)
	}, mustMatch)
}

// noteUnknownFact says that no machine reports the fact of a selector's word, which is often a typo.
func (a *app) noteUnknownFact(word string) {
	name, _, _ := strings.Cut(strings.TrimPrefix(word, selector.FactPrefix), "=")
	if slices.Contains(wire.BuiltInFacts, name) {
		a.note("no machine reports %s. To see the values, run: pacectl machines --columns=%s", word, name)
	} else {
		a.note("no machine reports %s. %s", word, builtInFactsHelp)
	}
}

// noteEmptyColumns says which of the named facts none of the members has.
func (a *app) noteEmptyColumns(members []member, names []string) {
	for _, name := range names {
		hasIt := func(m member) bool { return m.Facts[name] != "" }
		if len(members) > 0 && name != wire.FactScriptError && !slices.ContainsFunc(members, hasIt) {
			a.note("none of these machines reports the fact %s. %s", name, builtInFactsHelp)
		}
	}
}

// factNames validates typed names of facts, and returns them without their prefix.
func (f *fleet) factNames(typed []string) ([]string, error) {
	if len(typed) > 0 && isLearner(f.Self) {
		return nil, refusal("not-a-voter", "Run the command on a voter. To list them, run: pacectl machines voter",
			"only voters hold the facts of other machines")
	}

	names := each(typed, func(name string) string { return strings.TrimPrefix(name, selector.FactPrefix) })
	for _, name := range names {
		if !wire.ValidFactName(name) {
			return nil, usageError("To see a machine's facts, run: pacectl show", "%q is not the name of a fact", name)
		}
	}
	return names, nil
}

// factsTable lists members with one column for each named fact. It keeps them all, even in a narrow terminal.
func (f *fleet) factsTable(t *text, members []member, names []string) {
	rows := each(members, func(m member) []styled {
		values := each(names, func(name string) styled { return plain(cmp.Or(m.Facts[name], "-")) })
		return append([]styled{bold(f.name(m)), presence(m.Status)}, values...)
	})
	headings := append([]string{"NAME", "STATUS"}, each(names, strings.ToUpper)...)
	t.table(rows, len(headings), headings...)
}

func printFacts(t *text, m member) {
	if len(m.Facts) == 0 {
		return
	}
	t.section("FACTS")
	t.table(each(slices.Sorted(maps.Keys(m.Facts)), func(name string) []styled {
		if name == wire.FactScriptError {
			return []styled{yellow("  " + name), plain(m.Facts[name])}
		}
		return []styled{dim("  " + name), plain(m.Facts[name])}
	}), 2)
}
