package pack

import (
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/util/display"
)

// Filter changes which files are packed. Its patterns are those of a shell. If both lists match, Exclude wins.
type Filter struct {
	// Exclude has the patterns of paths to leave out. See packer.matches.
	Exclude []string
	// Include has the patterns of paths to pack with all that they contain, even if git ignores them.
	// They are relative to the folder.
	Include []string

	globs map[string]glob // each pattern of both lists, without a leading slash; clean sets it
}

// clean validates the patterns, and writes them like the names in the archive: ./docs/ becomes docs, and
// separators become forward slashes.
func (f Filter) clean() (cleaned Filter, err error) {
	tidy := func(pattern string) string { return path.Clean(filepath.ToSlash(pattern)) }
	for _, pattern := range f.Exclude {
		if strings.Contains(pattern, "**") {
			return f, fmt.Errorf("%q cannot use **; a pattern without a slash matches in every folder", pattern)
		}
		cleaned.Exclude = append(cleaned.Exclude, tidy(pattern))
	}

	for _, pattern := range f.Include {
		relative := strings.TrimPrefix(tidy(pattern), "/")
		isInside := relative != "." && fs.ValidPath(relative)
		if !isInside || strings.Contains(relative, "**") {
			return f, fmt.Errorf("cannot include %q; name a path inside the folder, without **", pattern)
		}
		cleaned.Include = append(cleaned.Include, relative)
	}

	cleaned.globs = map[string]glob{}
	for _, pattern := range slices.Concat(cleaned.Exclude, cleaned.Include) {
		if cleaned.globs[pattern], err = compileGlob(strings.TrimPrefix(pattern, "/")); err != nil {
			return f, err
		}
	}
	return cleaned, nil
}

// applyFilter decides whether a path stays out of the archive. p.Forced lists the paths that git ignores, but
// that Include keeps in. applyFilter adds the path to that list, unless a parent folder is listed already.
//
// It always tries both lists of patterns, and records each match. A pattern that never matches is reported later.
func (p *packer) applyFilter(name string, isFolder bool) (leaveOut bool) {
	match := p.matchInclude(name)
	excluded := p.matchExclude(name)
	gitIgnores := within(p.git.ignored, name)

	switch {
	case excluded:
		return true
	case match == includesPath:
		if gitIgnores && !p.isInForced(name) {
			p.Forced = append(p.Forced, name)
		}
		return false
	case match == mayIncludeChild && isFolder:
		return false // The walk must enter this folder to find the included path.
	}
	return gitIgnores
}

// isInForced reports whether a parent of name is in Forced. The walk is depth first, so only the last entry of Forced
// can be such a parent.
func (p *packer) isInForced(name string) bool {
	return len(p.Forced) > 0 && strings.HasPrefix(name, p.Forced[len(p.Forced)-1]+"/")
}

// includeMatch says what Filter.Include means for one path.
type includeMatch int

// The values of includeMatch, weakest first.
const (
	includesNothing includeMatch = iota
	mayIncludeChild              // a pattern may match something below the path, as "vendor/roles" does for "vendor"
	includesPath                 // a pattern matches the path or one of its parents
)

// matchInclude compares a path with all patterns of Include, and records those that match.
func (p *packer) matchInclude(name string) includeMatch {
	best := includesNothing
	parts := strings.Split(name, "/")
	for _, pattern := range p.filter.Include {
		wanted := p.filter.globs[pattern]
		matches := wanted.startsLike(parts)

		switch {
		case matches && len(parts) >= len(wanted):
			p.included[pattern] = true
			best = includesPath
		case matches:
			best = max(best, mayIncludeChild)
		}
	}
	return best
}

// checkIncluded refuses each pattern of Include that has matched nothing. Include is for files that git ignores,
// such as downloaded Ansible roles. A fresh clone lacks those files, so its bundle would be incomplete.
// Exclude wins here too, so an operator can go on without those files.
func (p *packer) checkIncluded() {
	for _, pattern := range p.filter.Include {
		switch {
		case p.included[pattern]:
		case !p.matchExcludeWithParents(pattern):
			p.refuse(pattern, fmt.Errorf("it is to be included, but the folder has no such path; "+
				"download it first, or go on without it by adding %s", excludeFlag(pattern)))
		case !p.forRun:
			p.note("machines that get this push will lose %s, because it is excluded", pattern)
		}
	}
}

// patternEscaper makes a path into a pattern that matches it. A backslash would be taken for a separator on Windows.
var patternEscaper = strings.NewReplacer("[", "[[]", "*", "[*]", "?", "[?]")

// excludeFlag returns the flag that leaves out one path, and no file of that name in another folder.
// The path may come from somebody else's commit, so the flag is quoted for a shell.
func excludeFlag(name string) string {
	return display.Argument("--exclude=/" + patternEscaper.Replace(name))
}

// matchExclude compares a path with all patterns of Exclude, and records those that match.
func (p *packer) matchExclude(name string) (excluded bool) {
	for _, pattern := range p.filter.Exclude {
		if p.matches(pattern, name) {
			p.matched[pattern] = true
			excluded = true
		}
	}
	return excluded
}

// matches follows two rules of .gitignore: a pattern without a slash matches in every folder, and one that
// starts with a slash only at the top. A pattern may also start with the packed folder's name, as a shell completes it.
// So in "pacectl push site", the patterns notes.txt, /notes.txt and site/notes.txt all match the name notes.txt.
func (p *packer) matches(pattern, name string) bool {
	wanted, parts := p.filter.globs[pattern], strings.Split(name, "/")
	if !strings.Contains(pattern, "/") {
		return wanted.matches(parts[len(parts)-1:])
	}

	inFolder := wanted
	if rest, found := strings.CutPrefix(pattern, p.typed+"/"); found { // p.typed is "site" in the example.
		inFolder = wanted[len(wanted)-len(strings.Split(rest, "/")):]
	}
	return wanted.matches(parts) || inFolder.matches(parts)
}
