package pack

// This file is the only place that starts git. Somebody else may have written to the checkout, and git runs the
// programs that a repository's settings name. So this file turns those settings off. It also finds the repository
// itself, and gives git the path. The one exception is the check of the repository's owner, in openCheckout.

import (
	"bytes"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

var (
	// gitVariables turn off features that can start programs. They are environment variables instead of flags,
	// because an old version of git ignores an unknown variable, but refuses an unknown flag.
	gitVariables = []string{
		"GIT_OPTIONAL_LOCKS=0", // Writing the index would run a hook.
		// A partial clone would fetch missing objects, with any program that its settings name. So allow only the
		// protocol "/", which cannot exist: no protocol, remote helper or alias has that name.
		"GIT_ALLOW_PROTOCOL=/",
		"GIT_NO_LAZY_FETCH=1", // This forbids the same fetch directly, but only newer versions of git know it.
	}
	// gitSettings turn off two features that start programs. core.fsmonitor is empty instead of "false", because git
	// before 2.36 takes "false" for the name of a program.
	gitSettings = []string{"-c", "core.fsmonitor=", "-c", "log.showSignature=false"}
)

// repository runs git in one folder of a checkout.
type repository struct {
	folder string
	top    string // of the checkout; openRepository sets it
	flags  []string
}

// checkoutTop returns the nearest folder that has a .git, from folder upwards, or "".
//
// This is safer than git's own search. A commit cannot add a file named .git. But it can add HEAD, objects, refs and
// config, and git's own search would take those for a repository.
func checkoutTop(folder string) string {
	for !exists(filepath.Join(folder, ".git")) {
		if folder == filepath.Dir(folder) {
			return ""
		}
		folder = filepath.Dir(folder)
	}
	return folder
}

// checkoutAround returns the repository for a typed folder, if that is in a checkout which git can read.
// A folder outside any checkout is no error.
func checkoutAround(typed string) (r repository, ok bool, err error) {
	folder, err := realPath(typed)
	top := checkoutTop(folder)
	if err != nil || top == "" {
		return r, false, err
	}
	r, err = openCheckout(top, folder)
	return r, err == nil, err
}

// openCheckout returns the repository for a folder in the checkout that starts at top.
func openCheckout(top, folder string) (repository, error) {
	// git refuses another account's repository only if it has found that repository by its own search. So let it search
	// once, with a command that starts no program.
	if _, err := (repository{folder: top}).git("rev-parse", "--git-dir"); err != nil {
		return repository{}, err
	}
	return openRepository(filepath.Join(top, ".git"), top, folder)
}

// openRepository returns a repository in which all of git's filters are off. That includes the operator's own filters,
// because they may run a script from the checkout.
func openRepository(gitDir, top, folder string) (repository, error) {
	if err := checkRules(rulesFor(gitDir, top, folder)...); err != nil {
		return repository{}, err
	}

	r := repository{folder: folder, top: top, flags: []string{"--git-dir=" + gitDir, "--work-tree=" + top}}
	settings, err := r.list("config", "-z", "--list")
	if err != nil {
		return repository{}, err
	}

	for _, setting := range settings {
		name, _, _ := strings.Cut(setting, "\n") // With -z, git prints the name, a newline and the value.
		if !strings.HasPrefix(name, "filter.") {
			continue
		}
		if strings.Contains(name, "=") { // In "-c NAME=", git would end the name at the first "=".
			return repository{}, fmt.Errorf("git's setting %q cannot be turned off; rename or delete that filter", name)
		}
		r.flags = append(r.flags, "-c", name+"=")
	}
	return r, nil
}

// hasChanges reports whether the folder differs from its commit.
// Filters are off, so a file that needs one, as in Git LFS, counts as changed once its modification time has changed.
// Files in submodules do not count, because git would read them with the submodule's filters.
func (r repository) hasChanges() (bool, error) {
	changes, err := r.git("status", "--porcelain", "--untracked-files=normal", "--ignore-submodules=dirty", "--", ".",
		":(exclude,glob)**/"+noteName) // A note may be left from the time before "git init".
	return changes != "", err
}

// list runs a git command that has the flag -z, and returns its records.
func (r repository) list(args ...string) ([]string, error) {
	return r.listWithInput(nil, args...)
}

// listWithInput is list for a command that also reads records.
func (r repository) listWithInput(records []string, args ...string) ([]string, error) {
	out, err := r.gitWithInput(strings.Join(records, "\x00"), args...)
	if out == "" {
		return nil, err
	}
	return strings.Split(strings.TrimSuffix(out, "\x00"), "\x00"), err
}

// answer returns the line that a git command prints, or "" if it fails, as for a missing setting.
func (r repository) answer(args ...string) string {
	out, _ := r.git(args...)
	return strings.TrimSpace(out)
}

// git runs git, and returns its output.
func (r repository) git(args ...string) (string, error) { return r.gitWithInput("", args...) }

// command prepares a run of git.
func (r repository) command(input string, args ...string) *exec.Cmd {
	cmd := exec.Command("git", slices.Concat(gitSettings, r.flags, args)...)
	cmd.Dir = r.folder
	cmd.Stdin = strings.NewReader(input)
	cmd.Env = append(slices.DeleteFunc(cmd.Environ(), namesRepository), gitVariables...)
	return cmd
}

func (r repository) gitWithInput(input string, args ...string) (string, error) {
	cmd := r.command(input, args...)
	var messages bytes.Buffer
	cmd.Stderr = &messages

	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) {
		return "", errors.New("only git knows which of its files are ignored; install git")
	}
	if err != nil {
		return "", fmt.Errorf("git failed with %w: %s", err, strings.Join(strings.Fields(messages.String()), " "))
	}
	return string(out), nil
}

// namesRepository reports whether an environment variable, given as NAME=VALUE, points git at another repository.
// Such variables are set when pacectl runs in a git hook.
// GIT_CONFIG would hide the repository's filters from "git config", but not from the other commands.
func namesRepository(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return slices.Contains([]string{"GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_CONFIG"}, name)
}
