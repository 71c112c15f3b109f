package power

import (
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/sys/windows"
)

// findBlocker returns why this machine should not reboot now, or "". The only reason is a desktop session with a user.
// Services and ssh logins are in session 0, and do not count.
func findBlocker() (string, error) {
	var first *windows.WTS_SESSION_INFO
	var count uint32
	// The numbers are: this machine, a reserved 0, and the version of the request, which must be 1.
	if err := windows.WTSEnumerateSessions(0, 0, 1, &first, &count); err != nil {
		return "", fmt.Errorf("cannot list the sessions: %w", err)
	}
	defer windows.WTSFreeMemory(uintptr(unsafe.Pointer(first)))

	for _, session := range unsafe.Slice(first, count) {
		mayHaveUser := session.State == windows.WTSActive || session.State == windows.WTSDisconnected
		if session.SessionID == 0 || !mayHaveUser {
			continue
		}

		var token windows.Token
		switch err := windows.WTSQueryUserToken(session.SessionID, &token); {
		case errors.Is(err, windows.ERROR_NO_TOKEN): // The session shows the login screen, so it has no user.
		case err != nil:
			return "", fmt.Errorf("cannot find the user of session %d: %w", session.SessionID, err)
		default:
			token.Close()
			return loggedIn, nil
		}
	}
	return "", nil
}
