package redact

import (
	"regexp"
	"strings"

	"pace-node/internal/util/lazy"
)

// The log attributes for text that may hold a password. Log such text only as a string under one of these names, and
// never in a message or an error. Put it last, because the attributes after it are withheld too.
const (
	AttrOutput   = "output"    // the end of a script's output
	AttrLastLine = "last_line" // the line of that output that names the error
	AttrStderr   = "stderr"    // what the provisioning helper has printed
	AttrCommand  = "command"   // the command of "pacectl run", with its arguments
)

var (
	outputAttribute  = attributePattern(AttrOutput, AttrLastLine, AttrStderr)
	commandAttribute = attributePattern(AttrCommand)
)

// attributePattern matches an attribute up to the start of its value, in a log of text or of JSON.
func attributePattern(names ...string) func() *regexp.Regexp {
	return lazy.Regexp(`\b(` + strings.Join(names, "|") + `)(=|":")`)
}

// LoggedOutput cuts a log line where it starts to quote a script or a helper. A line of JSON stays valid.
func LoggedOutput(line string) string { return cutAfter(outputAttribute(), line) }

// LoggedCommand cuts a log line where it starts to quote a command of "pacectl run". A line of JSON stays valid.
func LoggedCommand(line string) string { return cutAfter(commandAttribute(), line) }

// cutAfter does not look for the end of the value, because the system's log may have truncated or escaped it.
func cutAfter(attribute *regexp.Regexp, line string) string {
	found := attribute.FindStringIndex(line)
	if found == nil {
		return line
	}

	line = line[:found[1]] + "[withheld]"
	if strings.HasPrefix(line, "{") {
		line += `"}` // The cut has removed the end of the string and of the object.
	}
	return line
}
