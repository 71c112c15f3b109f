package pack

// This file is about a folder that git ignores as a whole, such as build/. The operator has named it, so that rule
// does not count. But another rule may ignore a file in it. That may be a private file such as .env, or the build's
// product such as app.jar. Only the operator knows.

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"pace-node/internal/util/bounded"
	"pace-node/internal/util/textfile"
)

// checkOtherRules refuses the files that the checkout's other rules ignore, until the filter decides about them.
func (f *walkedFolder) checkOtherRules() error {
	if f.git.ignoredBy == nil {
		return nil
	}
	ignored, err := f.git.ignoredBy.ignoredByOtherRules(f.entries)
	if err != nil {
		return cannotPack(f.folder, err)
	}

	isUndecided := func(name string) bool {
		return ignored[joinAccents(name)] && f.filter.matchInclude(name) == includesNothing
	}
	refused := map[string]bool{}
	for _, entry := range f.entries {
		name := entry.Name
		if entry.Typeflag == tar.TypeDir || !isUndecided(name) {
			continue
		}
		for isUndecided(path.Dir(name)) { // Name a folder such as node_modules once.
			name = path.Dir(name)
		}
		if !refused[name] {
			refused[name] = true
			f.refuse(name, fmt.Errorf("git would ignore it even outside this ignored folder, so it may be private; %s",
				includeOrExclude(name)))
		}
	}
	return nil
}

// ignoredByOtherRules returns the entries that git would ignore without the rules that match every file of the folder.
// Their names have joined accents.
//
// git never looks into an ignored folder. So it gets a temporary checkout with a copy of the rules.
func (r repository) ignoredByOtherRules(entries []*tar.Header) (map[string]bool, error) {
	inside, err := filepath.Rel(r.top, r.folder)
	if err != nil {
		return nil, err
	}
	top, err := os.MkdirTemp("", "pacectl")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(top)

	copied, err := r.copyRules(top, inside)
	if err != nil {
		return nil, err
	}
	prefix := "./" + joinAccents(filepath.ToSlash(inside)) + "/" // Without ./, git reads a leading colon as an option.
	if err := copied.dropRulesFor(prefix + anyName); err != nil {
		return nil, err
	}

	var names []string
	for _, entry := range entries {
		name := prefix + joinAccents(entry.Name)
		names = append(names, name)
		if entry.Typeflag == tar.TypeDir { // A rule that ends with a slash matches only a folder that exists.
			if err := os.MkdirAll(filepath.Join(top, name), 0o700); err != nil {
				return nil, err
			}
		}
	}
	found, err := copied.checkIgnore(names)
	ignored := map[string]bool{}
	for _, name := range found {
		ignored[strings.TrimPrefix(name, prefix)] = true
	}
	return ignored, err
}

// copyRules creates a checkout at top, with the rules that r has above its folder. inside is that folder's path in r.
func (r repository) copyRules(top, inside string) (repository, error) {
	if _, err := (repository{folder: top}).git("init", "--quiet", "--template="); err != nil {
		return repository{}, err
	}

	account, local := r.accountRules(), r.localRules()
	if err := checkRules(account, local); err != nil {
		return repository{}, err
	}
	// A later line wins, so the account's rules come before those of the checkout.
	rules := map[string]string{".git/info/exclude": readRules(account) + "\n" + readRules(local)}
	for inside != "." {
		inside = filepath.Dir(inside)
		name := filepath.Join(inside, ".gitignore")
		if info, err := os.Lstat(filepath.Join(r.top, name)); err == nil && info.Mode().IsRegular() { // as git does
			rules[joinAccents(name)] = readRules(filepath.Join(r.top, name))
		}
	}
	for name, text := range rules {
		file := filepath.Join(top, name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o600)); err != nil {
			return repository{}, err
		}
	}

	ignoresCase := cmp.Or(r.answer("config", "--bool", "core.ignoreCase"), "false")
	flags := []string{"-c", "core.excludesFile=", "-c", "core.ignoreCase=" + ignoresCase}
	return repository{folder: top, flags: flags}, nil
}

// accountRules returns the file with the operator's rules for all checkouts.
func (r repository) accountRules() string {
	home, _ := os.UserHomeDir() // Without it, there is no such file.
	settings := cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(cmp.Or(os.Getenv("HOME"), home), ".config"))
	file := cmp.Or(r.answer("config", "--path", "core.excludesFile"), filepath.Join(settings, "git", "ignore"))
	if !filepath.IsAbs(file) {
		return filepath.Join(r.top, file)
	}
	return file
}

// localRules returns the file with the checkout's rules that are not committed.
func (r repository) localRules() string {
	r.folder = r.top
	file := r.answer("rev-parse", "--git-path", "info/exclude")
	if !filepath.IsAbs(file) {
		return filepath.Join(r.top, file)
	}
	return file
}

// readRules returns the text of a file with rules. Like git, it takes an unreadable file for an empty one.
func readRules(file string) string {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	text, _ := bounded.ReadFile(file, maxRules) // checkRules refuses a larger file.
	return joinAccents(string(textfile.Decode(text)))
}

// dropRulesFor deletes rules from a temporary checkout, until none ignores name.
func (r repository) dropRulesFor(name string) error {
	for {
		match, err := r.checkIgnore([]string{name}, "--verbose") // the rule's file, its line, its pattern, and name
		if err != nil || len(match) < 4 || strings.HasPrefix(match[2], "!") {
			return err
		}

		file := filepath.Join(r.folder, match[0])
		lines := strings.Split(readRules(file), "\n")
		line, _ := strconv.Atoi(match[1])
		if !filepath.IsLocal(match[0]) || line < 1 || line > len(lines) {
			return fmt.Errorf("git names an unknown rule, in line %s of %s", match[1], match[0])
		}
		rest := strings.Join(slices.Delete(lines, line-1, line), "\n")
		if err := os.WriteFile(file, []byte(rest), 0o600); err != nil {
			return err
		}
	}
}

// checkIgnore returns the fields that git check-ignore prints for some names.
func (r repository) checkIgnore(names []string, flags ...string) ([]string, error) {
	fields, err := r.listWithInput(names, append([]string{"check-ignore", "-z", "--stdin", "--no-index"}, flags...)...)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 { // No name is ignored.
		return nil, nil
	}
	return fields, err
}
