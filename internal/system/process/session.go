package process

import (
	"os"
	"strings"
)

// SessionVariable is os.Getenv, but also finds a variable that sudo or env -i has removed.
// Each script starts a session, so it looks in the environment of this session's first process.
func SessionVariable(name string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	for entry := range strings.SplitSeq(string(sessionEnvironment()), "\x00") {
		if value, found := strings.CutPrefix(entry, name+"="); found {
			return value
		}
	}
	return ""
}
