package power

import (
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/sys/windows"
)

// findBlocker looks for a desktop session with a user. Services and ssh logins are in session 0.
func findBlocker() (string, error) {
	var first *windows.WTS_SESSION_INFO
	var count uint32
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
		case errors.Is(err, windows.ERROR_NO_TOKEN): // It shows the login screen.
		case err != nil:
			return "", fmt.Errorf("cannot find the user of session %d: %w", session.SessionID, err)
		default:
			token.Close()
			return loggedIn, nil
		}
	}
	return "", nil
}
