package templates

// A template's own text is placed byte for byte, with its byte order mark, which a PowerShell script needs.
// So it may be in a code page such as Windows-1252. Values are in UTF-8, and fit such a text only if they are ASCII.

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"pace-node/internal/bundle/list"
)

var errTwoEncodings = errors.New("this line is not in UTF-8, but a value has a letter in UTF-8, " +
	"so the file would have two encodings; save the template as UTF-8")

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
	return fmt.Errorf("%s:%d: %w", t.Name(), number, errTwoEncodings)
}

// checkEncoding is the part of Check for a template that is not in UTF-8.
func (r *Renderer) checkEncoding(e list.Entry, t *prepared) error {
	if t.invalidText != nil { // It equals no value, and Go replaces its letters.
		return fmt.Errorf("%s: this text is not in UTF-8, so its letters would be misread; save the template as UTF-8",
			t.locate(t.invalidText.Pos))
	}

	// A push renders the files of listed machines. Without such a list, all machines have the same values.
	if len(r.list.Machines) == 0 && !utf8.ValidString(t.source) {
		if _, err := r.Render(e, []byte(t.source), list.Machine{}, Placeholders); errors.Is(err, errTwoEncodings) {
			return err
		}
	}
	return nil
}
