package statedir

// This file decides which bytes stand for the words of a passphrase. People type the words, or save them in a file,
// and each way must open the backup.

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"pace-node/internal/machine/host"
	"pace-node/internal/util/textfile"
)

// MinPassphrase and MaxPassphrase limit the length of a backup's passphrase, in bytes.
const (
	MinPassphrase = 12
	MaxPassphrase = 1024
)

// plainWords returns what a new backup is encrypted with. Accents and spaces have one form, as in RFC 8265.
// The white space and the double quotes around the words are dropped, because cmd.exe's echo writes both to the file.
//
// Never change this rule without adding its old result to spellings.
func plainWords(passphrase []byte) string {
	words := strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Zs, r) {
			return ' '
		}
		return r
	}, string(passphrase))

	words = strings.Trim(words, " \t\r\x1a") // cmd.exe's copy ends a file with Ctrl-Z.
	for len(words) >= 2 && words[0] == '"' && words[len(words)-1] == '"' {
		words = strings.TrimSpace(words[1 : len(words)-1])
	}
	return norm.NFC.String(words)
}

// spellings returns what a backup with this passphrase may be encrypted with, most likely first.
// Version 0.1.0 used the bytes as they came: also from cmd.exe's echo, and with separate accents.
// Keep the list short, because each spelling costs one run of scrypt.
func spellings(passphrase []byte) (all []string) {
	candidates := []string{string(passphrase)}
	if textfile.IsUTF8(string(passphrase)) {
		words := plainWords(passphrase)
		apart := norm.NFD.String(words)
		candidates = []string{words, string(passphrase), words + " ", apart, apart + " ", `"` + words + `" `}
	}

	for _, candidate := range candidates {
		if len(candidate) >= MinPassphrase && !slices.Contains(all, candidate) {
			all = append(all, candidate)
		}
	}
	return all
}

// errNotUTF8 is for a passphrase in a code page, whose letters have other bytes on another computer or keyboard.
func errNotUTF8(consequence string) error {
	return host.WithFix(ErrPassphrase, "the passphrase is not in UTF-8, "+consequence,
		"Type the words into a new file, and save that as UTF-8, which the echo of cmd.exe does not do. "+
			"Keep the old file, because earlier backups may need it.")
}

// CheckPassphrase refuses a passphrase for a new backup if it is too short, or could not be typed in a terminal.
func CheckPassphrase(passphrase []byte) error {
	words := plainWords(passphrase)
	switch {
	case !textfile.IsUTF8(string(passphrase)):
		return errNotUTF8("so the typed words would not open the backup")
	case len(words) < MinPassphrase:
		return host.WithFix(ErrPassphrase, fmt.Sprintf("the passphrase is too short: %d bytes", len(words)),
			fmt.Sprintf("Use at least %d bytes, for example five words.", MinPassphrase))
	case len(words) > MaxPassphrase || strings.ContainsAny(words, "\r\n"):
		return host.WithFix(ErrPassphrase, "the passphrase is too long or contains a line break",
			fmt.Sprintf("Use one line of at most %d bytes.", MaxPassphrase))
	}
	return nil
}

// SamePassphrase reports whether two passphrases have the same words.
func SamePassphrase(a, b []byte) bool { return plainWords(a) == plainWords(b) }

// wrongPassphrase returns the error for a passphrase of which no spelling opens the backup.
func wrongPassphrase(passphrase []byte) error {
	if !textfile.IsUTF8(string(passphrase)) {
		return errNotUTF8("and is the wrong passphrase for this backup")
	}
	if err := CheckPassphrase(passphrase); err != nil {
		return err
	}
	return host.WithFix(ErrPassphrase, "wrong passphrase for this backup",
		"Use the passphrase that the backup was made with. It cannot be recovered.")
}
