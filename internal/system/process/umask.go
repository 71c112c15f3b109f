package process

import "runtime"

// setUmask sets the usual umask. The service's own may be 077, which would hide every file that a script installs.
const setUmask = "umask 022"

// WithUsualUmask returns a command that runs argv with the usual umask. Errors of the shell begin with name.
func WithUsualUmask(name string, argv []string) []string {
	if runtime.GOOS == "windows" {
		return argv
	}
	return append([]string{"/bin/sh", "-c", setUmask + ` && exec "$@"`, name}, argv...)
}
