package cli

import (
	"cmp"
	"os"
	"os/user"

	"pace-node/internal/cli/sshkey"
)

// login returns the account of the person who types. Nobody verifies it.
func login() string { return cmp.Or(os.Getenv("SUDO_USER"), accountName()) }

// authorName returns the comment in a key's .pub file, or else the account's name.
func authorName(keyFile string) string {
	return cmp.Or(sshkey.KeyComment(keyFile), accountName())
}

func accountName() string {
	if account, err := user.Current(); err == nil {
		return account.Username
	}
	return ""
}
