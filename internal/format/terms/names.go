package terms

// This file checks the form of what names a thing: a secret's name, a generated id, or a digest.

import (
	"regexp"
	"strings"

	"pace-node/internal/util/lazy"
)

var (
	// secretName is compiled on first use, because a count such as {0,62} makes an expression take about 50 kB.
	secretName    = lazy.Regexp(`^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$`)
	windowsDevice = regexp.MustCompile(`^(con|prn|aux|nul|com\d|lpt\d)(\.|$)`)
)

// SecretNameError says why a secret cannot have a name.
// It never quotes the name, because somebody may have typed the secret's value in place of its name.
type SecretNameError struct{ Problem, Hint string }

func (e *SecretNameError) Error() string { return e.Problem + ". " + e.Hint }

// CheckSecretName returns a *SecretNameError unless a secret's name is a plain file name on every system.
func CheckSecretName(name string) error {
	switch {
	case !secretName().MatchString(name):
		return &SecretNameError{
			Problem: "the secret's name is not valid",
			Hint:    "Use up to 64 lower-case letters and digits, with dots, underscores or hyphens between them.",
		}
	case windowsDevice.MatchString(name):
		return &SecretNameError{Problem: "the secret's name means a device on Windows", Hint: "Choose another name."}
	}
	return nil
}

// ValidGeneratedID reports whether s has the form of a generated id, such as a machine's: 32 lowercase hex digits.
func ValidGeneratedID(s string) bool { return isHex(s, 32) }

// ValidDigest reports whether s is a SHA-256 in hex. It accepts only lowercase, so each digest has one spelling.
func ValidDigest(s string) bool { return isHex(s, 64) }

func isHex(s string, digits int) bool {
	return len(s) == digits && strings.Trim(s, "0123456789abcdef") == ""
}
