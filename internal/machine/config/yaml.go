package config

// This file reads YAML, for the settings file and for pace.yaml.

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"pace-node/internal/util/lazy"
	"pace-node/internal/util/textfile"
)

// maxSeparators limits the characters that can start a key or a list item. The parser has no limit of its own, and
// needs about 200 bytes for each key and value.
const maxSeparators = 600_000

// ReadMapping returns a YAML document's keys and values, alternating. The file may have most bytes, in whole MiB.
// It refuses a file in which YAML would drop or change a part of what was typed.
func ReadMapping(data []byte, most int) ([]*yaml.Node, error) {
	if len(data) > most {
		return nil, fmt.Errorf("the file is larger than %d MiB", most>>20)
	}
	// Drop what joining files leaves: a byte order mark before a line, and the final Ctrl-Z of cmd.exe's copy.
	text := bytes.ReplaceAll(textfile.Decode(data), []byte("\n"+textfile.UTF8Mark), []byte("\n"))
	text = bytes.TrimSuffix(text, []byte("\x1a"))
	if err := cmp.Or(checkCharacters(text), textfile.CheckEnd(data)); err != nil {
		return nil, err
	}

	var root *yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var doc yaml.Node
		err := decoder.Decode(&doc)
		switch {
		case errors.Is(err, io.EOF) && root == nil:
			return nil, nil
		case errors.Is(err, io.EOF):
			return root.Content, checkTyped(root, text)
		case err != nil:
			return nil, explainSyntax(err, decoder, text)
		case doc.Content[0].Tag == "!!null": // Nothing follows a "---".
		case root != nil:
			return nil, fmt.Errorf(`line %d: a second YAML document starts here; remove the "---"`, doc.Line)
		case doc.Content[0].Kind != yaml.MappingNode:
			return nil, fmt.Errorf("line %d: expected a YAML mapping: %s", doc.Content[0].Line, keyAndValue)
		default:
			root = doc.Content[0]
		}
	}
}

// checkCharacters refuses the characters that the parser would refuse without a line, and too many separators.
func checkCharacters(text []byte) error {
	line, separators := 1, 0
	for len(text) > 0 {
		c, size := utf8.DecodeRune(text)
		text = text[size:]

		switch {
		case c == utf8.RuneError && size == 1:
			return fmt.Errorf("line %d: a character is not valid UTF-8; save the file as UTF-8", line)
		case endsLine(c, text):
			line++
		case c == 0:
			return fmt.Errorf("line %d: it has a NUL character, as UTF-16 has; save the file as UTF-8", line)
		case unicode.IsControl(c) && c != '\t' && c != '\r', c == 0xfffe, c == 0xffff:
			return fmt.Errorf("line %d: it has the control character %U; remove it", line, c)
		case c == ',', c == ':', c == '[', c == '{', c == '?', c == '-' && startsWithSpace(text):
			separators++
		}
	}

	if separators > maxSeparators {
		return fmt.Errorf("the file has more than %d keys, commas and list items; move large data into files",
			maxSeparators)
	}
	return nil
}

// endsLine reports whether the parser counts a new line after c. rest is the text after c.
func endsLine(c rune, rest []byte) bool {
	if c == '\r' {
		return len(rest) == 0 || rest[0] != '\n'
	}
	return c == '\n' || c == 0x85 || c == 0x2028 || c == 0x2029
}

func startsWithSpace(text []byte) bool {
	c, _ := utf8.DecodeRune(text)
	return unicode.IsSpace(c)
}

// cursor finds the text at the parser's positions. Its cost is the distance from one position to the next.
type cursor struct {
	text                 []byte
	offset, line, column int // line and column count from 0
}

// seek returns the text from a line and column on, which count from 1. It cannot go back to an earlier line.
func (c *cursor) seek(line, column int) []byte {
	line, column = line-1, column-1
	for c.line == line && c.column > column {
		_, size := utf8.DecodeLastRune(c.text[:c.offset])
		c.offset -= size
		c.column--
	}
	for c.offset < len(c.text) && (c.line < line || c.line == line && c.column < column) {
		character, size := utf8.DecodeRune(c.text[c.offset:])
		c.offset += size
		c.column++
		if endsLine(character, c.text[c.offset:]) {
			c.line++
			c.column = 0
		}
	}
	return c.text[c.offset:]
}

// cutLine returns the first line of a text, without its line ending, and the other lines.
func cutLine(text []byte) (line, rest []byte) {
	end := bytes.IndexAny(text, "\r\n")
	if end < 0 {
		return text, nil
	}
	return text[:end], bytes.TrimPrefix(bytes.TrimPrefix(text[end:], []byte("\r")), []byte("\n"))
}

const (
	keyAndValue        = `"key: value", with a plain space after the colon`
	adviseQuotes       = "put the text in single quotes"
	adviseSingleQuotes = `in double quotes, a backslash starts an escape. Use single quotes, as in 'C:\temp'`
)

