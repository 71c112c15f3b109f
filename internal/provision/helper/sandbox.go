package helper

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	"pace-node/internal/util/lazy"
)

// These match a path in a folder that the systemd unit hides from the service, with ProtectHome= and PrivateTmp=.
var (
	homePath      = lazy.Regexp(`(^|[^\w./-])/(home|root|run/user)/`)
	temporaryPath = lazy.Regexp(`(^|[^\w./-])(/var)?/tmp/`)
)

// sandboxAdvice returns a text to append to an error, if the service's sandbox may be the cause, or else "".
// The system itself only says "permission denied" or "no such file".
func sandboxAdvice(command []string, stderr string) string {
	// The helper has a /tmp of its own, so such a path on stderr means nothing.
	typed := strings.Join(command, " ")
	if !homePath().MatchString(typed+" "+stderr) && !temporaryPath().MatchString(typed) {
		return ""
	}

	_, err := os.ReadDir("/home")
	if inSandbox := errors.Is(err, fs.ErrPermission); !inSandbox {
		return ""
	}
	return "; the service's sandbox hides home folders and /tmp, so move the file to /usr/local or /etc"
}
