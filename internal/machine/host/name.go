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

// plainName turns a host name into a valid machine name. It removes unprintable characters.
// If the name is too long, it drops the domain: alder.example.com would become alder.
func plainName(host string) string {
	if len(host) > maxName {
		host, _, _ = strings.Cut(host, ".")
	}

	dropUnprintable := func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1 // strings.Map drops the character.
		}
		return r
	}
	host = strings.ToValidUTF8(host, "")
	host = strings.TrimSpace(strings.Map(dropUnprintable, host))
	host = host[:min(len(host), maxName)]
	return strings.ToValidUTF8(host, "") // The cut may have split a character.
}
