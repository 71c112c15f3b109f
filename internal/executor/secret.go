package executor

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"pace-node/internal/signed"
	"pace-node/internal/statedir"
)

const secretsDir = "secrets" // in provisionedDir

// secretSerials holds the highest serial that apply has seen, by fleet, name and key. It outlives a removed secret.
type secretSerials map[string]int64

func serialKey(s signed.Secret, fingerprint string) string {
	return s.Fleet + " " + s.Name + " " + fingerprint
}

// receiveSecrets verifies an attempt's secrets, and writes them to its provisioned folder. Call it after that folder
// has its other files. It returns the serials to save. One bad secret stops the attempt: apply must not miss a value.
func (a *applier) receiveSecrets(attempt int64, j job, seen secretSerials) (secretSerials, error) {
	// The file system decides which names clash. So no other spelling of this name can bring in an unsigned file.
	folder := filepath.Join(a.path(attempt, provisionedDir), secretsDir)
	if err := os.Mkdir(folder, 0o700); err != nil {
		return nil, fmt.Errorf("cannot create the folder for signed secrets: %w", err)
	}
	keys, err := a.home.Keys()
	if err != nil {
		return nil, err
	}

	serials := secretSerials{}
	maps.Copy(serials, seen)
	for _, document := range j.Secrets {
		secret, err := signed.ReadSecret(document)
		if err != nil {
			return nil, err
		}
		if err := secret.Authorize(keys, j.Fleet); err != nil {
			return nil, err
		}

		newestOf := func(fingerprint string) int64 { return seen[serialKey(secret, fingerprint)] }
		minimum, err := a.home.minimumSerial(newestOf)
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			minimum = max(minimum, newestOf(key.Fingerprint()))
		}
		if secret.Serial < minimum {
			return nil, fmt.Errorf("this machine already had a newer value of the secret %s; "+
				"to sign it again, run: pacectl secret set %[1]s", secret.Name)
		}

		if err := createFile(filepath.Join(folder, secret.Name), 0o600, bytes.NewReader(secret.Value)); err != nil {
			return nil, fmt.Errorf("cannot write the secret %s: %w", secret.Name, err)
		}
		serials[serialKey(secret, secret.Signer)] = secret.Serial
	}
	return serials, syncFolders(a.path(attempt, provisionedDir))
}

// signersOf returns the signer of each valid secret, by name.
func signersOf(secrets []string) map[string]string {
	signers := map[string]string{}
	for _, document := range secrets {
		if secret, err := signed.ReadSecret(document); err == nil {
			signers[secret.Name] = secret.Signer
		}
	}
	return signers
}

// withdrawSecrets deletes the secrets of an earlier attempt that the machine no longer holds, or whose signer it no
// longer trusts. That attempt's scripts can run again, to revert or to check. They must not get those values, even if
// they then fail. b may be nil.
func (a *applier) withdrawSecrets(b *unpacked, held []string) error {
	if b == nil {
		return nil
	}
	folder := filepath.Join(a.path(b.Attempt, provisionedDir), secretsDir)
	files, err := os.ReadDir(folder)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	keys, err := a.home.Keys()
	if err != nil {
		return err
	}

	current := signersOf(held)
	for _, file := range files {
		signer, known := b.SecretSigners[file.Name()]
		distrusted := known && signed.IndexKey(keys, signer) < 0
		if current[file.Name()] != "" && !distrusted {
			continue
		}

		path := filepath.Join(folder, file.Name())
		if err := errors.Join(os.RemoveAll(path), statedir.SyncFolder(folder)); err != nil {
			return err
		}
	}
	return nil
}
