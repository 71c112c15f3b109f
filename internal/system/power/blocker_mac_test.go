//go:build unix

package power

import (
	"errors"
	"testing"
)

func TestWhatBlocksTheRebootOfAMac(t *testing.T) {
	const (
		overSSH   = "_mbsetupuser console  Mar  3 09:10\nalice    ttys000  Mar  3 09:14 (10.0.0.7)"
		atScreen  = "alice    console  Mar  3 09:12"
		off       = "FileVault is Off."
		toolFails = ""
	)
	for _, c := range []struct{ who, fdesetup, want string }{
		{overSSH, off, ""},
		{overSSH, off + "\nDeferred enablement appears to be active for user 'alice'.", ""},
		{atScreen, off, loggedIn},
		{overSSH, "FileVault is On.", fileVaultIsOn},
		{overSSH, "FileVault is On.\nEncryption in progress: Percent completed = 42.3", fileVaultIsOn},
		{overSSH, "FileVault is Off, but will be enabled after the next restart.", fileVaultIsOn},
		{overSSH, "Decryption in progress: Percent completed = 10.0", fileVaultIsOn},
		{overSSH, toolFails, ""},
	} {
		got, err := blockerOnMac(func(program string, _ ...string) (string, error) {
			switch {
			case program == "/usr/bin/who":
				return c.who, nil
			case c.fdesetup == toolFails:
				return "", errors.New("exit status 1")
			}
			return c.fdesetup, nil
		})
		if got != c.want || (err != nil) != (c.fdesetup == toolFails) {
			t.Errorf("%q, %q: got %q, %v", c.who, c.fdesetup, got, err)
		}
	}
}