var (
	parserPrefix = lazy.Regexp(`^yaml: (line \d+: )?`)
	// noBreakSpace matches a line with such a space in its indentation, or after a colon or a dash.
	noBreakSpace    = lazy.Regexp(`(^ *|[:-])\x{a0}`)
	errSpecialSpace = errors.New("it has a special space, as from a web page; replace it with a plain space")
	// tagInList matches a last item that starts with !. YAML takes the closing bracket for a part of that tag.
	tagInList = lazy.Regexp(`[\[,] *![^\s\]]*\]`)
	// openQuote matches a line whose last value starts with a quote that the line does not close.
	openQuote = lazy.Regexp(`^[^"'#]*[:,\[-] +("([^"\\]|\\.)*|'([^']|'')*)$`)
)

// explainSyntax adds the line and advice to an error of the parser. It quotes no line, which may hold a secret.
func explainSyntax(err error, decoder *yaml.Decoder, text []byte) error {
	cause := parserPrefix().ReplaceAllString(err.Error(), "")
	has := func(part string) bool { return strings.Contains(cause, part) }
	line := parserLine(decoder, "parser", "problem_mark")
	start := parserLine(decoder, "parser", "context_mark") // of the key, the quotes or the brackets around it
	if has("unknown anchor") {
		line = parserLine(decoder, "event", "start_mark")
	}
	if line == 0 || start == 0 {
		return err
	}

	lineAt := func(number int) []byte {
		found, _ := cutLine((&cursor{text: text}).seek(number, 1))
		return found
	}
	written := lineAt(line)
	indent := written[:len(written)-len(bytes.TrimLeft(written, " \t-"))]
	opened := lineOfOpenQuote(text, line)

	advice := "check the indentation; if a text starts with a bracket or a quote, put all of it in single quotes"
	switch {
	case !has("escape") && noBreakSpace().Match(written):
		advice = errSpecialSpace.Error()
	case has("max depth"):
		advice = "nest less deeply"
	case has("expected ':'"):
		line, advice = start, "write "+keyAndValue
	case has("comment or line break"), has("indentation indicator"):
		advice = "if a text starts with > or |, " + adviseQuotes
	case has("end of stream"), has("document indicator"):
		line, advice = start, adviseClosing(lineAt(start))
	case has("escape"), has("hexdecimal"):
		advice = adviseSingleQuotes
	case has("tab character"), has("cannot start any token") && bytes.ContainsRune(indent, '\t'):
		advice = "indent with spaces, and not with a tab"
	case has("cannot start any token"):
		advice = "if a text starts with @, % or `, " + adviseQuotes
	case has("alphabetic or numeric"), has("unknown anchor"):
		advice = "if a text starts with * or &, " + adviseQuotes + ", as in '*.iso'"
	case opened > 0:
		line, advice = opened, adviseClosing(lineAt(opened))
	case has("expected ',' or") && tagInList().Match(lineAt(start)):
		line, advice = start, errTag.Error()
	case has("expected ',' or"):
		advice = "close the bracket; if a text has a bracket or a comma, " + adviseQuotes
		if start != line {
			advice = fmt.Sprintf("close the bracket, or add a comma before line %d", line)
		}
		line = start
	case has("mapping values"):
		advice = `check the indentation, and the colon of the key before; if a text has ": ", ` + adviseQuotes
	case has("tag"):
		advice = "if a text starts with !, " + adviseQuotes
	}
	return fmt.Errorf("line %d: %s; %s", line, cause, advice)
}

// adviseClosing returns the advice for a line that leaves a quote open, as "C:\" does.
func adviseClosing(line []byte) string {
	if bytes.Contains(line, []byte(`\"`)) {
		return adviseSingleQuotes
	}
	return "close the quotes"
}

// lineOfOpenQuote returns the last line with a quote before the given one, if it leaves that quote open. Otherwise it
// returns 0. Such a text ends at the next quote, so the parser fails only there.
func lineOfOpenQuote(text []byte, line int) int {
	before := text[:len(text)-len((&cursor{text: text}).seek(line, 1))]
	quote := bytes.LastIndexAny(before, `"'`)
	if quote < 0 {
		return 0
	}
	start := bytes.LastIndexByte(before[:quote], '\n') + 1
	if written, _ := cutLine(before[start:]); len(written) > 1<<16 || !openQuote().Match(written) {
		return 0
	}
	return 1 + bytes.Count(before[:start], []byte("\n"))
}

// parserLine returns the line of one of the parser's positions, or 0 if the library no longer has that field.
// The library does not export them. Its own message has the start of the enclosing block, which may be far away.
func parserLine(decoder *yaml.Decoder, owner, position string) int {
	value := reflect.ValueOf(decoder)
	for _, field := range []string{"parser", owner, position, "line"} {
		if value = reflect.Indirect(value); value.Kind() != reflect.Struct {
			return 0
		}
		value = value.FieldByName(field)
	}
	if !value.CanInt() {
		return 0
	}
	return int(value.Int()) + 1
}
