// Package signing prepares and checks what the operator signs: the key, the serial, the fleet and its signer list.
//
// The host that a workstation asks may be hacked. So nothing that the host says is signed or remembered without a
// check, and the files here start with the attack that they prevent.
package signing

import (
	"errors"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/cli/sshkey"
	"pace-node/internal/cli/ui"
	"pace-node/internal/system/process"
)

// IsMissingKey reports whether an error of LoadKey is about the key itself, and not about typing its passphrase.
func IsMissingKey(err error) bool { return api.FailureOf(err).Remedy == missingKeyHint }

// LoadKey returns the key that --key names, or the account's usual one.
func LoadKey(out *ui.Console, file string) (ssh.Signer, error) {
	key, err := sshkey.LoadSigner(file, nil) // nil: ask for a passphrase on the terminal
	switch {
	case errors.Is(err, process.ErrInterrupted):
		return nil, err
	case errors.Is(err, sshkey.ErrWrongPassphrase):
		return nil, ui.UsageError("Run the command again, or sign with another --key.", "%v", err)
	case err != nil:
		return nil, ui.UsageError(missingKeyHint, "%v", err)
	}

	if file == "" { // The key comes from ~/.ssh or from the agent. ssh uses both for logins, so always warn.
		out.Note(loginKeyWarning)
	} else {
		WarnIfLoginKey(out, key.PublicKey())
	}
	return key, nil
}

// missingKeyHint puts the existing key first, because machines refuse a new key until an administrator trusts it.
const missingKeyHint = "Name a key that the machines trust, with --key=FILE. " +
	"If you set up the fleet with pacectl init, repeat this command on that computer, without sudo. " +
	`If you chose the key with "sudo pacectl use", repeat this command on that machine, with sudo. ` +
	`If the fleet has no signing key yet, see "pacectl init --help", or without ssh, "pacectl trust --help".`

const loginKeyWarning = "this is your ssh login key, so any host that you reach with ssh -A could sign with it. " +
	"Use a separate key for signing: ssh-keygen -t ed25519 -f ops"

// WarnIfLoginKey warns about a signing key that ssh also uses to log in.
func WarnIfLoginKey(out *ui.Console, key ssh.PublicKey) {
	if sshkey.IsLoginKey(key) {
		out.Note(loginKeyWarning)
	}
}
