package markdown

import (
	"slices"
	"strings"

	"github.com/gomarkdown/markdown/ast"
)

const columnGap = 3

// row holds the words of each cell. The parser gives all rows of a table the same number of cells.
type row [][]word

// table adds a table in columns if each row fits on one line, and as a list otherwise.
func (r *renderer) table(node *ast.Table, indent int) {
	rows := r.rows(node)

	widths := make([]int, len(rows[0]))
	hasLineBreak := false
	for _, cells := range rows {
		for column, cell := range cells {
			widths[column] = max(widths[column], join(cell).width())
			hasLineBreak = hasLineBreak || slices.ContainsFunc(cell, func(w word) bool { return w.startsLine })
		}
	}
	total := indent - columnGap
	for _, width := range widths {
		total += width + columnGap
	}

	r.wantsGap = !r.afterHeading
	if len(rows) > 1 && (total > r.width || hasLineBreak) {
		r.tableAsList(rows[0], rows[1:], indent)
	} else {
		r.tableInColumns(rows, widths, indent)
	}
	r.wantsGap = true
}

// rows returns the rows of a table. The first row has the headings.
func (r *renderer) rows(table *ast.Table) (rows []row) {
	look := bold
	for _, part := range table.Children { // the header, and then the body
		for _, line := range part.GetChildren() {
			var cells row
			for _, cell := range line.GetChildren() {
				cells = append(cells, r.words(cell, look))
			}
			rows = append(rows, cells)
		}
		look = plain
	}
	return rows
}

func (r *renderer) tableInColumns(rows []row, widths []int, indent int) {
	var rules row
	for _, width := range widths {
		rules = append(rules, []word{{phrase: phrase{{text: strings.Repeat("-", width), style: dim}}}})
	}

	for _, cells := range slices.Concat(rows[:1], []row{rules}, rows[1:]) {
		var line phrase
		start := 0
		for column, cell := range cells {
			line = append(line, span{text: strings.Repeat(" ", start-line.width())})
			line = append(line, join(cell)...)
			start += widths[column] + columnGap
		}
		r.line(line, indent)
	}

	r.wantsGap = true
	r.listLinks(slices.Concat(slices.Concat(rows...)...), indent)
}

// tableAsList adds an item for each row. Each cell starts a line there, after its column's heading.
func (r *renderer) tableAsList(headings row, rows []row, indent int) {
	const bullet = "- "
	inner := indent + len(bullet)

	for _, cells := range rows {
		r.addBullet(bullet, indent)
		var all []word
		for column, cell := range cells {
			if len(cell) > 0 {
				words := slices.Concat(withColon(headings[column]), cell)
				r.fill(words, inner, inner+2)
				all = append(all, words...)
			}
		}
		r.flushBullet()
		r.listLinks(all, inner)
		r.wantsGap = true
	}
}

// withColon returns a column's heading as a label for one cell.
func withColon(heading []word) []word {
	if len(heading) == 0 {
		return nil
	}
	label := slices.Clone(heading)
	last := &label[len(label)-1]
	if !strings.HasSuffix(last.phrase[len(last.phrase)-1].text, "?") {
		last.phrase = slices.Concat(last.phrase, phrase{{text: ":", style: bold}})
	}
	return label
}
