package process

import (
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

// privateVariable matches the variables of the node and its service manager.
// With them, a program could read the node's secrets, or report to systemd in its name.
var privateVariable = regexp.MustCompile(`(?i)^(PACE_|NOTIFY_SOCKET=|WATCHDOG_|LISTEN_|CREDENTIALS_DIRECTORY=)`)

// environment returns a program's variables: the public ones of this process, the machine's proxy, a complete PATH,
// a HOME, and extra.
// Service managers differ here. launchd, for example, sets no HOME and leaves out /usr/local/bin.
func environment(extra []string) []string {
	env := slices.DeleteFunc(os.Environ(), privateVariable.MatchString)
	env = append(env, proxyVariables()...)

	// Missing folders go last. With Homebrew a user owns /usr/local/bin, and must not replace the system's tools.
	path := filepath.SplitList(os.Getenv("PATH"))
	for _, folder := range standardPath() {
		if !slices.Contains(path, folder) {
			path = append(path, folder)
		}
	}
	env = append(env, "PATH="+strings.Join(path, string(os.PathListSeparator)))

	if runtime.GOOS != "windows" && os.Getenv("HOME") == "" {
		home := "/"
		if account, err := user.LookupId(strconv.Itoa(os.Geteuid())); err == nil {
			home = account.HomeDir
		}
		env = append(env, "HOME="+home)
	}
	return append(env, extra...) // The last value of a name wins.
}

func standardPath() []string {
	switch runtime.GOOS {
	case "windows": // A service sees the installer's change to PATH only after a reboot.
		program, err := os.Executable()
		if err != nil {
			return nil
		}
		return []string{filepath.Dir(program)}
	case "darwin":
		return []string{"/usr/bin", "/bin", "/usr/sbin", "/sbin", "/opt/pace-node/bin", "/usr/local/bin"}
	}
	return []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"}
}
