// Package textfile turns the bytes of a user's file into text. Every reader that parses such a file starts here.
package textfile

import (
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns a file's text in UTF-8, without a byte order mark. It converts UTF-16 that starts with such a mark,
// as Windows PowerShell and Notepad write it. All other bytes stay as they are, so that a parser can name invalid ones.
func Decode(data []byte) []byte {
	// This cannot fail, because the decoder replaces invalid UTF-16.
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	return text
}
