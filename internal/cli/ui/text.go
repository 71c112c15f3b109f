package ui

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"

	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// Text collects output for people. It escapes every argument, so other machines cannot control the terminal.
type Text struct {
	strings.Builder
	Terminal
}

// Styled is a string with an ANSI style. A style never carries meaning alone, because colour may be off.
type Styled struct{ code, Text string }

// Plain returns s without a style, for a table.
func Plain(s string) Styled { return Styled{Text: s} }

// Bold marks a heading or a name.
func Bold(s string) Styled { return Styled{code: "1", Text: s} }

// Dim marks what a reader may skip.
func Dim(s string) Styled { return Styled{code: "2", Text: s} }

// Red marks a failure.
func Red(s string) Styled { return Styled{code: "31", Text: s} }

// Yellow marks a warning.
func Yellow(s string) Styled { return Styled{code: "33", Text: s} }

// paint returns s escaped for the terminal, and with its style if colour is on.
func (t *Text) paint(s Styled) string {
	if !t.Colour || s.code == "" {
		return display.Sentence(s.Text)
	}
	return "\x1b[" + s.code + "m" + display.Sentence(s.Text) + "\x1b[0m"
}

// Line adds one line. Arguments may be styled.
func (t *Text) Line(format string, args ...any) {
	safe := slices.Clone(args)
	for i, arg := range args {
		switch arg := arg.(type) {
		case string:
			safe[i] = t.paint(Plain(arg))
		case Styled:
			safe[i] = t.paint(arg)
		case int: // It may be the width of a verb such as %-*s, and must then stay an int.
		default:
			safe[i] = escaped{arg}
		}
	}
	t.WriteString(strings.TrimRight(fmt.Sprintf(format, safe...), " ") + "\n")
}

// escaped formats a value as usual, and escapes the result. An error or a list may hold another machine's text too.
type escaped struct{ value any }

// Format implements fmt.Formatter.
func (e escaped) Format(out fmt.State, verb rune) {
	fmt.Fprint(out, display.Sentence(fmt.Sprintf(fmt.FormatString(out, verb), e.value)))
}

// Section adds an empty line and a heading.
func (t *Text) Section(title string) { t.Line("\n%s", Bold(title)) }

// Table adds aligned rows of equal length, below headings if there are any. It ignores the terminal's width.
func (t *Text) Table(rows [][]Styled, headings ...string) { t.table(rows, math.MaxInt, headings) }

// Headings names the columns of a table that may be too wide for the terminal.
type Headings struct {
	Always []string
	IfRoom []string // these follow, and are dropped from the right
}

// FittedTable is like Table, but drops columns if the terminal is too narrow.
func (t *Text) FittedTable(rows [][]Styled, headings Headings) {
	t.table(rows, len(headings.Always), slices.Concat(headings.Always, headings.IfRoom))
}

// table shows at least keep columns.
func (t *Text) table(rows [][]Styled, keep int, headings []string) {
	if len(headings) > 0 {
		rows = append([][]Styled{slicesx.Map(headings, Bold)}, rows...)
	}
	if len(rows) == 0 {
		return
	}

	widths := t.columnWidths(rows, keep)
	for _, row := range rows {
		line := ""
		for column, width := range widths {
			line += t.paint(row[column]) + strings.Repeat(" ", width+columnGap-row[column].Width())
		}
		t.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	if len(widths) < len(headings) {
		t.Line("%s", Dim("Some columns do not fit. To see all, add: | less -S"))
	}
}

const columnGap = 2

// columnWidths returns the widths of the columns that fit the terminal, but of at least keep columns.
func (t *Text) columnWidths(rows [][]Styled, keep int) []int {
	var widths []int
	used := 0
	for column := range rows[0] {
		width := 0
		for _, row := range rows {
			width = max(width, row[column].Width())
		}

		overflows := t.Width > 0 && used+width > t.Width // A terminal width of 0 means no limit.
		if overflows && column >= keep {
			break
		}
		widths = append(widths, width)
		used += width + columnGap
	}
	return widths
}

// Key adds a public key in the layout that is used wherever keys are compared: four groups of four characters per line.
func (t *Text) Key(key string) {
	t.Line("")
	for groups := range slices.Chunk(KeyGroups(key), 4) {
		t.Line("    %s", Bold(strings.Join(groups, " ")))
	}
	t.Line("")
}

var keyGroup = regexp.MustCompile(`.{1,4}`)

// KeyGroups splits a public key into groups of four characters.
func KeyGroups(key string) []string { return keyGroup.FindAllString(key, -1) }
