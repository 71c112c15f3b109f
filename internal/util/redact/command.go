package redact

import (
	"strings"

	"pace-node/internal/util/lazy"
)

// These start the text of a run with a folder. A command cannot pose as one, because its brackets would be quoted.
const (
	DiffStart   = "(only a diff with the folder " // The web page hides such an entry.
	FolderStart = "(in the folder "
)

// programPath matches a word that can only be the path of a program. A command's first word may be something else by
// mistake, such as PGPASSWORD=secret, a URL with a login, or a whole command line in quotes.
var programPath = lazy.Regexp(`^'?((?:[A-Za-z]:|\.)\\[\pL\pN_.\\+-]+|[\pL\pN_./+-]+)'?(?: |$)`)

// WithoutArguments returns what every machine and the system's log may know of a run's text: only the program's name.
// An argument may be a password. The digest of the run's folder is left out too, because it could confirm a guess.
func WithoutArguments(text string) string {
	if strings.HasPrefix(text, DiffStart) {
		return text
	}
	if strings.HasPrefix(text, FolderStart) {
		_, text, _ = strings.Cut(text, ") ")
	}

	found := programPath().FindStringSubmatch(text)
	switch {
	case found == nil:
		return "…"
	case found[0] == text:
		return found[1]
	}
	return found[1] + " …"
}
