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
	"time"

	"pace-node/internal/files"
	"pace-node/internal/format/selector"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// This file verifies signed secrets, and writes their values to disk. Each attempt, and each command of "pacectl run",
// has its own "provisioned" folder for that. Scripts find that folder in $PACE_PROVISIONED.
//
// Each value is signed with a serial, which is a rising version number. The machine remembers the highest serials, and
// refuses older values. The "last good attempt" is the last one that succeeded.
// Its folder stays on disk with its secrets.

const secretsDir = "secrets" // in provisionedDir

// SecretUpdate says which secrets scripts get, in $PACE_PROVISIONED/secrets. A secret that is in neither list keeps
// the value of the last good attempt. So a machine keeps its value if the fleet has lost the secret, or if the rollout
// of a new value is stopped.
type SecretUpdate struct {
	Signed []string `json:"signed,omitempty"` // signed files
	Delete []string `json:"delete,omitempty"` // names
}

// MaxSecretUpdate limits SecretUpdate.Size, because each of a machine's attempts and runs carries all of its secrets.
const MaxSecretUpdate = 512 << 10

// Size returns the bytes of the signed files.
func (u SecretUpdate) Size() (size int) {
	for _, document := range u.Signed {
		size += len(document)
	}
	return size
}

// TravelTime returns how much longer a request from the leader may take because it carries u. The link may be slow, or
// shared with other requests.
func (u SecretUpdate) TravelTime() time.Duration {
	const (
		perByte = time.Second / 2000 // a link that carries 2,000 bytes a second
		longest = 20 * time.Second
	)
	return min(time.Duration(u.Size())*perByte, longest)
}

// secretSerials holds the highest serials that this machine has accepted for an attempt. It has one entry for each
// fleet, secret and signing key; see serialKey. Keys are kept apart, so that a stolen key's serials can be discounted.
// An entry stays after its secret is removed, so that an old value cannot be replayed.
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

// givenSecrets describes the folder that giveSecrets has filled.
type givenSecrets struct {
	terms    map[string]secretTerms // of each value in the folder, by name
	serials  secretSerials          // of the signed files that were accepted
	refused  []error                // why each of the other signed files was refused
	replaces bool                   // a secret of the last good attempt now has another serial
}

// receiveSecrets fills the provisioned folder of the attempt in s, and records its secrets.
// One bad secret stops the attempt, because apply must not miss a value.
func (a *applier) receiveSecrets(s *state, request Request) error {
	provisioned := a.path(s.Trying.Attempt, provisionedDir)
	given, err := a.giveSecrets(provisioned, request, s.Status.Labels.Assigned, s.LastGood, s.Secrets)
	if err != nil {
		return err
	}
	if len(given.refused) > 0 {
		return given.refused[0]
	}

	s.Secrets = s.Secrets.mergedWith(given.serials)
	s.Trying.Secrets = given.terms
	s.Status.ReplacesSecret = given.replaces
	return nil
}

// giveSecrets writes a request's secrets to a provisioned folder that already has its other files.
// assigned has the machine's verified labels. good is the last good attempt, or nil.
// It refuses a value that is older than one in seen, which prevents replays.
func (a *applier) giveSecrets(
	provisioned string, request Request, assigned map[string]string, good *unpacked, seen secretSerials,
) (given givenSecrets, err error) {
	// Mkdir fails if an unsigned file already has this name, even in a spelling that only the file system treats as
	// equal, such as "SECRETS". So the folder holds nothing but signed secrets.
	folder := filepath.Join(provisioned, secretsDir)
	if err := os.Mkdir(folder, 0o700); err != nil {
		return given, fmt.Errorf("cannot create the folder for signed secrets: %w", err)
	}
	keys, err := a.home.Keys()
	if err != nil {
		return given, err
	}

	// Start with the values of the last good attempt. Each signed file then adds, replaces or removes one value.
	values, terms := a.keptSecrets(good, request, keys, assigned)
	given = givenSecrets{terms: terms, serials: secretSerials{}}
	for _, document := range request.Secrets.Signed {
		secret, err := a.verifySecret(document, request, keys, assigned, seen)
		switch old, kept := given.terms[secret.Name]; {
		case err == nil:
			values[secret.Name] = secret.Value
			given.terms[secret.Name] = secretTerms{Signer: secret.Signer, To: secret.To, Serial: secret.Serial}
			given.serials[serialKey(secret, secret.Signer)] = secret.Serial
			if kept && old.Serial != secret.Serial {
				given.replaces = true
			}
		case errors.Is(err, errOlderSecret) && kept && old.Serial >= secret.Serial:
			// The fleet has sent an older value than this machine has seen, as after a restore from a backup.
			// The value of the last good attempt is at least as new as the fleet's value, so keep it.
		default:
			given.refused = append(given.refused, err)
			delete(values, secret.Name)
			delete(given.terms, secret.Name)
		}
	}

	for name, value := range values {
		if err := createFile(filepath.Join(folder, name), 0o600, bytes.NewReader(value)); err != nil {
			return given, fmt.Errorf("cannot write the secret %s: %w", name, err)
		}
	}
	return given, nil
}

// keptSecrets returns the secrets of the last good attempt that this machine may still use, by name. good may be nil.
func (a *applier) keptSecrets(good *unpacked, request Request, keys []signed.Key, assigned map[string]string) (
	values map[string][]byte, kept map[string]secretTerms,
) {
	values = map[string][]byte{}
	kept = map[string]secretTerms{}
	if good == nil || good.Fleet != request.Fleet {
		return values, kept
	}

	for name, terms := range good.Secrets {
		if request.Secrets.withdraws(name, terms, keys) || !selects(terms.To, request.Machine, assigned) {
			continue
		}
		if value, ok := readSecret(a.path(good.Attempt, provisionedDir), secretsDir+"/"+name); ok {
			values[name] = value
			kept[name] = terms
		}
	}
	return values, kept
}

