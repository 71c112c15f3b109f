package runs

// This file words a run for the fleet's log: in full for administrators, and without its arguments for everybody else.

import (
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/host"
	"pace-node/internal/util/lazy"
)

// A command cannot pose as one of these texts, because its brackets would be quoted.
const (
	diffStart   = "(only a diff with the folder " // The web page hides such an entry.
	folderStart = "(in the folder "
)

// describe returns the whole command as one line. Control characters are escaped.
func describe(c signed.Command) string {
	if c.Diff {
		return fmt.Sprintf("%s%.12s)", diffStart, wire.Printable(c.Folder.SHA256))
	}

	words := make([]string, len(c.Argv))
	for i, word := range c.Argv {
		words[i] = wire.Printable(host.ShellQuote(word))
	}
	if c.Folder != nil {
		words = slices.Insert(words, 0, fmt.Sprintf("%s%.12s)", folderStart, wire.Printable(c.Folder.SHA256)))
	}
	return strings.Join(words, " ")
}

// programPath matches a word that can only be the path of a program. A command's first word may be something else by
// mistake, such as PGPASSWORD=secret, a URL with a login, or a whole command line in quotes.
var programPath = lazy.Regexp(`^'?((?:[A-Za-z]:|\.)\\[\pL\pN_.\\+-]+|[\pL\pN_./+-]+)'?(?: |$)`)

// WithoutArguments returns what every machine may know of a run's text in the log: only the program's name.
// An argument may be a password. The digest of the run's folder is left out too, because it could confirm a guess.
func WithoutArguments(text string) string {
	if strings.HasPrefix(text, diffStart) {
		return text
	}
	if strings.HasPrefix(text, folderStart) {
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
