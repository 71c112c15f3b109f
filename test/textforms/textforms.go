// Package textforms writes a text again as editors and Windows save it, for the tests of each reader.
package textforms

import (
	"encoding/binary"
	"strings"
	"unicode/utf16"
)

// Of returns the forms of a text, by their names. Each line of text must end with LF.
func Of(text string) map[string]string {
	endingWith := func(end string) string { return strings.ReplaceAll(text, "\n", end) }
	windows := endingWith("\r\n")
	return map[string]string{
		"clean":              text,
		"no final newline":   strings.TrimSuffix(text, "\n"),
		"empty lines":        "\r\n \n" + text + "\n\n",
		"CRLF":               windows,
		"CR":                 endingWith("\r"),
		"cmd.exe's echo":     endingWith(" \r\n"),
		"cmd.exe's copy":     windows + "\x1a",
		"UTF-8 with a mark":  "\ufeff" + windows,
		"UTF-16":             UTF16(windows),
		"UTF-16, big-endian": encode(binary.BigEndian, windows),
	}
}

// UTF16 returns a text as the > of Windows PowerShell encodes it.
func UTF16(text string) string { return encode(binary.LittleEndian, text) }

func encode(order binary.AppendByteOrder, text string) string {
	var data []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		data = order.AppendUint16(data, unit)
	}
	return string(data)
}