var errOlderSecret = errors.New("this machine already had a newer value of the secret")

// verifySecret reads a signed file, and fails unless this machine's scripts may get its value.
func (a *applier) verifySecret(
	document string, request Request, keys []signed.Key, assigned map[string]string, seen secretSerials,
) (signed.Secret, error) {
	secret, err := signed.ReadSecret(document)
	if err != nil {
		return secret, err
	}
	if err := secret.Authorize(keys, request.Fleet); err != nil {
		return secret, err
	}
	if !selects(secret.To, request.Machine, assigned) {
		return secret, fmt.Errorf("the secret %s is signed for %.80q, but this machine has accepted other labels; "+
			"to assign the right ones, run: pacectl label", secret.Name, strings.Join(secret.To, " "))
	}

	// Refuse a replay. The value must be as new as any value of this secret that was accepted, whichever key signed it.
	minimum, err := a.newestSecretSerial(secret.Fleet, secret.Name, keys, seen)
	if err == nil && secret.Serial < minimum {
		err = fmt.Errorf("%w %s; to sign it again, run: pacectl secret set %[2]s", errOlderSecret, secret.Name)
	}
	return secret, err
}

// newestSecretSerial returns the highest serial that this machine has accepted for a secret, or 0.
func (a *applier) newestSecretSerial(fleet, name string, keys []signed.Key, seen secretSerials) (int64, error) {
	secret := signed.Secret{Fleet: fleet, Name: name}
	return a.newestSerial(keys, func(fingerprint string) int64 { return seen[serialKey(secret, fingerprint)] })
}

// secretTerms is what was signed with a value. It says under which conditions scripts may see that value.
type secretTerms struct {
	Signer string   `json:"signer"` // fingerprint
	To     []string `json:"to"`
	Serial int64    `json:"serial"`
}

// selects reports whether a secret's selector matches this machine.
func selects(to []string, id string, assigned map[string]string) bool {
	return selector.Matches(to, selector.Machine{ID: id, Labels: assigned})
}

// withdraws reports whether a secret must be deleted: u lists it in Delete, or its signer may no longer sign secrets.
// Only a trusted key that is not limited to some machines may sign secrets.
func (u SecretUpdate) withdraws(name string, terms secretTerms, keys []signed.Key) bool {
	if slices.Contains(u.Delete, name) {
		return true
	}
	signerTrusted := signed.IndexKey(signed.Unlimited(keys), terms.Signer) >= 0
	return !signerTrusted
}

// withdrawSecrets deletes the secrets that an update withdraws from the folder of an earlier attempt. earlier may be
// nil. That attempt's scripts can run again, to revert or to check. They must not get a withdrawn value, even if they
// fail without it.
func (a *applier) withdrawSecrets(earlier *unpacked, update SecretUpdate) error {
	if earlier == nil {
		return nil
	}
	keys, err := a.home.Keys()
	if err != nil {
		return err
	}
	isWithdrawn := func(name string, terms secretTerms) bool { return update.withdraws(name, terms, keys) }
	return a.deleteSecrets(earlier, isWithdrawn)
}

// withdrawUnselected deletes the secrets of an attempt that are not meant for a machine with these labels.
func (a *applier) withdrawUnselected(bundle *unpacked, assigned map[string]string) error {
	isUnselected := func(_ string, terms secretTerms) bool { return !selects(terms.To, bundle.Machine, assigned) }
	return a.deleteSecrets(bundle, isUnselected)
}

func (a *applier) deleteSecrets(bundle *unpacked, mustGo func(name string, terms secretTerms) bool) error {
	folder := filepath.Join(a.path(bundle.Attempt, provisionedDir), secretsDir)
	for name, terms := range bundle.Secrets {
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

// DeleteSecrets deletes the secrets of all attempts and commands, after this machine has left its fleet.
// That includes root's own copies of files with secrets, but not the files that were placed.
// The executor does this at the node's request, without an operator's signature. That gives the node no new power,
// because SecretUpdate.Delete is not signed either.
func (h Home) DeleteSecrets() error {
	entries, err := os.ReadDir(h.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	err = errors.Join(err, files.DeleteSecretCopies(h.Dir))
	for _, entry := range entries {
		err = errors.Join(err, files.DeleteRenderedSecrets(filepath.Join(h.Dir, entry.Name())))
		provisioned := filepath.Join(h.Dir, entry.Name(), provisionedDir)
		folder := filepath.Join(provisioned, secretsDir)
		if _, statErr := os.Lstat(folder); statErr == nil {
			err = errors.Join(err, os.RemoveAll(folder), durable.SyncFolder(provisioned))
		}
	}
	return err
}

// HeldSecrets returns the values of the secrets that any attempt or command has on disk, so that output can mask them.
// Call it before a script starts, because the script may move the files.
func (h Home) HeldSecrets() (values [][]byte) {
	names, _ := fs.Glob(os.DirFS(h.Dir), "*/"+provisionedDir+"/"+secretsDir+"/*")
	for _, name := range names {
		if value, ok := readSecret(h.Dir, name); ok {
			values = append(values, value)
		}
	}
	return values
}

// readSecret reads a value below dir. A script may have moved it, or put something else in its place.
func readSecret(dir, name string) (value []byte, ok bool) {
	folder := os.DirFS(dir)
	info, err := fs.Stat(folder, name)
	if err != nil {
		return nil, false
	}
	if !info.Mode().IsRegular() || info.Size() > signed.MaxSecret {
		return nil, false
	}

	value, err = fs.ReadFile(folder, name)
	return value, err == nil
}
