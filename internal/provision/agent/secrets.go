package agent

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"pace-node/internal/durable"
	"pace-node/internal/signed"
	"pace-node/internal/wire"
)

// Secrets are stored separately from the helper's answer. So neither replaces the other, and no secret ends up in the
// answer's digest or in the copy of the previous answer.

// maxSecrets is how many secrets one machine holds. They fit into one request, and their names into an announcement.
const maxSecrets = 64

// heldSecret is a secret with its signed file.
type heldSecret struct {
	signed.Secret
	document string
}

// heldSecrets is by name. A published map is never changed.
type heldSecrets map[string]heldSecret

func (h heldSecrets) files() (files []string) {
	for _, name := range slices.Sorted(maps.Keys(h)) {
		files = append(files, h[name].document)
	}
	return files
}

// loadSecrets reads this machine's secrets. The leader delivers again what is missing or damaged.
func (a *Agent) loadSecrets() {
	var files []string
	data, err := os.ReadFile(a.cfg.SecretsFile)
	damaged := !errors.Is(err, fs.ErrNotExist) && json.Unmarshal(data, &files) != nil

	a.secrets = heldSecrets{}
	for _, document := range files {
		secret, err := signed.ReadSecret(document)
		if err != nil {
			damaged = true
			continue
		}
		a.secrets[secret.Name] = heldSecret{Secret: secret, document: document}
	}
	if damaged {
		a.cfg.Logger.Warn("This machine's secrets are damaged. Requesting them again", "file", a.cfg.SecretsFile)
	}
}

// secretsOf returns a copy of the secrets that are signed for one fleet.
func (a *Agent) secretsOf(fleetID string) heldSecrets {
	a.mu.Lock()
	defer a.mu.Unlock()

	held := maps.Clone(a.secrets)
	maps.DeleteFunc(held, func(_ string, secret heldSecret) bool { return secret.Fleet != fleetID })
	return held
}

// Secrets returns the signed files of this machine's secrets.
func (a *Agent) Secrets() []string { return a.secretsOf(a.node.View().FleetID()).files() }

// serials returns the serial of each secret, by name.
func (h heldSecrets) serials() map[string]int64 {
	serials := map[string]int64{}
	for name, secret := range h {
		serials[name] = secret.Serial
	}
	return serials
}

// DropFormerSecrets deletes the secrets of fleets that this machine has left. Call it when its fleet changes.
func (a *Agent) DropFormerSecrets() {
	a.disk <- struct{}{}
	defer func() { <-a.disk }()

	// The id is empty while the machine has no copy of the state.
	if fleetID := a.node.View().FleetID(); fleetID != "" && !a.closed {
		if err := a.saveSecrets(a.secretsOf(fleetID)); err != nil {
			a.cfg.Logger.Warn("Cannot delete the secrets of a former fleet", "error", err.Error())
		}
	}
}

// updateSecrets handles the leader's "secrets" step. If one value is invalid, the other changes still take effect.
// These checks find mistakes early, and protect a valid copy. Root verifies each value again.
func (a *Agent) updateSecrets(fleetID string, body wire.SecretsBody) error {
	held := a.secretsOf(fleetID)
	for _, name := range body.Delete {
		delete(held, name)
	}

	keys, refusal := a.cfg.TrustedKeys()
	for _, document := range body.Store {
		refusal = cmp.Or(refusal, held.add(document, keys, fleetID))
	}
	return cmp.Or(a.saveSecrets(held), refusal)
}

// add stores a secret, unless a newer value is here. That happens after the fleet has restored an old backup.
func (h heldSecrets) add(document string, keys []signed.Key, fleetID string) error {
	secret, err := signed.ReadSecret(document)
	if err != nil {
		return err
	}

	old, known := h[secret.Name]
	if known && old.Serial > secret.Serial && old.Authorize(keys, fleetID) == nil {
		return nil
	}
	if err := secret.Authorize(keys, fleetID); err != nil {
		return err
	}
	if !known && len(h) >= maxSecrets {
		return fmt.Errorf("a machine holds at most %d secrets; to see them, run: pacectl secret list", maxSecrets)
	}
	h[secret.Name] = heldSecret{Secret: secret, document: document}
	return nil
}

// saveSecrets replaces this machine's secrets. The caller holds the disk lock.
func (a *Agent) saveSecrets(held heldSecrets) error {
	files := held.files()
	if slices.Equal(files, a.secrets.files()) {
		return nil
	}

	data, err := json.Marshal(files)
	if err == nil {
		err = durable.WriteFileAtomic(a.cfg.SecretsFile, data, secretMode, nil)
	}
	if err != nil {
		return fmt.Errorf("cannot write the secrets: %w; check the free disk space and permissions", err)
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.secrets = held
	return nil
}
