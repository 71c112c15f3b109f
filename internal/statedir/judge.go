package statedir

import (
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
)

// kind is what a path has to be.
type kind uint8

const (
	kindDir    kind = iota // a folder of ours
	kindSecret             // a file that nobody else may read
	kindFile               // a file that nobody else may change
	kindParent             // the folder above: whoever may rename in it can swap the state directory
)

func (k kind) dir() bool { return k == kindDir || k == kindParent }

// posixFacts is what one lstat tells, and who may own the path.
type posixFacts struct {
	mode fs.FileMode
	uid  int
	self int // the effective user of this process
}

// posixCheck is one row of what makes a path unsafe, asked in order.
type posixCheck struct {
	Name  string
	Kinds []kind
	Bad   func(k kind, f posixFacts) bool
	Say   func(path string, f posixFacts) (what, remedy string)
}

var posixChecks = []posixCheck{
	{
		Name:  "link",
		Kinds: []kind{kindDir, kindSecret, kindFile},
		Bad:   func(_ kind, f posixFacts) bool { return f.mode&fs.ModeSymlink != 0 },
		Say: func(p string, _ posixFacts) (string, string) {
			return fmt.Sprintf("%s is a link, which is not safe here", p),
				"Set --state-dir to the real path, or replace the link with its target."
		},
	},
	{
		Name:  "type",
		Kinds: []kind{kindDir, kindSecret, kindFile},
		Bad: func(k kind, f posixFacts) bool {
			return k.dir() != f.mode.IsDir() || !k.dir() && !f.mode.IsRegular()
		},
		Say: func(p string, f posixFacts) (string, string) {
			return fmt.Sprintf("%s has the wrong file type (%s)", p, f.mode.Type()), "Move it away and start again."
		},
	},
	{
		Name:  "owner",
		Kinds: []kind{kindDir, kindSecret, kindFile},
		Bad:   func(_ kind, f posixFacts) bool { return f.uid != f.self },
		Say: func(p string, f posixFacts) (string, string) {
			return fmt.Sprintf("%s belongs to user %d, but the node runs as user %d", p, f.uid, f.self),
				fmt.Sprintf("sudo chown -R %d %s # or use another --state-dir", f.self, shellQuote(p))
		},
	},
	{
		Name:  "writable",
		Kinds: []kind{kindDir, kindSecret, kindFile},
		Bad:   func(_ kind, f posixFacts) bool { return f.mode.Perm()&0o022 != 0 },
		Say: func(p string, f posixFacts) (string, string) {
			return fmt.Sprintf("%s can be written by others (mode %04o)", p, f.mode.Perm()),
				fmt.Sprintf("Check that nobody changed it, then run: chmod go-w %s", shellQuote(p))
		},
	},
	{
		Name:  "readable",
		Kinds: []kind{kindSecret},
		Bad:   func(_ kind, f posixFacts) bool { return f.mode.Perm()&0o077 != 0 },
		Say: func(p string, f posixFacts) (string, string) {
			return fmt.Sprintf("%s can be read by others (mode %04o), who could impersonate this machine", p,
					f.mode.Perm()),
				fmt.Sprintf("If the key may have leaked, run pace-node --reset-identity. Otherwise run: chmod 600 %s",
					shellQuote(p))
		},
	},
	{
		Name:  "parent",
		Kinds: []kind{kindParent},
		Bad:   func(_ kind, f posixFacts) bool { return f.mode.Perm()&0o002 != 0 && f.mode&fs.ModeSticky == 0 },
		Say: func(p string, f posixFacts) (string, string) {
			return fmt.Sprintf("%s, the parent of the state directory, can be written by everybody (mode %04o)",
				p, f.mode.Perm()), fmt.Sprintf("chmod o-w %s # or use another --state-dir", shellQuote(p))
		},
	},
}

// judgePOSIX asks the rows in order; the first that is bad is the answer.
func judgePOSIX(path string, k kind, f posixFacts) error {
	for _, c := range posixChecks {
		if slices.Contains(c.Kinds, k) && c.Bad(k, f) {
			what, remedy := c.Say(path, f)
			return refuse(ErrUnsafe, what, remedy)
		}
	}
	return nil
}

var plainPath = regexp.MustCompile(`^[A-Za-z0-9_./:@%+=,-]+$`)

// shellQuote makes a path that can be pasted into sh, whatever is in it.
func shellQuote(s string) string {
	if plainPath.MatchString(s) && !strings.HasPrefix(s, "-") {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
