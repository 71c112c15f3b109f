package terms

// This file checks the form of what names a thing: a secret's name, a generated id, or a digest.

import (
	"fmt"
	"regexp"
	"strings"

	"pace-node/internal/util/lazy"
)

var (
	// secretName is compiled on first use, because a count such as {0,62} makes an expression take about 50 kB.
	secretName    = lazy.Regexp(`^[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?$`)
	windowsDevice = regexp.MustCompile(`^(con|prn|aux|nul|com\d|lpt\d)(\.|$)`)
)

// SecretNameProblem checks that a secret's name is a plain file name on every system. If not, it returns the problem
// and a hint. Otherwise both are "".
// The texts never quote the name, because somebody may have typed the secret's value in place of its name.
func SecretNameProblem(name string) (problem, hint string) {
	switch {
	case !secretName().MatchString(name):
		return "the secret's name is not valid",
			"Use up to 64 lower-case letters and digits, with dots, underscores or hyphens between them."
	case windowsDevice.MatchString(name):
		return "the secret's name means a device on Windows", "Choose another name."
	}
	return "", ""
}

// CheckSecretName returns the SecretNameProblem as an error, or nil.
func CheckSecretName(name string) error {
	if problem, hint := SecretNameProblem(name); problem != "" {
		return fmt.Errorf("%s. %s", problem, hint)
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
