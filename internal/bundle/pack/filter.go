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
	// Exclude has the patterns of paths to leave out. See matcher.matches.
	Exclude []string
	// Include has the patterns of paths to pack with all that they contain, even if git ignores them.
	// They are relative to the folder.
	Include []string
	// AllowSecrets names the secrets whose values may be in the folder. It is for the caller of Packed.FindSecrets.
	AllowSecrets []string

	globs map[string]glob // each pattern of both lists, without a leading slash; clean sets it
}

// clean validates the patterns, and writes them like the names in the archive: ./docs/ becomes docs, and
// separators become forward slashes.
func (f Filter) clean() (cleaned Filter, err error) {
	tidy := func(pattern string) string { return path.Clean(filepath.ToSlash(joinAccents(pattern))) }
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

// matcher applies a Filter to one folder, and records which patterns have matched.
type matcher struct {
	Filter
	typed    string          // the folder as the operator named it, with forward slashes
	excluded map[string]bool // the patterns of Exclude that have matched
	included map[string]bool // the patterns of Include that have matched
}

func newMatcher(filter Filter, folder string) (*matcher, error) {
	cleaned, err := filter.clean()
	if err != nil {
		return nil, err
	}
	typed := path.Clean(filepath.ToSlash(joinAccents(folder)))
	return &matcher{Filter: cleaned, typed: typed, excluded: map[string]bool{}, included: map[string]bool{}}, nil
}

// applyFilter decides whether a path stays out of the archive. f.forced lists the paths that git ignores, but
// that Include keeps in. applyFilter adds the path to that list, unless a parent folder is listed already.
//
// It always tries both lists of patterns, and records each match. A pattern that never matches is reported later.
func (f *walkedFolder) applyFilter(name string, isFolder bool) (leaveOut bool) {
	match := f.filter.matchInclude(name)
	excluded := f.filter.matchExclude(name)
	gitIgnores := f.git.within(f.git.ignored, name)

	switch {
	case excluded:
		return true
	case match == includesPath:
		if gitIgnores && !f.isInForced(name) {
			f.forced = append(f.forced, name)
		}
		return false
	case match == mayIncludeChild && isFolder:
		return false // The walk must enter this folder to find the included path.
	}
	return gitIgnores
}

// isInForced reports whether a parent of name is in forced. The walk is depth first, so only the last entry of forced
// can be such a parent.
func (f *walkedFolder) isInForced(name string) bool {
	return len(f.forced) > 0 && strings.HasPrefix(name, f.forced[len(f.forced)-1]+"/")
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
func (m *matcher) matchInclude(name string) includeMatch {
	best := includesNothing
	parts := strings.Split(joinAccents(name), "/")
	for _, pattern := range m.Include {
		wanted := m.globs[pattern]
		matches := wanted.startsLike(parts)

		switch {
		case matches && len(parts) >= len(wanted):
			m.included[pattern] = true
			best = includesPath
		case matches:
			best = max(best, mayIncludeChild)
		}
	}
	return best
}

// includesByName reports whether a pattern of Include matches a path itself, and not only one of its parents.
func (m *matcher) includesByName(name string) bool {
	parts := strings.Split(joinAccents(name), "/")
	return slices.ContainsFunc(m.Include, func(pattern string) bool { return m.globs[pattern].matches(parts) })
}

// checkIncluded refuses each pattern of Include that has matched nothing. Include is for files that git ignores,
// such as downloaded Ansible roles. A fresh clone lacks those files, so its bundle would be incomplete.
// Exclude wins here too, so an operator can go on without those files.
func (f *walkedFolder) checkIncluded() {
	for _, pattern := range f.filter.Include {
		switch {
		case f.filter.included[pattern]:
		case !f.filter.matchExcludeWithParents(pattern):
			f.refuse(pattern, fmt.Errorf("it is to be included, but the folder has no such path; "+
				"download it first, or go on without it by adding %s", ExcludeFlag(pattern)))
		case !f.forRun:
			f.note("machines that get this push will lose %s, because it is excluded", pattern)
		}
	}
}

// patternEscaper makes a path into a pattern that matches it. A backslash would be taken for a separator on Windows.
var patternEscaper = strings.NewReplacer("[", "[[]", "*", "[*]", "?", "[?]")

// ExcludeFlag returns the flag that leaves out one path, and no file of that name in another folder.
// The path may come from somebody else's commit, so the flag is quoted for a shell.
func ExcludeFlag(name string) string {
	return display.Argument("--exclude=/" + patternEscaper.Replace(name))
}

// includeOrExclude returns the advice for a path that only the operator can decide about.
func includeOrExclude(name string) string {
	return fmt.Sprintf("leave it out with %s, or let every machine read it with %s",
		ExcludeFlag(name), display.Argument("--include=/"+patternEscaper.Replace(name)))
}

// matchExclude compares a path with all patterns of Exclude, and records those that match.
func (m *matcher) matchExclude(name string) (excluded bool) {
	parts := strings.Split(joinAccents(name), "/")
	for _, pattern := range m.Exclude {
		if m.matches(pattern, parts) {
			m.excluded[pattern] = true
			excluded = true
		}
	}
	return excluded
}

// matches follows two rules of .gitignore: a pattern without a slash matches in every folder, and one that
// starts with a slash only at the top. A pattern may also start with the packed folder's name, as a shell completes it.
// So in "pacectl push site", the patterns notes.txt, /notes.txt and site/notes.txt all match the name notes.txt.
func (m *matcher) matches(pattern string, parts []string) bool {
	wanted := m.globs[pattern]
	if !strings.Contains(pattern, "/") {
		return wanted.matches(parts[len(parts)-1:])
	}

	inFolder := wanted
	if rest, found := strings.CutPrefix(pattern, m.typed+"/"); found { // m.typed is "site" in the example.
		inFolder = wanted[len(wanted)-len(strings.Split(rest, "/")):]
	}
	return wanted.matches(parts) || inFolder.matches(parts)
}

// matchExcludeWithParents calls matchExclude for a path and then for its parents, until one is excluded.
func (m *matcher) matchExcludeWithParents(name string) (excluded bool) {
	for ; name != "."; name = path.Dir(name) {
		if m.matchExclude(name) {
			return true
		}
	}
	return false
}
