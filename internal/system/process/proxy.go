package process

import (
	"os"
	"runtime"
	"strings"

	"pace-node/internal/util/lazy"
)

// loginVariables is the path of the file in which Linux keeps the environment variables for every login.
// A service does not get these variables. Tests change the path.
var loginVariables = "/etc/environment"

// proxyLine matches a line of that file that sets a proxy variable, such as: export https_proxy="http://proxy:3128"
// Group 1 is the name. The value is in group 2, 3 or 4: in double quotes, in single quotes, or without quotes.
var proxyLine = lazy.Regexp(
	`(?im)^[ \t]*(?:export[ \t]+)?((?:https?|ftp|all|no)_proxy)=(?:"([^"\n]*)"|'([^'\n]*)'|([^\s#]*))`)

// proxyVariables returns the proxy variables from that file that the service's own environment lacks, as NAME=VALUE.
// It reads the file each time, because a bundle may change it.
func proxyVariables() (env []string) {
	if runtime.GOOS != "linux" {
		return nil
	}

	data, _ := os.ReadFile(loginVariables) // The file is optional.
	for _, match := range proxyLine().FindAllStringSubmatch(string(data), -1) {
		name := match[1]
		value := strings.Join(match[2:], "") // Only one of the three forms of quoting has matched.

		// If the service has this variable itself, in upper or lower case, the service's value wins.
		_, hasLower := os.LookupEnv(strings.ToLower(name))
		_, hasUpper := os.LookupEnv(strings.ToUpper(name))
		if hasLower || hasUpper {
			continue
		}

		// A zero byte in any variable would keep the program from starting.
		if !strings.ContainsRune(value, 0) {
			env = append(env, name+"="+value)
		}
	}
	return env
}
