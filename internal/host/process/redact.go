package process

import "regexp"

const withheld = "[a key, withheld]"

var (
	keyBlock = regexp.MustCompile(`(?s)-----BEGIN [^\n-]*PRIVATE KEY-----.*?(-----END [^\n-]*PRIVATE KEY-----|$)`)
	keyEnd   = regexp.MustCompile(`(?s)^.*-----END [^\n-]*PRIVATE KEY-----`)
)

// Redact removes PEM private keys from a text, even if their start or end was cut off.
func Redact(s string) string {
	return keyEnd.ReplaceAllString(keyBlock.ReplaceAllString(s, withheld), withheld)
}
