package signed

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/util/display"
	"pace-node/internal/util/textfile"
)

// Key is an operator's public SSH key.
type Key struct {
	ssh.PublicKey
	Comment string
	Only    Limit // the key signs only for machines with these labels; empty if it has no limit
}

// Fingerprint returns "SHA256:…", as ssh-keygen -l prints it.
func (k Key) Fingerprint() string { return ssh.FingerprintSHA256(k.PublicKey) }

// String returns the key as the line of a .pub file, without the newline. It leaves out the limit.
func (k Key) String() string {
	// MarshalAuthorizedKey ends with a newline. keyText turns that into the space before the comment.
	return keyText(string(ssh.MarshalAuthorizedKey(k.PublicKey)) + k.Comment)
}

// ParseKey parses the content of a .pub file: exactly one key, without authorized_keys options.
func ParseKey(file []byte) (Key, error) {
	text := strings.Join(textfile.Lines(file), "\n")
	text = strings.TrimSpace(strings.ReplaceAll(text, "\u00a0", " ")) // A web page may have no-break spaces.
	if quoted, isQuoted := strings.CutPrefix(text, `"`); isQuoted {   // cmd.exe's echo writes its quotes too.
		text = strings.TrimSuffix(quoted, `"`)
	}

	key, comment, options, rest, err := ssh.ParseAuthorizedKey([]byte(text))
	var cause string
	switch {
	case err == nil && len(options) > 0:
		cause = "it has other words before the key"
	case err == nil && len(rest) > 0:
		cause = "it has more lines after the key"
	case err == nil:
		return Key{PublicKey: key, Comment: keyText(comment)}, CheckKeyType(key)
	case text == "":
		cause = "it is empty"
	case !textfile.IsUTF8(text):
		cause = "it is not in UTF-8"
	case strings.HasPrefix(text, "---- BEGIN SSH2"), strings.HasPrefix(text, "PuTTY-User-Key-File"):
		cause = "it is in PuTTY's format; export it from PuTTYgen in OpenSSH's format"
	case strings.Contains(text, " AAAA"), strings.Contains(text, "\nAAAA"): // Each key's base64 starts so.
		cause = "the key is cut off, mistyped or wrapped over several lines"
	default: // Do not quote the parser's error, because a wrong file may hold a secret.
		cause = "it has none"
	}
	return Key{}, errors.New("expected one public SSH key, such as the content of ~/.ssh/id_ed25519.pub, but " + cause)
}

// MarshalText returns the key's line in a signer list or a file of trusted keys.
// A limit comes first, in the form of authorized_keys options: only="env=staging",only="env=test" ssh-ed25519 AAAA…
func (k Key) MarshalText() ([]byte, error) {
	if len(k.Only) == 0 {
		return []byte(k.String()), nil
	}
	return fmt.Appendf(nil, `only="%s" %s`, strings.Join(k.Only, `",only="`), k), k.Only.Check()
}

// UnmarshalText is the inverse of MarshalText.
func (k *Key) UnmarshalText(line []byte) (err error) {
	var only Limit
	if rest, limited := bytes.CutPrefix(line, []byte(`only="`)); limited {
		// Split the line after the last option. Without that end, line becomes empty, and ParseKey refuses it.
		var labels []byte
		labels, line, _ = bytes.Cut(rest, []byte(`" `))
		only = strings.Split(string(labels), `",only="`)
	}

	*k, err = ParseKey(line)
	k.Only = only
	if err != nil {
		return err
	}
	return only.Check()
}

// IndexKey returns the position of the key with this fingerprint, or -1.
func IndexKey(keys []Key, fingerprint string) int {
	return slices.IndexFunc(keys, func(k Key) bool { return k.Fingerprint() == fingerprint })
}

// keyText is like OneLine, but also replaces joiners. A key's name is part of signed lists that every version
// compares, so this rule is part of their format.
func keyText(s string) string {
	words := strings.FieldsFunc(s, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	return strings.ToValidUTF8(strings.Join(words, " "), "")
}

// OneLine replaces each run of spaces and unprintable characters with one space.
// It keeps the joiners of words and emoji.
func OneLine(s string) string {
	s = display.Replace(strings.ToValidUTF8(s, ""), unicode.IsPrint, func(string) string { return " " })
	return strings.Join(strings.Fields(s), " ")
}
