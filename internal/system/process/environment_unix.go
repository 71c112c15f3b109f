//go:build unix

package process

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"pace-node/internal/util/lazy"
)

// macPathFiles matches the files in which installers on macOS list their folders, one on each line.
var macPathFiles = "/etc/paths.d/*"

// localPrograms is the usual folder for programs that are not part of the system.
var localPrograms = "/usr/local/bin"

// pathLine matches a line that sets PATH in the file loginVariables, which is /etc/environment.
var pathLine = lazy.Regexp(`(?m)^[ \t]*(?:export[ \t]+)?PATH=["']?([^"'\n#]*)`)

// systemVariables returns the variables from which a script's environment is built. On Unix, they are this process's.
func systemVariables() []string { return os.Environ() }

// systemPath returns the PATH of this process, followed by the usual folders and by those that every login gets.
//
// It adds no folder that another user can change, such as /usr/local/bin with Homebrew. Even the last place is unsafe,
// because scripts try programs that a machine may lack, such as apt-get.
func systemPath() []string {
	usual := []string{"/usr/local/sbin", localPrograms, "/usr/sbin", "/usr/bin", "/sbin", "/bin"}
	if runtime.GOOS == "darwin" {
		usual = []string{"/usr/bin", "/bin", "/usr/sbin", "/sbin", "/opt/pace-node/bin", localPrograms}
	}

	usual = slices.DeleteFunc(usual, isUnsafeUsualFolder)
	safeLoginFolders := slices.DeleteFunc(loginPath(), othersMayWrite)
	return slices.Concat(filepath.SplitList(os.Getenv("PATH")), usual, safeLoginFolders)
}

// isUnsafeUsualFolder is othersMayWrite, except for the system's own folders and for a missing folder.
func isUnsafeUsualFolder(folder string) bool {
	if slices.Contains([]string{"/usr/sbin", "/usr/bin", "/sbin", "/bin"}, folder) {
		return false // Whoever can change these already controls the machine, and no script works without them.
	}
	if _, err := os.Lstat(folder); errors.Is(err, os.ErrNotExist) {
		return othersMayWrite(filepath.Dir(folder)) // A script may create it, install a program there, and run that.
	}
	return othersMayWrite(folder)
}

// loginPath returns the folders that the system adds to the PATH of a login.
func loginPath() (folders []string) {
	variables, _ := os.ReadFile(loginVariables) // All these files are optional.
	for _, match := range pathLine().FindAllStringSubmatch(string(variables), -1) {
		folders = filepath.SplitList(strings.TrimSpace(match[1])) // The last line wins.
	}

	files, _ := filepath.Glob(macPathFiles)
	for _, file := range files {
		content, _ := os.ReadFile(file)
		for line := range strings.Lines(string(content)) {
			folders = append(folders, strings.TrimSpace(line))
		}
	}
	return folders
}

// othersMayWrite reports whether another user could put a program into a folder, which scripts would then run as root.
// That includes a user who can replace a folder or link on the way: alice can swap /home/alice/bin even if root owns
// it, and she can point her link /tmp/bin elsewhere. A missing or relative folder counts as unsafe.
func othersMayWrite(folder string) bool {
	if !filepath.IsAbs(folder) {
		return true
	}
	const maxLinks = 40 // as in Linux; more means a loop

	// Walk the path as the kernel does. The first name is "", which checks the root folder.
	reached, names := "/", strings.Split(folder, "/")
	shared := false // others can add entries to reached
	for links := 0; len(names) > 0; {
		entry := filepath.Join(reached, names[0])
		names = names[1:]
		info, err := os.Lstat(entry)
		if err != nil || links > maxLinks {
			return true
		}
		if owner := int(info.Sys().(*syscall.Stat_t).Uid); owner != 0 && owner != os.Geteuid() {
			return true
		}

		if info.Mode()&os.ModeSymlink != 0 {
			target, err := os.Readlink(entry)
			if err != nil {
				return true
			}
			if filepath.IsAbs(target) {
				reached = "/"
			}
			names = append(strings.Split(target, "/"), names...)
			links++
			continue
		}

		// In a sticky folder such as /tmp, others can add entries, but cannot replace ours.
		shared = info.Mode()&0o022 != 0
		if shared && info.Mode()&os.ModeSticky == 0 {
			return true
		}
		reached = entry
	}
	return shared
}

func setConsoleToUTF8() {}
