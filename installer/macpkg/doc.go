// Package macpkg writes and reads macOS flat packages on any system.
// A flat package is a xar archive of Distribution, PackageInfo, Payload, Scripts and Bom.
//
// The output depends only on the Plan. The readers accept untrusted input and check lengths before they allocate.
package macpkg

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

var (
	// ErrFormat means that an archive is malformed.
	ErrFormat = errors.New("invalid archive")
	// ErrPlan means that the build's input is invalid.
	ErrPlan = errors.New("the package cannot be built")
	// ErrDiffers means that a package's parts do not match.
	ErrDiffers = errors.New("the package is inconsistent")
)

// The bits of a file mode.
const (
	typeMask = 0o170000
	typeFile = 0o100000
	typeDir  = 0o040000
	typeLink = 0o120000
	permMask = 0o7777
)

// Entry is a file, folder or link of a payload.
type Entry struct {
	Path     string // ".", or "./" and a clean path
	Mode     uint32 // type and permissions, as stat gives them
	UID, GID uint32
	MTime    uint32 // seconds since 1970, UTC
	Link     string // where a link points
	Data     []byte // a file's bytes
}

func (e Entry) dir() bool  { return e.Mode&typeMask == typeDir }
func (e Entry) link() bool { return e.Mode&typeMask == typeLink }

func (e Entry) knownType() bool { return e.dir() || e.link() || e.Mode&typeMask == typeFile }

// body returns the entry's content in an archive.
func (e Entry) body() []byte {
	switch {
	case e.link():
		return []byte(e.Link)
	case e.dir():
		return nil
	}
	return e.Data
}

// cleanPath tells whether p is "." or "./" and a clean path below it.
func cleanPath(p string) bool {
	if p == "." {
		return true
	}
	rest, ok := strings.CutPrefix(p, "./")
	return ok && xarPath(rest)
}

// sorted validates a payload and sorts it, with each folder before its content.
func sorted(entries []Entry) ([]Entry, error) {
	out := slices.Clone(entries)
	slices.SortStableFunc(out, func(a, b Entry) int { return cmp.Compare(a.Path, b.Path) })
	dirs := map[string]bool{}
	for i, e := range out {
		switch {
		case !cleanPath(e.Path):
			return nil, fmt.Errorf("%w: %q is not a valid path", ErrPlan, e.Path)
		case i > 0 && out[i-1].Path == e.Path:
			return nil, fmt.Errorf("%w: %s is given twice", ErrPlan, e.Path)
		case e.Path != "." && !dirs[path.Join(".", path.Dir(e.Path))]:
			return nil, fmt.Errorf("%w: the folder of %s is missing before it", ErrPlan, e.Path)
		case e.Mode&^(typeMask|permMask) != 0 || !e.knownType():
			return nil, fmt.Errorf("%w: %s has mode %o: expected a file, folder or link", ErrPlan, e.Path, e.Mode)
		case e.link() && (e.Link == "" || strings.ContainsRune(e.Link, 0)):
			return nil, fmt.Errorf("%w: the link %s points at %q", ErrPlan, e.Path, e.Link)
		}
		if e.dir() {
			dirs[path.Clean(e.Path)] = true
		}
	}
	if len(out) == 0 || out[0].Path != "." || !out[0].dir() {
		return nil, fmt.Errorf("%w: the payload has no root, the folder \".\"", ErrPlan)
	}
	return out, nil
}
