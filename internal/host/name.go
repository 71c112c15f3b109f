package host

import (
	"os"
	"strings"
	"unicode"
)

// maxName is the longest name of a machine, in bytes.
const maxName = 64

// Name returns the current host name as a valid machine name, or "" if it is unknown.
func Name() string {
	name, _ := os.Hostname()
	return plainName(name)
}

// plainName removes unprintable characters, and keeps only the first label of a name that is too long.
func plainName(host string) string {
	if len(host) > maxName {
		host, _, _ = strings.Cut(host, ".")
	}

	printable := func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1
		}
		return r
	}
	host = strings.TrimSpace(strings.Map(printable, strings.ToValidUTF8(host, "")))
	return strings.ToValidUTF8(host[:min(len(host), maxName)], "") // The cut may split a character.
}
