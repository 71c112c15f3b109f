package pack

// A name such as Zürich has two spellings in Unicode: with the letter ü, or with a u and its dots apart. A Mac's disk
// may store the second, while its git reports the first, and people type the first. So join the accents of a name
// before you compare it with a name from git, a pattern or a setting.

import (
	"os"
	"path"
	"path/filepath"

	"golang.org/x/text/unicode/norm"
)

func joinAccents(text string) string { return norm.NFC.String(text) }

// key returns a name's key in the maps of a checkout. Both spellings have the same key, unless they are two files,
// as they can be on Linux.
func (c *checkout) key(name string) string {
	joined := joinAccents(name)
	if joined == name {
		return name
	}

	own, ownErr := os.Lstat(filepath.Join(c.folder, name))
	other, otherErr := os.Lstat(filepath.Join(c.folder, joined))
	if ownErr == nil && otherErr == nil && !os.SameFile(own, other) {
		return name
	}
	return joined
}

// file returns what git says about a tracked file. For any other name, it returns the zero value.
func (c *checkout) file(name string) trackedFile { return c.tracked[c.key(name)] }

// within reports whether a relative path or one of its parents is in a set of the checkout.
func (c *checkout) within(set map[string]bool, name string) bool {
	return set[c.key(name)] || (name != "." && c.within(set, path.Dir(name)))
}
