package cli

import (
	"io"
	"strings"
	"testing"

	"pace-node/internal/cli/ui"
	"pace-node/internal/format/identity"
	"pace-node/internal/membership/invite"
	"pace-node/test/textforms"
)

func TestAnInviteIsReadInEveryForm(t *testing.T) {
	voter := invite.Voter{Key: identity.NewPrivateKey([32]byte{1}).Public(), Endpoint: "10.0.0.1:6674"}
	whole := (&invite.Invite{Fleet: strings.Repeat("02", 16), Voters: []invite.Voter{voter}}).Encode()
	wrapped := whole[:6] + "\n" + whole[6:70] + "\n  " + whole[70:] + "\n"

	// rest is what stays for the next command of the user's shell.
	read := func(input string, isTyped bool) (rest string, err error) {
		stdin := strings.NewReader(input)
		streams := ui.Streams{Stdin: stdin, Stdout: io.Discard, Stderr: io.Discard}
		streams.Terminal.Interactive = isTyped
		_, err = invite.Parse(readInvite(ui.NewConsole(t.Context(), streams, func(text string) string { return text })))
		return input[len(input)-stdin.Len():], err
	}

	for _, text := range []string{whole + "\n", wrapped, `"` + whole + "\"\n"} {
		for name, input := range textforms.Of(text) {
			if _, err := read(input, false); err != nil {
				t.Errorf("%s of %q: %v", name, text, err)
			}
			if _, err := invite.Parse(input); err != nil || !invite.IsIn(input) {
				t.Errorf("%s of %q, as an argument: %v", name, text, err)
			}
		}
	}

	for _, c := range []struct {
		input            string
		isTyped, isValid bool
	}{
		{whole + "\n", false, true}, {textforms.UTF16(wrapped), false, true}, {"\n" + wrapped, true, true},
		{"nonsense\n", false, false}, {whole[:70] + "\n\n", true, false}, {"\n\n", true, false},
	} {
		if rest, err := read(c.input+"next\n", c.isTyped); rest != "next\n" || (err == nil) != c.isValid {
			t.Errorf("%q: %v, and %q is left", c.input, err, rest)
		}
	}
}
