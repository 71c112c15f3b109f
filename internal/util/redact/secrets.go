// Package redact hides the values of secrets, and private keys, in what scripts and helpers print.
// It also names the log attributes that hold private text, and withholds them.
package redact

import (
	"bytes"
	"encoding/json"
	"io"
	"net/url"
	"slices"
	"strings"
	"text/template"

	"pace-node/internal/util/display"
)

const (
	// minMasked is the length of the shortest text that is masked, in bytes. Shorter ones occur in any output.
	minMasked = 8
	maskText  = "[secret]"
	// maxQuotedTwice is the length of the longest value that is also masked after two quoting functions, in bytes.
	// That covers passwords and tokens. A large key would have megabytes of such forms.
	maxQuotedTwice = 1 << 10

	// MaxGrowth is how many times longer a quoting function can make a value. For example, js turns = into \u003D.
	MaxGrowth = 6
)

// Masker replaces secret values in a stream. The result does not depend on how the stream is split into writes.
// It ignores the errors of To, because a program must not fail for a log.
type Masker struct {
	To io.Writer

	texts map[string][][]byte // the secret texts to mask, grouped by their first minMasked bytes

	held    []byte // not written yet, because it may be the start of a secret text
	covered int    // how many more bytes to mask, because they are the rest of a secret text that was found
	inMask  bool   // the last byte was masked
	masked  bool   // any byte was masked
}

// NewMasker returns a Masker that replaces the secret values with maskText, and writes the result to the stream to.
func NewMasker(to io.Writer, values [][]byte) *Masker {
	m := &Masker{To: to, texts: map[string][][]byte{}}
	for _, value := range values {
		for _, text := range printedForms(string(value)) {
			m.texts[text[:minMasked]] = append(m.texts[text[:minMasked]], []byte(text))
		}
	}
	return m
}

// TooShort reports whether a script can print all of value without being masked. Scripts may read it line by line, and
// usually drop the white space around it, as $(cat FILE) does with a newline.
func TooShort(value []byte) bool {
	for line := range bytes.Lines(value) {
		if len(bytes.TrimSpace(line)) >= minMasked {
			return false
		}
	}
	return true
}

// printedForms returns the texts to mask for a value. Each has at least minMasked bytes.
func printedForms(value string) []string {
	forms := slices.DeleteFunc(plainForms(value), func(form string) bool { return len(form) < minMasked })
	forms = withQuoted(forms)
	if len(value) <= maxQuotedTwice { // for example, JSON in a shell variable
		forms = withQuoted(forms)
	}
	return forms
}

// escapers has what each quoting function of templates does to a text, without the quotes around it.
// None makes a text shorter.
var escapers = []func(string) string{
	display.EscapeApostrophes,                // shell
	strings.NewReplacer("'", `'\''`).Replace, // not a function, but the trace of bash -x
	escapeForJSON, url.QueryEscape, template.HTMLEscapeString, template.JSEscapeString,
}

// withQuoted returns texts, and all that the escapers make of them, without duplicates.
func withQuoted(texts []string) []string {
	forms := slices.Clone(texts)
	for _, text := range texts {
		for _, escape := range escapers {
			forms = append(forms, escape(text))
		}
	}
	slices.Sort(forms)
	return slices.Compact(forms)
}

// plainForms returns the ways in which a script may print a value without quoting it.
func plainForms(value string) []string {
	trimmed := strings.TrimSpace(value)
	if len(trimmed) < minMasked { // Too short to mask, but with its white space the value may be long enough.
		return []string{value}
	}

	forms := []string{
		trimmed,
		strings.ReplaceAll(trimmed, "\n", "\r\n"),  // on Windows
		strings.Join(strings.Fields(trimmed), " "), // as an unquoted shell variable
	}

	// Mask each line of the value by itself too.
	//
	// A value may hold a PEM private key in the middle of a line, as in {"key": "-----BEGIN …", "password": "…"}.
	// The output may have passed a Redactor, which removes such keys, and the whole line then no longer matches.
	// So also mask the parts of the value before and after each key.
	for _, part := range append(keyBlock().Split(trimmed, -1), trimmed) {
		for line := range strings.Lines(part) {
			forms = append(forms, strings.TrimSpace(line))
		}
	}
	slices.Sort(forms)
	return slices.Compact(forms)
}

// escapeForJSON returns what a template's function json puts between the quotes.
func escapeForJSON(value string) string {
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value) // A string always encodes.
	return strings.TrimSuffix(strings.TrimPrefix(out.String(), `"`), "\"\n")
}

// Write implements io.Writer.
func (m *Masker) Write(p []byte) (int, error) {
	if len(m.texts) == 0 { // Most machines have no secrets, and looking at each byte is slow.
		_, _ = m.To.Write(p)
	} else {
		m.pass(append(m.held, p...), m.mayContinue)
	}
	return len(p), nil
}

// Masked reports whether the Masker has replaced anything so far.
func (m *Masker) Masked() bool { return m.masked }

// Flush ends the stream. It masks and writes the bytes that Write has held back.
func (m *Masker) Flush() {
	neverWait := func([]byte) bool { return false }
	m.pass(m.held, neverWait)
}

// pass masks and writes data, byte by byte. It stops at the first position at which mustWait is true, and keeps the
// rest in m.held.
func (m *Masker) pass(data []byte, mustWait func(rest []byte) bool) {
	out := make([]byte, 0, len(data))
	for ; len(data) > 0 && !mustWait(data); data = data[1:] {
		// Find the longest secret text that starts at this byte.
		for _, text := range m.candidates(data) {
			if bytes.HasPrefix(data, text) {
				m.covered = max(m.covered, len(text))
			}
		}

		// Copy a plain byte. A run of masked bytes becomes one maskText.
		switch {
		case m.covered == 0:
			out = append(out, data[0])
		case !m.inMask:
			out = append(out, maskText...)
			m.masked = true
		}
		m.inMask = m.covered > 0
		m.covered = max(m.covered-1, 0)
	}

	m.held = bytes.Clone(data)
	if len(out) > 0 {
		_, _ = m.To.Write(out)
	}
}

// candidates returns the texts that begin with the same minMasked bytes as data.
func (m *Masker) candidates(data []byte) [][]byte {
	return m.texts[string(data[:min(len(data), minMasked)])]
}

// mayContinue reports whether the next write could complete a text that begins with rest.
func (m *Masker) mayContinue(rest []byte) bool {
	continues := func(text []byte) bool { return len(text) > len(rest) && bytes.HasPrefix(text, rest) }
	if len(rest) >= minMasked {
		return slices.ContainsFunc(m.candidates(rest), continues)
	}

	// rest is too short to look up. All texts of one entry start with the same bytes, so testing the first is enough.
	for _, texts := range m.texts {
		if continues(texts[0]) {
			return true
		}
	}
	return false
}

// MaskFrom returns data from an offset on, with the values masked. That includes a value that begins before the offset.
func MaskFrom(data []byte, offset int, values [][]byte) []byte {
	m := NewMasker(io.Discard, values)
	if len(m.texts) == 0 {
		return data[offset:]
	}

	// Scan and discard the part before the offset. The Masker then knows whether a value reaches across the offset.
	// The part from the offset on stays in m.held, and Flush writes it to out.
	reachedOffset := func(rest []byte) bool { return len(rest) <= len(data)-offset }
	m.pass(data, reachedOffset)

	var out bytes.Buffer
	m.To = &out
	m.inMask = false // If a value reaches across the offset, its maskText was discarded. Write it again.
	m.Flush()
	return out.Bytes()
}
