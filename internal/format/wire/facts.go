package wire

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"pace-node/internal/util/textfile"
)

// Facts are what a machine reports about itself, by name. The machine could lie, so a fact must never decide who gets
// a push or a secret. The node collects the BuiltInFacts, and a bundle's script named "facts" can add more.
type Facts map[string]string

// Limits of one machine's facts. Sizes are in bytes, and count names and values.
const (
	MaxFacts     = 48 // leaves room for the built-in facts of later versions
	MaxFactBytes = 2048
	maxFactName  = 32
	maxFactValue = 100

	// The facts script may use only a part of the limits, so that the built-in facts always fit.
	maxScriptFacts = 20
	maxScriptBytes = 1024
)

// These facts exist only while the bundle's facts script has a problem.
const (
	// FactScriptError says why the script has failed, or which line is wrong.
	FactScriptError = "script-error"
	// FactScriptSucceeded is when the failing script last succeeded, in RFC 3339. Its other facts date from then.
	FactScriptSucceeded = "script-succeeded"
)

// IsAboutScript reports whether a fact describes a problem of the facts script, and not the machine.
func IsAboutScript(name string) bool { return name == FactScriptError || name == FactScriptSucceeded }

// BuiltInFacts names the facts that the node collects by itself.
// A script may not set them, even on a system where the node finds no value.
var BuiltInFacts = []string{
	"os", "distribution", "release", "arch", "kernel", "cpus", "memory", "disk-free", "address", "booted",
}

// ValidFactName reports whether name has 1 to 32 lower-case letters, digits, dots, underscores or hyphens.
func ValidFactName(name string) bool {
	return ValidID(name) && len(name) <= maxFactName && name == strings.ToLower(name)
}

// Set stores a value, with its unprintable characters escaped, and cut to maxFactValue bytes. If the cut splits a UTF-8
// character, Set drops that character. It ignores an empty value.
func (f Facts) Set(name, value string) {
	value = Printable(strings.TrimSpace(value))
	if value != "" {
		f[name] = strings.ToValidUTF8(value[:min(len(value), maxFactValue)], "")
	}
}

// Pick returns the facts with these names, or nil if f has none of them.
func (f Facts) Pick(names []string) (picked Facts) {
	for _, name := range names {
		if value, has := f[name]; has {
			if picked == nil {
				picked = Facts{}
			}
			picked[name] = value
		}
	}
	return picked
}

// Size returns the bytes of all names and values.
func (f Facts) Size() (size int) {
	for name, value := range f {
		size += len(name) + len(value)
	}
	return size
}

// Valid reports whether facts from another machine are within the limits, and have no control characters.
func (f Facts) Valid() bool {
	for name, value := range f {
		validValue := len(value) <= maxFactValue && ValidText(value)
		if !ValidFactName(name) || !validValue {
			return false
		}
	}
	return len(f) <= MaxFacts && f.Size() <= MaxFactBytes
}

// ParseFacts reads the NAME=VALUE lines of a facts script. It skips a line that it cannot use, and cuts a long
// value. The fact FactScriptError then describes the first line that was skipped or cut.
func ParseFacts(output string) Facts {
	facts := Facts{}
	firstProblem := ""
	for i, line := range textfile.Lines([]byte(output)) {
		problem := facts.addLine(strings.TrimSpace(line))
		if problem != "" && firstProblem == "" {
			firstProblem = fmt.Sprintf("line %d of the output %s", i+1, problem)
		}
	}
	facts.Set(FactScriptError, firstProblem)
	return facts
}

// addLine stores the fact of one line. It returns what is wrong with the line, as the end of a sentence, or "".
func (f Facts) addLine(line string) (problem string) {
	const notUTF8 = "is not in UTF-8"
	name, value, assigns := strings.Cut(line, "=")
	name = strings.TrimSpace(name)
	switch {
	case line == "":
		return ""
	case strings.Contains(name, "\x00"):
		return notUTF8
	case !assigns || !ValidFactName(name):
		return "is not NAME=VALUE with a lower-case name"
	case slices.Contains(BuiltInFacts, name) || IsAboutScript(name):
		return "sets a built-in fact"
	}

	// Store the fact before checking the limits, because Set may change the value's size.
	f.Set(name, value)
	if len(f) > maxScriptFacts || f.Size() > maxScriptBytes {
		delete(f, name)
		return fmt.Sprintf("is over the limit of %d facts and %d bytes", maxScriptFacts, maxScriptBytes)
	}
	if len(Printable(strings.TrimSpace(value))) > maxFactValue {
		return fmt.Sprintf("was cut after %d bytes", maxFactValue)
	}
	if strings.ContainsRune(value, utf8.RuneError) { // The executor has replaced the invalid bytes.
		return notUTF8
	}
	return ""
}

// System names the operating system for people, such as "Debian 12". The name is cut to 32 bytes, because a status
// answer has one for every machine.
func (f Facts) System() string {
	const maxSystem = 32

	name := f["distribution"]
	switch {
	case name == "":
		name = f["os"]
	case name == "macos":
		name = "macOS"
	case name[0] >= 'a' && name[0] <= 'z':
		name = strings.ToUpper(name[:1]) + name[1:]
	}
	name = strings.TrimSpace(name + " " + f["release"])
	return strings.ToValidUTF8(name[:min(len(name), maxSystem)], "")
}
