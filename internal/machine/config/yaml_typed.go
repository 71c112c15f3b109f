package config

// This file finds valid YAML that does not mean what was typed, such as "then: ! grep x" and "C:\temp".
// The parsed values no longer show that, so it reads the text at each value's position.

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"pace-node/internal/util/lazy"
)

const pathStart = `(\.\.?|%\w\w+%|\$env:\w+)`

var (
	// knownTag matches the tags of YAML's own types, which are typed on purpose.
	knownTag = lazy.Regexp(`^!!(str|int|float|bool|null|seq|map)(\s|$)`)

	// The next four match the text between double quotes. A \n or \t before a capital letter starts no folder's name.
	// windowsPath matches a backslash after a drive, a server or a key of the registry. A: and B: are rather headings.
	windowsPath = lazy.Regexp(`(^|[\s=;:,('>]|\\")([C-Zc-z]:|\\\\[\w.$-]{2,}|HK[A-Z_]+:?)` +
		`\\([nrt][a-z\d]|t(\\[^t]|$)|[^\Wnrtx]([\w\\.-]|$)|x[^01])`)
	// relativePath matches a backslash after a dot or a variable. Within a text, a line may well end with either.
	// So there, \n matches only before the name of a file, as in %TEMP%\new.txt.
	relativePath = lazy.Regexp(`^` + pathStart + `\\n[a-z]|(^|[\s=;,('>]|\\")` + pathStart +
		`\\(t[a-z]|n[a-z][\w-]*\.(exe|msi|cmd|bat|ps1|txt|log|ini|conf|config|json|xml|zip)\b)`)
	// halfEscaped matches a text that is one path, in which only some backslashes are doubled, as in C:\\shop\temp.
	halfEscaped = lazy.Regexp(`^[A-Za-z]:(\\\\|/)[^=:]*[^\\=:]\\[tn][a-z][^=:]*$`)
	// oddEscape matches an escape that is rather the start of a word, as in \bin and \root, or a shell's \033 and "\ ".
	oddEscape = lazy.Regexp(`(^|[^\\])(\\\\)*\\([abefrvLNP][a-z]{2}|0\d)|[^\s\\](\\\\)*\\ `)

	apostrophe = lazy.Regexp(`\pL'\pL`)
)

var errTag = errors.New("YAML reads ! as a tag, and drops it; if a text starts with !, " + adviseQuotes +
	`. In "only", name the labels that you want`)

func checkTyped(root *yaml.Node, text []byte) error {
	return (&cursor{text: text}).check(root, false)
}

// check compares a node, and all below it, with the text. isItem says that the node is an item of a list.
func (c *cursor) check(node *yaml.Node, isItem bool) error {
	if err := checkOne(node, c.seek(node.Line, node.Column), isItem); err != nil {
		return fmt.Errorf("line %d: %w", node.Line, err)
	}
	for _, child := range node.Content {
		if err := c.check(child, node.Kind == yaml.SequenceNode); err != nil {
			return err
		}
	}
	return nil
}

// checkOne checks the node at the start of written.
func checkOne(node *yaml.Node, written []byte, isItem bool) error {
	if rest, hasAnchor := bytes.CutPrefix(written, []byte("&"+node.Anchor)); hasAnchor && node.Anchor != "" {
		written = bytes.TrimLeftFunc(rest, unicode.IsSpace)
	}
	if bytes.HasPrefix(written, []byte("!")) {
		tag := knownTag().Find(written[:min(len(written), 10)])
		if tag == nil {
			return errTag
		}
		written = bytes.TrimLeftFunc(written[len(tag):], unicode.IsSpace)
	}

	switch isBlock := node.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0; {
	case node.Kind != yaml.ScalarNode:
	case node.Style&yaml.DoubleQuotedStyle != 0:
		return checkEscapes(written)
	case node.Value == "" && isBlock && len(written) > 1 && unicode.IsDigit(rune(written[1])):
		return errors.New("YAML reads > or | with a number as an empty text; " + adviseQuotes)
	case node.Style == 0:
		return checkUnquoted(node, written, isItem)
	}
	return nil
}

// checkEscapes checks the double-quoted text at the start of written.
func checkEscapes(written []byte) error {
	hasEscape := false
	end := 1
	for ; end < len(written) && written[end] != '"'; end++ {
		if written[end] == '\\' {
			hasEscape = true
			end++
		}
	}
	if !hasEscape {
		return nil
	}

	text := written[1:min(end, len(written))]
	if windowsPath().Match(text) || relativePath().Match(text) || halfEscaped().Match(text) ||
		oddEscape().Match(text) {
		return errors.New(adviseSingleQuotes +
			`. If you mean the escape, write its code, such as \x0a for \n, or \x1b for \033`)
	}
	return nil
}

// checkUnquoted checks a text without quotes, which is at the start of written.
func checkUnquoted(node *yaml.Node, written []byte, isItem bool) error {
	if strings.HasPrefix(node.Value, "\u00a0") || strings.HasPrefix(node.Value, "\u3000") {
		return errSpecialSpace
	}

	rest, isOneLine := bytes.CutPrefix(written, []byte(node.Value))
	if !isOneLine {
		first, next := cutLine(written)
		isOneWord := len(bytes.Fields(first)) == 1 // A longer text may be wrapped before a dash.
		if isItem && isOneWord && bytes.HasPrefix(bytes.TrimSpace(next), []byte("- ")) {
			return errors.New("YAML joins the next item to this one, because it is indented more; align the dashes")
		}
		return nil
	}
	if node.Tag != "!!str" || !bytes.HasPrefix(bytes.TrimLeft(rest, " \t"), []byte("#")) {
		return nil
	}

	comment, _ := cutLine(rest)
	quote := unclosedQuote(node.Value)
	if quote != 0 && bytes.IndexByte(apostrophe().ReplaceAll(comment, nil), quote) >= 0 {
		return errors.New(`YAML reads " #" as a comment, and drops the rest of the line; ` +
			"put the whole text in quotes, or the comment on a line of its own")
	}
	return nil
}

// unclosedQuote returns the quote that a command leaves open, or 0. An apostrophe inside a word opens none.
func unclosedQuote(text string) (open byte) {
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == open:
			open = 0
		case open == 0 && (c == '"' || c == '\'') && i > 0 && strings.IndexByte(" =(", text[i-1]) >= 0:
			open = c
		}
	}
	return open
}

// CheckName is CheckPlain for a path or a name, in which an escape for a tab or a line break is always a mistake.
func CheckName(node *yaml.Node) error {
	if node.Style&yaml.DoubleQuotedStyle != 0 && strings.ContainsFunc(node.Value, unicode.IsControl) {
		return errors.New("it has a control character; " + adviseSingleQuotes)
	}
	return CheckPlain(node)
}
