package cli

import (
	"golang.org/x/crypto/ssh"

	"pace-node/internal/cli/sshkey"
)

// loadSigningKey returns the key that --key names, or the account's usual one.
func (a *app) loadSigningKey(file string) (ssh.Signer, error) {
	key, err := sshkey.LoadSigner(file, nil)
	if err != nil {
		return nil, usageError("Name your ssh key with --key=FILE, or create one with ssh-keygen.", "%v", err)
	}

	if file == "" { // The key may also come from the agent, where ssh finds it too.
		a.note(loginKeyWarning)
	} else {
		a.warnIfLoginKey(key.PublicKey())
	}
	return key, nil
}

const loginKeyWarning = "this is your ssh login key, so any host that you reach with ssh -A could sign with it. " +
	"Use a separate key for signing: ssh-keygen -t ed25519 -f ops"

// warnIfLoginKey warns about a signing key that ssh also uses to log in.
func (a *app) warnIfLoginKey(key ssh.PublicKey) {
	if sshkey.IsLoginKey(key) {
		a.note(loginKeyWarning)
	}
}
