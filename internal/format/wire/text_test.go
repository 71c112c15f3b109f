package wire

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestValidEndpoint(t *testing.T) {
	long := strings.Repeat("h", MaxEndpoint-5)
	for s, want := range map[string]bool{
		"office-a:6674": true, "10.0.0.1:1": true, "10.0.0.1:65535": true, "[fe80::1]:6674": true,
		"[::1]:6674": true, "[fe80::1%eth0]:6674": true, "pc_7.lan:6674": true, "büro:6674": true, "a:80": true,
		long + ":6674": true, "": false, ":6674": false, "host": false, "host:": false, "host:0": false,
		"host:65536": false, "host:00000": false, "host:100000": false, "host:-1": false, "host:+80": false,
		"host: 80": false, "host:6674 ": false, "host:http": false, "::1:6674": false, "fe80::1:6674": false,
		"[fe80::1]": false, "[fe80::1:6674": false, "fe80::1]:6674": false, "[]:6674": false,
		"[host]:6674": false, "[10.0.0.1]:6674": false, "[fe80::1]x:6674": false, "[[::1]]:6674": false,
		"a:b:80": false, "http://host:6674": false, "host/path:6674": false, "user@host:6674": false,
		"a,b:6674": false, "ho st:6674": false, "host\n:6674": false, "host\x1b[31m:6674": false,
		"host\x00:6674": false, "ho\xffst:6674": false, "h\u202est:6674": false, "[fe80::1%\x1b]:6674": false,
		"\"h\":6674": false, long + "h:6674": false,
	} {
		if got := ValidEndpoint(s); got != want {
			t.Errorf("ValidEndpoint(%.40q) = %v, want %v", s, got, want)
		}
	}
}

func TestValidID(t *testing.T) {
	for s, want := range map[string]bool{
		"a": true, "A-Z.a_z-09": true, strings.Repeat("x", 64): true, ".": true, "-": true, "": false,
		strings.Repeat("x", 65): false, "a b": false, "a@b": false, "ü": false, "a\x00": false, "a/b": false,
		"a:b": false,
	} {
		if got := ValidID(s); got != want {
			t.Errorf("ValidID(%q) = %v, want %v", s, got, want)
		}
	}
}

func TestValidTextAndPrintable(t *testing.T) {
	for s, want := range map[string]string{
		"": "", "Büro 7 ☃": "Büro 7 ☃", `a "b" \c`: `a "b" \c`, "日本": "日本", "🖥": "🖥", "a\nb": `a\nb`,
		"\x1b[31m": `\x1b[31m`, "\x7f": `\x7f`, "\u0085": `\u0085`, "\xff": `\xff`, "a\x00": `a\x00`,
		"\u202eevil": `\u202eevil`, "\u2066": `\u2066`, "\u2028": `\u2028`, "\ufeff": `\ufeff`,
		"\u200f": `\u200f`, "x\xc3": `x\xc3`,
	} {
		if got := Printable(s); got != want || ValidText(s) != (s == want) {
			t.Errorf("Printable(%q) = %q, want %q; ValidText %v", s, got, want, ValidText(s))
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		s := string(rapid.SliceOf(rapid.Byte()).Draw(t, "s"))
		if p := Printable(s); !ValidText(p) {
			t.Fatalf("Printable(%q) = %q is not printable", s, p)
		}
	})
}
