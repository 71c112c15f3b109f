package wire

import (
	"net/netip"
	"strconv"
	"strings"
	"unicode/utf8"
)

// ValidEndpoint reports whether s is a host:port, with an IPv6 address in brackets.
func ValidEndpoint(s string) bool {
	colon := strings.LastIndexByte(s, ':')
	if colon <= 0 || len(s) > MaxEndpoint {
		return false
	}

	port := s[colon+1:]
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 || len(port) > 5 {
		return false
	}

	host := s[:colon]
	if host[0] != '[' {
		return validHost(host) && !strings.Contains(host, ":")
	}
	host, closed := strings.CutSuffix(host[1:], "]")
	addr, _ := netip.ParseAddr(host)
	return closed && addr.Is6() && validHost(host)
}

// validHost refuses characters that would break a URL, a list or a quoted text. Windows allows non-ASCII host names.
func validHost(s string) bool { return ValidText(s) && !strings.ContainsAny(s, " /\\@?#,\"'`<>[]") }

// ValidID reports whether s matches [A-Za-z0-9._-]{1,64}.
func ValidID(s string) bool {
	for _, c := range []byte(s) {
		alphanumeric := (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9')
		if !alphanumeric && c != '.' && c != '_' && c != '-' {
			return false
		}
	}
	return s != "" && len(s) <= MaxID
}

// ValidText reports whether s is UTF-8 without control characters or bidirectional overrides.
func ValidText(s string) bool {
	for s != "" && s[0] >= ' ' && s[0] <= '~' { // Most text is plain ASCII, and learners check that of every member.
		s = s[1:]
	}
	return utf8.ValidString(s) && !strings.ContainsFunc(s, isControl)
}

func isControl(r rune) bool {
	control := r < 0x20 || (r >= 0x7f && r <= 0x9f)
	lineBreak := r == 0x2028 || r == 0x2029
	directionOverride := (r >= 0x202a && r <= 0x202e) || (r >= 0x2066 && r <= 0x2069)
	directionMark := r == 0x200e || r == 0x200f || r == 0x061c
	byteOrderMark := r == 0xfeff
	return control || lineBreak || directionOverride || directionMark || byteOrderMark
}

// Printable makes s safe for a terminal or a log. Unless s is valid text, it is escaped as by strconv.Quote.
func Printable(s string) string {
	if ValidText(s) {
		return s
	}
	quoted := strconv.Quote(s)
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}
