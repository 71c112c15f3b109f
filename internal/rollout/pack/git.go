package pack

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"pace-node/internal/fleet"
)

// gitMode is the kind of an entry in git's index.
type gitMode string

const (
	gitExecutable gitMode = "100755"
	gitLink       gitMode = "120000"
	gitSubmodule  gitMode = "160000"
)

// checkout is what git says about a folder. Names are relative to that folder, with forward slashes.
type checkout struct {
	ignored map[string]bool
	modes   map[string]gitMode // of the tracked files
	asked   map[string]bool    // the folders that git has described, with all below them

	unmerged  map[string]bool
	wantsCRLF map[string]bool // .gitattributes asks for Windows line endings
	converted map[string]bool // committed with LF, but checked out with CRLF although .gitattributes does not ask

	ignoredAsWhole bool // the folder lies in a checkout that ignores it, like build/
}

// open asks git about the folder that is being packed, and returns its commit.
func (c *checkout) open(folder string) (fleet.Origin, error) {
	c.ignored = map[string]bool{}
	c.modes = map[string]gitMode{}
	c.asked = map[string]bool{}
	c.unmerged = map[string]bool{}
	c.wantsCRLF = map[string]bool{}
	c.converted = map[string]bool{}

	switch {
	case c.inCheckout(folder):
		if err := c.add(folder, ""); err != nil {
			return fleet.Origin{}, err
		}
		return describeCommit(folder)
	case exists(filepath.Join(folder, ".gitignore")):
		return fleet.Origin{}, c.addWithoutRepository(folder, "")
	}
	return fleet.Origin{}, nil
}

// inCheckout reports whether folder belongs to a git checkout. One that is ignored as a whole does not.
func (c *checkout) inCheckout(folder string) bool {
	for parent := folder; !exists(filepath.Join(parent, ".git")); parent = filepath.Dir(parent) {
		if parent == filepath.Dir(parent) {
			return false
		}
	}

	_, notIgnored := git(folder, "check-ignore", "--quiet", ".")
	c.ignoredAsWhole = notIgnored == nil && !exists(filepath.Join(folder, ".git"))
	return !c.ignoredAsWhole
}

// addWithoutRepository obeys the .gitignore of a copied checkout, which may still hold the ignored files.
func (c *checkout) addWithoutRepository(folder, prefix string) error {
	repository, err := os.MkdirTemp("", "pacectl")
	if err != nil {
		return err
	}
	defer os.RemoveAll(repository)

	if _, err := git(repository, "init", "--quiet", "--bare"); err != nil {
		return err
	}
	return c.add(folder, prefix, "--git-dir="+repository, "--work-tree=.")
}

// add records what git says about a folder, whose names start with prefix.
func (c *checkout) add(folder, prefix string, gitFlags ...string) error {
	list := func(flags ...string) ([]string, error) {
		out, err := git(folder, slices.Concat(gitFlags, []string{"ls-files", "-z"}, flags)...)
		return strings.FieldsFunc(out, func(r rune) bool { return r == 0 }), err
	}

	c.asked[path.Clean(prefix)] = true
	ignored, err := list("--others", "--ignored", "--exclude-standard", "--directory")
	if err != nil {
		return err
	}
	for _, name := range ignored {
		c.ignored[prefix+strings.TrimSuffix(name, "/")] = true
	}

	tracked, err := list("--stage", "--eol")
	for _, line := range tracked { // "MODE HASH STAGE\ti/lf w/crlf attr/ATTRIBUTES\tNAME"
		index, rest, _ := strings.Cut(line, "\t")
		endings, name, _ := strings.Cut(rest, "\t")
		name = prefix + name
		mode, _, _ := strings.Cut(index, " ")

		c.modes[name] = gitMode(mode)
		c.unmerged[name] = !strings.HasSuffix(index, " 0")
		c.wantsCRLF[name] = strings.Contains(endings, "eol=crlf")
		c.converted[name] = strings.HasPrefix(endings, "i/lf") && strings.Contains(endings, "w/crlf") &&
			!c.wantsCRLF[name]
	}
	return err
}

// describeCommit returns the checkout's commit. Only changes inside folder count as uncommitted.
func describeCommit(folder string) (fleet.Origin, error) {
	changes, err := git(folder, "status", "--porcelain", "--untracked-files=normal", "--", ".")
	if err != nil {
		return fleet.Origin{}, err
	}
	origin := fleet.Origin{Uncommitted: changes != ""}

	// This fails in a repository without commits.
	if line, err := git(folder, "log", "-1", "--no-show-signature", "--format=%H %s"); err == nil {
		origin.Commit, origin.Message, _ = strings.Cut(strings.TrimSpace(line), " ")
	}
	return origin, nil
}

// git runs git in a folder, and returns its output.
func git(folder string, args ...string) (string, error) {
	cmd := exec.Command("git", append([]string{"--no-optional-locks", "-c", "core.fsmonitor=false"}, args...)...)
	cmd.Dir = folder
	cmd.Env = slices.DeleteFunc(cmd.Environ(), namesRepository)
	var messages bytes.Buffer
	cmd.Stderr = &messages

	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) {
		return "", errors.New("only git knows which of its files are ignored; install git")
	} else if err != nil {
		return "", fmt.Errorf("git failed with %w: %s", err, strings.Join(strings.Fields(messages.String()), " "))
	}
	return string(out), nil
}

// namesRepository reports whether a variable points git at another repository, as those in a git hook do.
func namesRepository(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return name == "GIT_DIR" || name == "GIT_WORK_TREE" || name == "GIT_INDEX_FILE"
}

// Ancestry says whether a checkout builds on a commit.
type Ancestry uint8

// The answers of FindCommit.
const (
	HasCommit   Ancestry = iota
	LacksCommit          // a push would undo it
	CannotTell           // the clone is shallow
)

// fullHash matches the name of a commit. The fleet supplies that, so git must never see anything else.
var fullHash = regexp.MustCompile(`^[0-9a-f]{40,64}$`)

// FindCommit reports whether the checkout around folder has all changes to that folder up to commit.
// Changes that were rebased count, and so do the operator's own, which may have been amended.
func FindCommit(folder, commit string) Ancestry {
	if !fullHash.MatchString(commit) {
		return LacksCommit
	}

	// This fails if the repository does not know the commit.
	authors, err := git(folder, "log", "--no-show-signature", "--format=<%ae>", "--cherry-pick", "--right-only",
		"HEAD..."+commit, "--", ".")
	own, _ := git(folder, "config", "user.email")
	others := strings.ReplaceAll(authors, "<"+strings.TrimSpace(own)+">\n", "")
	if err == nil && others == "" {
		return HasCommit
	}

	if shallow, _ := git(folder, "rev-parse", "--is-shallow-repository"); strings.TrimSpace(shallow) == "true" {
		return CannotTell
	}
	return LacksCommit
}
