package process

import (
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

// privateVariable matches the variables of the node and its service manager.
// With them, a program could read the node's secrets, or report to systemd as if it were the node.
var privateVariable = regexp.MustCompile(`(?i)^(PACE_|NOTIFY_SOCKET=|WATCHDOG_|LISTEN_|CREDENTIALS_DIRECTORY=)`)

// environment returns the environment for a program that the node starts, such as a bundle's script.
// It has the system's variables without the private ones, the machine's HTTP proxy settings, PATH, HOME, and extra.
// It completes PATH and HOME because service managers differ.
// launchd, for example, sets no HOME and leaves out /usr/local/bin.
//
// It reads the system's settings again for each program.
// So a bundle's check script finds what its apply script has just installed.
func environment(extra []string) []string {
	env := slices.DeleteFunc(systemVariables(), privateVariable.MatchString)
	env = append(env, proxyVariables()...)
	env = append(env, "PATH="+strings.Join(searchPath(), string(os.PathListSeparator)))

	if runtime.GOOS != "windows" && os.Getenv("HOME") == "" {
		home := "/"
		if account, err := user.LookupId(strconv.Itoa(os.Geteuid())); err == nil {
			home = account.HomeDir
		}
		env = append(env, "HOME="+home)
	}
	return append(env, extra...) // The last value of a name wins.
}

// searchPath returns the folders of a program's PATH, each once.
func searchPath() (path []string) {
	for _, folder := range systemPath() {
		if folder != "" && !slices.Contains(path, folder) {
			path = append(path, folder)
		}
	}
	return path
}

// Find returns the path of a program in the PATH that Run gives to programs. That can differ from the PATH of this
// process. If there is no such program, Find returns name.
func Find(name string) string {
	if filepath.Base(name) != name { // name is already a path.
		return name
	}
	for _, folder := range searchPath() {
		if !filepath.IsAbs(folder) { // The result must not depend on the working directory.
			continue
		}
		if path, err := exec.LookPath(filepath.Join(folder, name)); err == nil {
			return path
		}
	}
	return name
}
