package linuxpkg

import (
	"fmt"
	"regexp"
	"strings"
)

// described matches the output of git describe: tag, commits since the tag, and hash.
var described = regexp.MustCompile(`^v?(\d+(?:\.\d+)*)(?:-([0-9A-Za-z.]+?))?(?:-(\d+)-g([0-9a-f]+))?$`)

// hashed matches the output of git describe --always without a tag.
var hashed = regexp.MustCompile(`^[0-9a-f]{7,40}$`)

// allowed matches versions that are valid for both dpkg and rpm.
var allowed = regexp.MustCompile(`^[0-9][0-9A-Za-z.+~]*$`)

// Version maps what git describes to a version that dpkg and rpm order as git does:
//
//	v1.2.3            1.2.3
//	v1.2.3-rc1        1.2.3~rc1            before 1.2.3
//	v1.2.3-5-gabc     1.2.3+5.gabc         after 1.2.3 and before 1.2.4
//	abc (no tag)      0.0.0+<commits>.gabc before every release
//
// A modified tree adds +dirty. commits is the length of the history.
func Version(describe string, commits int) (string, error) {
	clean, changed := strings.CutSuffix(strings.TrimSpace(describe), "-dirty")
	mark := ""
	if changed {
		mark = "+dirty"
	}
	if hashed.MatchString(clean) {
		return fmt.Sprintf("0.0.0+%d.g%s%s", commits, clean, mark), nil
	}
	m := described.FindStringSubmatch(clean)
	if m == nil {
		return plain(clean)
	}
	v := m[1]
	if m[2] != "" {
		v += "~" + m[2]
	}
	if m[3] != "" {
		v += "+" + m[3] + ".g" + m[4]
	}
	return v + mark, nil
}

// plain validates a version that needs no conversion.
func plain(s string) (string, error) {
	if !allowed.MatchString(s) {
		return "", fmt.Errorf("invalid version %q; use a form like 1.2.3 or 1.2.3~rc1", s)
	}
	return s, nil
}
