package markdown

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gomarkdown/markdown/ast"

	"pace-node/internal/cli/ui"
)

// style is a set of the ways in which text can stand out.
type style int

const (
	bold style = 1 << iota
	dim
	underlined
	code

	plain style = 0
)

// ansiNumbers has the number of each style, in the order of the constants.
var ansiNumbers = []string{"1", "2", "4", "36"}

// escape returns the ANSI escape that turns the style on.
func (s style) escape() string {
	var numbers []string
	for bit, number := range ansiNumbers {
		if s&(1<<bit) != 0 {
			numbers = append(numbers, number)
		}
	}
	return "\x1b[" + strings.Join(numbers, ";") + "m"
}

// span is text in one style.
type span struct {
	text  string
	style style
}

// phrase is text for one line.
type phrase []span

func (p phrase) width() (total int) {
	for _, s := range p {
		total += columns(s.text)
	}
	return total
}

func columns(text string) int { return ui.Plain(text).Width() }

// paint returns a phrase as text. Each style ends within the phrase, because a pager may start at any line.
func (r *renderer) paint(p phrase) string {
	var painted strings.Builder
	for len(p) > 0 {
		look, text := p[0].style, ""
		for ; len(p) > 0 && p[0].style == look; p = p[1:] {
			text += p[0].text
		}

		if r.colour && look != plain && text != "" {
			text = look.escape() + text + "\x1b[0m"
		}
		painted.WriteString(text)
	}
	return painted.String()
}

// word is text that stays on one line, such as a whole command with the full stop after it.
type word struct {
	phrase
	startsLine bool
	links      []int // the numbers of the links that end in this word
}

// join puts spaces between words.
func join(words []word) (line phrase) {
	for i, w := range words {
		if i > 0 {
			line = append(line, span{text: " ", style: line[len(line)-1].style & w.phrase[0].style})
		}
		line = append(line, w.phrase...)
	}
	return line
}

// splitter collects the words of a block.
type splitter struct {
	words   []word
	inWord  bool // the next text continues the last word
	newLine bool // the next word starts a line
}

// add adds text that stays whole.
func (s *splitter) add(text string, look style) {
	if text == "" {
		return
	}
	if !s.inWord {
		s.words = append(s.words, word{startsLine: s.newLine})
		s.inWord = true
		s.newLine = false
	}
	last := &s.words[len(s.words)-1]
	last.phrase = append(last.phrase, span{text: text, style: look})
}

// addProse adds text that may be broken at its spaces.
func (s *splitter) addProse(text string, look style) {
	for i, part := range strings.Split(strings.ReplaceAll(text, "\n", " "), " ") {
		if i > 0 {
			s.inWord = false
		}
		s.add(part, look)
	}
}

func (s *splitter) breakLine() {
	s.inWord = false
	s.newLine = true
}

// words returns the words of a paragraph, a heading or a cell.
func (r *renderer) words(block ast.Node, look style) []word {
	var s splitter
	r.split(&s, block, look)
	return s.words
}

// split adds the children of a node to s.
func (r *renderer) split(s *splitter, parent ast.Node, look style) {
	for _, node := range parent.GetChildren() {
		switch node := node.(type) {
		case *ast.Text:
			s.addProse(string(node.Literal), look)
		case *ast.Softbreak:
			s.addProse(" ", look)
		case *ast.Hardbreak:
			s.breakLine()
		case *ast.Code:
			s.add(r.inlineCode(node), look|code)
		case *ast.Strong:
			r.split(s, node, look|bold)
		case *ast.Emph:
			r.split(s, node, look|underlined)
		case *ast.Link:
			r.split(s, node, look)
			if !showsDestination(node) {
				r.addLink(s, string(node.Destination))
			}
		case *ast.Image:
			r.split(s, node, look)
			r.addLink(s, string(node.Destination))
		case *ast.HTMLSpan:
			html := strings.Join(strings.Fields(string(node.Literal)), " ")
			if strings.EqualFold(strings.Trim(html, "< />"), "br") {
				s.breakLine()
			} else if !isComment(html) {
				s.addProse(html, look) // It may be a placeholder, such as <name>.
			}
		}
	}
}

// inlineCode returns the text of a code span. Without colour, quotes show where it ends within a sentence.
// They are not backquotes, because a shell would run the output of a command that is pasted with those.
func (r *renderer) inlineCode(node *ast.Code) string {
	text := string(node.Literal)
	if isInTable(node) { // A table needs a backslash before each pipe, and the parser leaves that in code.
		text = strings.ReplaceAll(text, `\|`, "|")
	}

	standsAlone := false
	switch node.Parent.(type) {
	case *ast.Paragraph, *ast.Heading, *ast.TableCell:
		standsAlone = len(node.Parent.GetChildren()) == 1
	}

	switch {
	case r.colour || standsAlone:
		return text
	case strings.Contains(text, `"`):
		return "'" + text + "'"
	}
	return `"` + text + `"`
}

func isInTable(node ast.Node) bool {
	_, isTable := node.(*ast.Table)
	return isTable || (node != nil && isInTable(node.GetParent()))
}

// showsDestination reports whether a link's text is its URL.
func showsDestination(link *ast.Link) bool {
	text, ok := ast.GetFirstChild(link).(*ast.Text)
	return ok && isURL(string(link.Destination)) && string(text.Literal) == string(link.Destination)
}

func isURL(destination string) bool { return strings.Contains(destination, ":") }

// addLink adds a link's number after its text. listLinks says later how to open that link.
func (r *renderer) addLink(s *splitter, destination string) {
	target := r.targetOf(destination)
	if !slices.Contains(r.targets, target) {
		r.targets = append(r.targets, target)
	}
	number := slices.Index(r.targets, target) + 1

	if s.inWord {
		s.add(" ", plain)
	}
	s.add(fmt.Sprintf("[%d]", number), dim)
	last := &s.words[len(s.words)-1]
	last.links = append(last.links, number)
}

// targetOf returns the command that opens a link, or else the place that it leads to.
func (r *renderer) targetOf(destination string) string {
	if isURL(destination) {
		return destination
	}

	relative, anchor, hasAnchor := strings.Cut(destination, "#")
	file := path.Join(path.Dir(r.File), cmp.Or(relative, path.Base(r.File)))
	switch {
	case !r.CanPrint(file):
		return file + " in the source code"
	case hasAnchor:
		return "pacectl help " + file + "#" + anchor
	}
	return "pacectl help " + file
}

// listLinks adds a line for each link in words. A command ends its line, so no punctuation is pasted with it.
func (r *renderer) listLinks(words []word, indent int) {
	var listed []int
	for _, w := range words {
		for _, number := range w.links {
			if !slices.Contains(listed, number) {
				listed = append(listed, number)
				r.line(phrase{{text: fmt.Sprintf("[%d] %s", number, r.targets[number-1]), style: dim}}, indent+2)
			}
		}
	}
}
