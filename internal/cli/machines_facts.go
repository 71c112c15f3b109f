package cli

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/slicesx"
)

// factsHelp ends the help of the commands that may select by facts.
var factsHelp = "\n\nfacts.NAME=VALUE selects by what machines report: facts.os=linux, windows or darwin.\n" +
	"The whole value must match. To compare values, list them with machines --columns.\n" +
	"facts.NAME=* selects the machines that report a fact, and facts.NAME=- the others.\n" +
	session.BuiltInFactsHelp + "\n" +
	"To add your own, give the bundle a script named facts that prints NAME=VALUE lines."

// noteEmptyColumns prints a note for each of the named facts that none of the members reports.
// It skips script-error and script-succeeded, which a machine reports only while its facts script has a problem.
func noteEmptyColumns(out *ui.Console, members []member, names []string) {
	if len(members) == 0 {
		return
	}
	for _, name := range names {
		reportsFact := func(m member) bool { return m.Facts[name] != "" }
		if !wire.IsAboutScript(name) && !slices.ContainsFunc(members, reportsFact) {
			out.Note("none of these machines reports the fact %s. %s", name, session.BuiltInFactsHelp)
		}
	}
}

// factsTable lists members with one column for each named fact. It drops no column, even in a narrow terminal.
func factsTable(f *session.Fleet, t *ui.Text, members []member, names []string) {
	rows := slicesx.Map(members, func(m member) []ui.Styled {
		values := slicesx.Map(names, func(name string) ui.Styled { return ui.Plain(cmp.Or(m.Facts[name], "-")) })
		return append([]ui.Styled{ui.Bold(f.Name(m)), presence(m.Status)}, values...)
	})
	headings := append([]string{"NAME", "STATUS"}, slicesx.Map(names, strings.ToUpper)...)
	t.Table(rows, headings...)
}

func printFacts(t *ui.Text, m member, now time.Time) {
	if len(m.Facts) == 0 {
		return
	}
	t.Section("FACTS")
	t.Table(slicesx.Map(slices.Sorted(maps.Keys(m.Facts)), func(name string) []ui.Styled {
		value := m.Facts[name]
		if !wire.IsAboutScript(name) {
			return []ui.Styled{ui.Dim("  " + name), ui.Plain(value)}
		}

		// This fact says that the facts script fails, or when the script last succeeded. Highlight it.
		if at, err := time.Parse(time.RFC3339, value); err == nil {
			value += " (" + ui.Ago(now.Sub(at)) + ")"
		}
		return []ui.Styled{ui.Yellow("  " + name), ui.Plain(value)}
	}))
}
