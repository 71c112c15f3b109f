package wire

import (
	"net/netip"
	"strconv"
	"strings"

	"pace-node/internal/format/terms"
)

// ValidEndpoint reports whether s is a host:port, with an IPv6 address in brackets.
func ValidEndpoint(s string) bool {
	colon := strings.LastIndexByte(s, ':')
	if colon <= 0 || len(s) > MaxEndpoint {
		return false
	}

	port := s[colon+1:]
	if len(port) > 5 { // ParseUint would accept any number of leading zeros.
		return false
	}
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
		return false
	}

	host := s[:colon]
	if host[0] != '[' {
		return validHost(host) && !strings.Contains(host, ":")
	}
	host, closed := strings.CutSuffix(host[1:], "]")
	addr, _ := netip.ParseAddr(host) // After an error, addr is zero, and Is6 is false.
	return closed && addr.Is6() && validHost(host)
}

// validHost refuses characters that would break a URL, a list or a quoted text.
// It accepts non-ASCII letters, because Windows allows them in host names.
func validHost(s string) bool { return ValidText(s) && !strings.ContainsAny(s, " /\\@?#,\"'`<>[]") }

// ValidID reports whether s matches [A-Za-z0-9._-]{1,64}.
func ValidID(s string) bool {
	for _, c := range []byte(s) {
		isLetter := (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z')
		isDigit := c >= '0' && c <= '9'
		isPunctuation := c == '.' || c == '_' || c == '-'
		if !isLetter && !isDigit && !isPunctuation {
			return false
		}
	}
	return s != "" && len(s) <= MaxID
}

// Printable makes s safe for a terminal or a log. Unless s is valid text, it is escaped as by strconv.Quote.
func Printable(s string) string {
	if ValidText(s) {
		return s
	}
	quoted := strconv.Quote(s)
	escaped := quoted[1 : len(quoted)-1]
	return strings.ReplaceAll(escaped, `\"`, `"`) // Without the surrounding quotes, a quote needs no escape.
}

// ValidText reports whether s is UTF-8 without control characters or bidirectional overrides.
func ValidText(s string) bool { return terms.ValidText(s) }
