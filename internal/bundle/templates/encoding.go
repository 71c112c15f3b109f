package templates

// A template's own text is placed byte for byte, with its byte order mark, which a PowerShell script needs.
// So it may be in a code page such as Windows-1252. Values are in UTF-8, and fit such a text only if they are ASCII.

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// watchEncoding makes a template that is not in UTF-8 record whether it prints a value that is.
func (t *prepared) watchEncoding(current *rendering) {
	if utf8.ValidString(t.source) {
		return
	}
	t.Funcs(map[string]any{"_print": func(value any) (string, error) {
		text, err := textOf(value)
		if utf8.ValidString(text) && utf8.RuneCountInString(text) < len(text) {
			current.mayMixEncodings = true
		}
		return text, err
	}})
}

// twoEncodings returns the error for a result that has letters both in UTF-8 and in the template's own encoding.
func (t *prepared) twoEncodings() error {
	number := 0
	for line := range strings.Lines(t.source) {
		if number++; !utf8.ValidString(line) {
			break
		}
	}
	return fmt.Errorf("%s:%d: this line is not in UTF-8, but a value has a letter in UTF-8, "+
		"so the file would have two encodings; save the template as UTF-8", t.Name(), number)
}

// checkQuotedTexts refuses a text in quotes that is not in UTF-8. It equals no value, and Go replaces its letters.
func (t *prepared) checkQuotedTexts() error {
	if t.invalidText == nil {
		return nil
	}
	return fmt.Errorf("%s: this text is not in UTF-8, so its letters would be misread; save the template as UTF-8",
		t.locate(t.invalidText.Pos))
}
