package bundle

import (
	"regexp"
	"strings"
)

// The error of a failed script ends with the last line that it printed. That line is only for administrators, but the
// error travels on in many texts. So the line is put in quotation marks that nothing else uses.

var (
	// Both match a line whose closing mark was cut off. In JSON, the end of the string then ends it.
	quotedInText = regexp.MustCompile(`: “[^”]*”?`)
	quotedInJSON = regexp.MustCompile(`: “(?:[^”"\\]|\\.)*”?`)
)

// quote returns a line of output, to be appended to an error.
func quote(line string) string {
	return ": “" + strings.ReplaceAll(strings.ToValidUTF8(line, ""), "”", `"`) + "”"
}

// PublicText removes what scripts have printed from the errors in a text.
func PublicText(text string) string { return quotedInText.ReplaceAllString(text, "") }

// PublicJSON is PublicText for every string of a document that Go has encoded.
func PublicJSON(document []byte) []byte { return quotedInJSON.ReplaceAll(document, nil) }
