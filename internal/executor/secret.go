package executor

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/durable"
	"pace-node/internal/selector"
	"pace-node/internal/signed"
)

const secretsDir = "secrets" // in provisionedDir

// secretSerials holds the highest serial that apply has seen, by fleet, name and key. It outlives a removed secret.
type secretSerials map[string]int64

// mergedWith returns the higher serial of s and other for each entry.
func (s secretSerials) mergedWith(other secretSerials) secretSerials {
	merged := secretSerials{}
	maps.Copy(merged, s)
	for key, serial := range other {
		merged[key] = max(merged[key], serial)
	}
	return merged
}

func serialKey(s signed.Secret, fingerprint string) string {
	return s.Fleet + " " + s.Name + " " + fingerprint
}

// receiveSecrets verifies the secrets of the attempt in s, writes them to its provisioned folder, and records them.
// Call it after that folder has its other files. One bad secret stops the attempt: apply must not miss a value.
func (a *applier) receiveSecrets(s *state, request Request) error {
	provisioned := a.path(s.Trying.Attempt, provisionedDir)
	folder, err := makeSecretsFolder(provisioned)
	if err != nil {
		return err
	}

	documents, kept := request.splitSecrets()
	given := secretSerials{}
	for _, document := range documents {
		if err := a.receiveSecret(folder, document, request, s.Status.Labels.Assigned, s.Secrets, given); err != nil {
			return err
		}
	}
	s.Secrets = s.Secrets.mergedWith(given)
	s.Trying.Secrets = termsOf(documents)

	for _, name := range kept {
		if err := a.keepSecret(s, folder, name); err != nil {
			return fmt.Errorf("cannot keep the value of the secret %s: %w", name, err)
		}
	}
	return syncFolders(provisioned)
}

// splitSecrets returns the signed secrets that an attempt gets, and the sorted names of those that it leaves out.
func (r Request) splitSecrets() (documents, kept []string) {
	for _, document := range r.Secrets {
		if secret, err := signed.ReadSecret(document); err == nil && slices.Contains(r.KeepSecrets, secret.Name) {
			kept = append(kept, secret.Name)
		} else {
			documents = append(documents, document)
		}
	}
	slices.Sort(kept)
	return documents, kept
}

