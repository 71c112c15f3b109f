package cli

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"pace-node/internal/api"
	"pace-node/internal/cli/local"
)

// text collects output for people. It escapes every string argument, so other machines cannot control the terminal.
type text struct {
	strings.Builder
	local.Terminal
}

// styled is a string with an ANSI style. A style never carries meaning alone, because colour may be off.
type styled struct{ code, text string }

func plain(s string) styled  { return styled{text: s} }
func bold(s string) styled   { return styled{code: "1", text: s} }
func dim(s string) styled    { return styled{code: "2", text: s} }
func red(s string) styled    { return styled{code: "31", text: s} }
func yellow(s string) styled { return styled{code: "33", text: s} }

func (s styled) width() int { return utf8.RuneCountInString(api.Sentence(s.text)) }

func (t *text) paint(s styled) string {
	if !t.Colour || s.code == "" {
		return api.Sentence(s.text)
	}
	return "\x1b[" + s.code + "m" + api.Sentence(s.text) + "\x1b[0m"
}

// line adds one line. Arguments may be styled.
func (t *text) line(format string, args ...any) {
	safe := slices.Clone(args)
	for i, arg := range args {
		switch arg := arg.(type) {
		case string:
			safe[i] = t.paint(plain(arg))
		case styled:
			safe[i] = t.paint(arg)
		}
	}
	t.WriteString(strings.TrimRight(fmt.Sprintf(format, safe...), " ") + "\n")
}

func (t *text) section(title string) { t.line("\n%s", bold(title)) }

// table adds aligned rows of equal length, below headings if there are any.
// If the terminal is too narrow, it drops columns from the right, but keeps at least keep of them.
func (t *text) table(rows [][]styled, keep int, headings ...string) {
	if len(headings) > 0 {
		rows = append([][]styled{each(headings, bold)}, rows...)
	}
	if len(rows) == 0 {
		return
	}

	widths := t.columnWidths(rows, keep)
	for _, row := range rows {
		line := ""
		for column, width := range widths {
			line += t.paint(row[column]) + strings.Repeat(" ", width+columnGap-row[column].width())
		}
		t.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	if len(widths) < len(headings) {
		t.line("%s", dim("Some columns do not fit. To see all, add: | less -S"))
	}
}

const columnGap = 2

// columnWidths returns the widths of the columns that fit the terminal, but of at least keep columns.
func (t *text) columnWidths(rows [][]styled, keep int) []int {
	var widths []int
	used := 0
	for column := range rows[0] {
		width := 0
		for _, row := range rows {
			width = max(width, row[column].width())
		}

		overflows := t.Width > 0 && used+width > t.Width
		if overflows && column >= keep {
			break
		}
		widths = append(widths, width)
		used += width + columnGap
	}
	return widths
}

// key adds a public key in the layout that is used wherever keys are compared: four groups of four characters per line.
func (t *text) key(key string) {
	t.line("")
	for groups := range slices.Chunk(keyGroups(key), 4) {
		t.line("    %s", bold(strings.Join(groups, " ")))
	}
	t.line("")
}

var keyGroup = regexp.MustCompile(`.{1,4}`)

func keyGroups(key string) []string { return keyGroup.FindAllString(key, -1) }

// print writes doc, a pointer to a document, as JSON if --json is set. Otherwise it writes what render adds.
func (a *app) print(doc any, render func(*text)) error {
	t := &text{Terminal: a.Terminal}
	if a.json {
		encoded, err := api.Encode(doc)
		if err != nil {
			return err
		}
		t.Write(encoded)
	} else {
		render(t)
	}

	_, err := io.WriteString(a.Stdout, t.String())
	return err
}

// done prints the outcome of a change.
func (a *app) done(result *api.Done, err error) error {
	if err != nil {
		return err
	}
	return a.print(result, func(t *text) {
		if !a.script {
			t.line("%s", a.hint(result.Text))
			return
		}
		t.line("done: %s", result.Text)
		if result.Revision != 0 {
			t.line("revision %d", result.Revision)
		}
	})
}

// note prints a remark on stderr.
func (a *app) note(format string, args ...any) {
	fmt.Fprintln(a.Stderr, "note:", api.Sentence(a.hint(fmt.Sprintf(format, args...))))
}

// duration rounds milliseconds down to one unit: "3 days".
func duration(ms int64) string {
	d := time.Duration(max(ms, 0)) * time.Millisecond
	switch {
	case d < time.Minute:
		return count(int(d.Seconds()), "second")
	case d < time.Hour:
		return count(int(d.Minutes()), "minute")
	case d < 48*time.Hour:
		return count(int(d.Hours()), "hour")
	default:
		return count(int(d.Hours()/24), "day")
	}
}

func ago(ms int64) string {
	if ms < 1000 {
		return "just now"
	}
	return duration(ms) + " ago"
}

func since(unix int64) string { return ago(time.Since(time.Unix(unix, 0)).Milliseconds()) }

func count(n int, noun string) string { return api.Plural(n, noun, noun+"s") }

// list names a few things: "a, b and c", or "a, b, c, d, e and 7 more".
func list(names []string) string { return listOf(names, len(names)) }

// listOf is list for a total of which only some names are known.
func listOf(names []string, total int) string {
	const most = 6
	if total > min(most, len(names)) {
		shown := min(most-1, len(names))
		names = append(slices.Clone(names[:shown]), fmt.Sprint(total-shown, " more"))
	}
	if last := len(names) - 1; last > 0 {
		return strings.Join(names[:last], ", ") + " and " + names[last]
	}
	return strings.Join(names, "")
}

// each converts every item.
func each[T, U any](items []T, convert func(T) U) []U {
	out := make([]U, len(items))
	for i, item := range items {
		out[i] = convert(item)
	}
	return out
}

// filter returns a copy with only the items to keep.
func filter[T any](items []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(items), func(item T) bool { return !keep(item) })
}
