package runs

// This file words a run for the fleet's log. Only administrators get all of it; see redact.WithoutArguments.

import (
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/host"
	"pace-node/internal/util/redact"
)

// describe returns the whole command as one line. Control characters are escaped.
func describe(c signed.Command) string {
	if c.Diff {
		return fmt.Sprintf("%s%.12s)", redact.DiffStart, wire.Printable(c.Folder.SHA256))
	}

	words := make([]string, len(c.Argv))
	for i, word := range c.Argv {
		words[i] = wire.Printable(host.ShellQuote(word))
	}
	if c.Folder != nil {
		words = slices.Insert(words, 0, fmt.Sprintf("%s%.12s)", redact.FolderStart, wire.Printable(c.Folder.SHA256)))
	}
	return strings.Join(words, " ")
}