// keepSecret copies the last good attempt's value of a secret to folder, if there is one for this machine.
// Call it after withdrawSecrets, which deletes the values of removed signers.
func (a *applier) keepSecret(s *state, folder, name string) error {
	good := s.LastGood
	if good == nil || good.Fleet != s.Trying.Fleet {
		return nil
	}
	terms, had := good.Secrets[name]
	if !had || !selects(terms.To, s.Trying.Machine, s.Status.Labels.Assigned) {
		return nil
	}

	value, err := os.ReadFile(filepath.Join(a.path(good.Attempt, provisionedDir), secretsDir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	s.Trying.Secrets[name] = terms
	return createFile(filepath.Join(folder, name), 0o600, bytes.NewReader(value))
}

// makeSecretsFolder creates the folder for secrets, in a provisioned folder that already has its other files.
func makeSecretsFolder(provisioned string) (string, error) {
	// The file system decides which names clash. So no other spelling of this name can bring in an unsigned file.
	folder := filepath.Join(provisioned, secretsDir)
	if err := os.Mkdir(folder, 0o700); err != nil {
		return "", fmt.Errorf("cannot create the folder for signed secrets: %w", err)
	}
	return folder, nil
}

// receiveSecret verifies one signed secret, writes its value to folder, and adds its serial to given.
func (a *applier) receiveSecret(
	folder, document string, self Request, assigned map[string]string, seen, given secretSerials,
) error {
	keys, err := a.home.Keys()
	if err != nil {
		return err
	}
	secret, err := signed.ReadSecret(document)
	if err != nil {
		return err
	}
	if err := secret.Authorize(keys, self.Fleet); err != nil {
		return err
	}
	if !selects(secret.To, self.Machine, assigned) {
		return fmt.Errorf("the secret %s is signed for %.80q, but this machine has accepted other labels; "+
			"to assign the right ones, run: pacectl label", secret.Name, strings.Join(secret.To, " "))
	}

	newestOf := func(fingerprint string) int64 { return seen[serialKey(secret, fingerprint)] }
	minimum, err := a.newestSerial(keys, newestOf)
	if err != nil {
		return err
	}
	if secret.Serial < minimum {
		return fmt.Errorf("this machine already had a newer value of the secret %s; "+
			"to sign it again, run: pacectl secret set %[1]s", secret.Name)
	}

	if err := createFile(filepath.Join(folder, secret.Name), 0o600, bytes.NewReader(secret.Value)); err != nil {
		return fmt.Errorf("cannot write the secret %s: %w", secret.Name, err)
	}
	given[serialKey(secret, secret.Signer)] = secret.Serial
	return nil
}

// secretTerms says under which conditions scripts may see a secret.
type secretTerms struct {
	Signer string   `json:"signer"` // fingerprint
	To     []string `json:"to"`
}

// termsOf returns the terms of each valid secret, by name.
func termsOf(secrets []string) map[string]secretTerms {
	terms := map[string]secretTerms{}
	for _, document := range secrets {
		if secret, err := signed.ReadSecret(document); err == nil {
			terms[secret.Name] = secretTerms{Signer: secret.Signer, To: secret.To}
		}
	}
	return terms
}

// selects reports whether a secret's selector matches this machine.
func selects(to []string, id string, assigned map[string]string) bool {
	return selector.Matches(to, selector.Machine{ID: id, Labels: assigned})
}

// withdrawSecrets deletes the secrets of an earlier attempt that the machine no longer holds, or whose signer it no
// longer trusts. That attempt's scripts can run again, to revert or to check. They must not get those values, even if
// they then fail. b may be nil.
func (a *applier) withdrawSecrets(b *unpacked, held []string) error {
	if b == nil {
		return nil
	}
	keys, err := a.home.Keys()
	if err != nil {
		return err
	}

	current := termsOf(held)
	return a.deleteSecrets(b, func(name string, terms secretTerms) bool {
		_, isHeld := current[name]
		return !isHeld || signed.IndexKey(signed.Unlimited(keys), terms.Signer) < 0
	})
}

// withdrawUnselected deletes the secrets of an attempt that are not meant for a machine with these labels.
func (a *applier) withdrawUnselected(b *unpacked, assigned map[string]string) error {
	return a.deleteSecrets(b, func(_ string, terms secretTerms) bool { return !selects(terms.To, b.Machine, assigned) })
}

func (a *applier) deleteSecrets(b *unpacked, mustGo func(name string, terms secretTerms) bool) error {
	folder := filepath.Join(a.path(b.Attempt, provisionedDir), secretsDir)
	for name, terms := range b.Secrets {
		path := filepath.Join(folder, name)
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) || !mustGo(name, terms) {
			continue
		}
		if err := errors.Join(os.RemoveAll(path), durable.SyncFolder(folder)); err != nil {
			return err
		}
	}
	return nil
}

// heldValues returns the values of the secrets that any attempt or command has on disk, so that output can mask them.
// Call it before a script starts, because the script may move the files.
func (a *applier) heldValues() (values [][]byte) {
	home := os.DirFS(a.home.Dir)
	names, _ := fs.Glob(home, "*/"+provisionedDir+"/"+secretsDir+"/*")
	for _, name := range names {
		if info, err := fs.Stat(home, name); err != nil || !info.Mode().IsRegular() || info.Size() > signed.MaxSecret {
			continue // A script has put it there.
		}
		if value, err := fs.ReadFile(home, name); err == nil {
			values = append(values, value)
		}
	}
	return values
}
