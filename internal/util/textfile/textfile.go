// Package textfile turns the bytes of a user's file into text. Every reader that parses such a file starts here,
// and no other package knows what a byte order mark looks like.
package textfile

import (
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// UTF8Mark is the byte order mark of UTF-8.
const UTF8Mark = "\ufeff"

// Decode returns a file's text in UTF-8, without a byte order mark. It converts UTF-16 that starts with such a mark,
// as Windows PowerShell and Notepad write it. All other bytes stay as they are, so that a parser can name invalid ones.
func Decode(data []byte) []byte {
	// This cannot fail, because the decoder replaces invalid UTF-16.
	text, _, _ := transform.Bytes(Decoder(), data)
	return text
}

// Decoder is Decode for a stream.
func Decoder() transform.Transformer { return unicode.BOMOverride(transform.Nop) }

// Lines decodes a file, and splits it like strings.Split. A line ends with LF or CRLF, or with CR in a file without LF.
// It drops what joining files leaves: a byte order mark before a line, and the final Ctrl-Z of cmd.exe's copy.
func Lines(data []byte) []string {
	text := strings.TrimSuffix(string(Decode(data)), "\x1a")
	if !strings.Contains(text, "\n") {
		return strings.Split(text, "\r")
	}

	lines := strings.Split(text, "\n")
	for i, line := range lines {
		lines[i] = strings.TrimPrefix(strings.TrimRight(line, "\r"), UTF8Mark)
	}
	return lines
}

// IsUTF8 reports whether decoded text is in UTF-8. Windows-1252 has invalid bytes. UTF-16 without a byte order mark,
// as from PowerShell's >>, has zero bytes.
func IsUTF8(text string) bool { return utf8.ValidString(text) && !strings.Contains(text, "\x00") }

// CheckEnd refuses a file in UTF-16 to which a shell's >> has added text in another encoding. Decode makes Chinese
// letters of that text. They would become a part of the value or the comment in the last line.
func CheckEnd(data []byte) error {
	if !IsUTF16(data) {
		return nil
	}
	// The added text ends with LF. In little-endian UTF-16, only the letters of Punjabi and Gujarati end with that
	// byte. But the character before such a letter ends with it too, or is ASCII and ends with 0.
	n := len(data)
	endsWithLF := Mark(data) == "\xff\xfe" && data[n-1] == '\n' && (data[n-2] == '\r' || data[n-3] > '\n')
	if n%2 == 0 && !endsWithLF {
		return nil
	}
	return fmt.Errorf("line %d: the file is in UTF-16, but ends in another encoding, as after >>; "+
		"type its end again, and save it as UTF-8", len(Lines(data)))
}

// Mark returns the byte order mark that a file starts with, or "". It is for files that keep their bytes.
func Mark(data []byte) string {
	for _, mark := range []string{UTF8Mark, "\xff\xfe", "\xfe\xff"} {
		if bytes.HasPrefix(data, []byte(mark)) {
			return mark
		}
	}
	return ""
}

// IsBrokenUTF16 reports whether a file is in UTF-16, and has half of a character, which Decode replaces.
func IsBrokenUTF16(data []byte) bool {
	if !IsUTF16(data) {
		return false
	}
	order := unicode.BigEndian
	if Mark(data) == "\xff\xfe" {
		order = unicode.LittleEndian
	}
	again, _ := unicode.UTF16(order, unicode.UseBOM).NewEncoder().Bytes(Decode(data))
	return len(data) > len(Mark(data)) && !bytes.Equal(again, data)
}

// IsUTF16 reports whether a file starts with a byte order mark of UTF-16.
func IsUTF16(data []byte) bool { return Mark(data) != "" && Mark(data) != UTF8Mark }
