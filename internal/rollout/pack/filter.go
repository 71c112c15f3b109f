package pack

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"strings"
)

// Filter changes which files are packed. Its patterns are those of path.Match. If both lists match, Exclude wins.
type Filter struct {
	Exclude []string // is left out; see packer.matches
	Include []string // is packed with all that it contains, even if git ignores it; relative to the folder
}

// clean validates the patterns, and returns them in the form of the archive's names.
func (f Filter) clean() (cleaned Filter, err error) {
	for _, pattern := range f.Exclude {
		if strings.Contains(pattern, "**") {
			return f, fmt.Errorf("%q cannot use **; a pattern without a slash matches in every folder", pattern)
		}
		if pattern, err = cleanPattern(pattern); err != nil {
			return f, err
		}
		cleaned.Exclude = append(cleaned.Exclude, pattern)
	}

	for _, pattern := range f.Include {
		if pattern, err = cleanPattern(pattern); err != nil {
			return f, err
		}
		relative := strings.TrimPrefix(pattern, "/")
		if relative == "." || !fs.ValidPath(relative) || strings.Contains(relative, "**") {
			return f, fmt.Errorf("cannot include %q; name a path inside the folder, without **", pattern)
		}
		cleaned.Include = append(cleaned.Include, relative)
	}
	return cleaned, nil
}

func cleanPattern(pattern string) (string, error) {
	cleaned := path.Clean(filepath.ToSlash(pattern))
	if _, err := path.Match(cleaned, ""); err != nil {
		return "", fmt.Errorf("%q is not a valid pattern", pattern)
	}
	return cleaned, nil
}

// leavesOut reports whether a path stays out of the archive.
func (p *packer) leavesOut(name string, isFolder bool) bool {
	included, isParent := p.includes(name)
	switch {
	case p.excluded(name):
		return true
	case included:
		if within(p.git.ignored, name) && !p.isInForced(name) {
			p.Forced = append(p.Forced, name)
		}
		return false
	case isParent && isFolder:
		return false
	}
	return within(p.git.ignored, name)
}

// isInForced reports whether a parent of name is in Forced. The walk is depth first, so that can only be the last one.
func (p *packer) isInForced(name string) bool {
	return len(p.Forced) > 0 && strings.HasPrefix(name, p.Forced[len(p.Forced)-1]+"/")
}

// includes reports whether Include matches name or one of its parents, and whether it may match a path below name.
func (p *packer) includes(name string) (included, isParent bool) {
	parts := strings.Split(name, "/")
	for _, pattern := range p.filter.Include {
		wanted := strings.Split(pattern, "/")
		depth := min(len(parts), len(wanted))

		switch matches, _ := path.Match(path.Join(wanted[:depth]...), path.Join(parts[:depth]...)); {
		case matches && depth == len(wanted):
			p.included[pattern] = true
			included = true
		case matches:
			isParent = true
		}
	}
	return included, isParent
}

// checkIncluded refuses a folder that lacks an included path. A fresh clone has no downloaded files yet.
func (p *packer) checkIncluded() {
	for _, pattern := range p.filter.Include {
		if !p.included[pattern] {
			p.refuse(pattern, errors.New("it is to be included, but the folder has no such path; download it first"))
		}
	}
}

func (p *packer) excluded(name string) (excluded bool) {
	for _, pattern := range p.filter.Exclude {
		if p.matches(pattern, name) {
			p.matched[pattern] = true
			excluded = true
		}
	}
	return excluded
}

// matches is path.Match, with two rules of .gitignore: a pattern without a slash matches in every folder, and one that
// starts with a slash only at the top. A pattern may also start with the folder, as a shell completes it.
func (p *packer) matches(pattern, name string) bool {
	lastPart, _ := path.Match(pattern, path.Base(name))
	fromTop, _ := path.Match(strings.TrimPrefix(pattern, "/"), name)
	withFolder, _ := path.Match(strings.TrimPrefix(pattern, p.typed+"/"), name)
	return lastPart || fromTop || withFolder
}
