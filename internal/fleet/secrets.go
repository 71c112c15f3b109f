package fleet

import (
	"cmp"
	"slices"
	"strings"

	"pace-node/internal/format/selector"
	"pace-node/internal/format/terms"
)

const (
	// MaxSecrets is how many secrets are stored. Entries of removed secrets are deleted only to make room for new ones.
	MaxSecrets = 256

	// maxRecipients is the most bytes of Secret.Recipients, encoded as JSON. It leaves room for the largest signature.
	maxRecipients = 6 << 10

	hintSecrets = "To list the secrets, run: pacectl secret list"
)

// Secret says which machines get a signed value. The value itself stays out of the state. Only voters hold secrets.
type Secret struct {
	Name string `json:"name"`
	// To is a selector with only machine ids, labels and "all". See package selector.
	To []string `json:"to,omitempty"`
	// Recipients is the selector as an operator has typed and signed it. A workstation verifies it before it signs a
	// new value for the same machines. It may be empty. See signed.Recipients.
	Recipients string `json:"recipients,omitempty"`
	Serial     int64  `json:"serial"`           // the value's rising version number, from the signed file
	Signer     string `json:"signer,omitempty"` // the key's fingerprint
	// Digest is the SHA-256 of the signed file, in hex. The file has a random salt, so the digest does not reveal the
	// value.
	Digest   string `json:"digest,omitempty"`
	Revision uint64 `json:"revision,omitempty"` // of its last change
	// Superseded is set if the fleet was recovered from an old state, and a machine turned out to have a newer value.
	// No machine gets the fleet's old value any more.
	Superseded bool `json:"superseded,omitempty"`
}

// Removed reports whether an operator has removed the secret. It is also true for the zero Secret.
//
// A removed secret keeps its entry, with an empty To, because a machine deletes only the secrets that its fleet lists.
// That rule protects the machines' secrets when the fleet is recovered from an old state that lacks some entries.
func (s *Secret) Removed() bool { return s.Digest == "" }

// Change returns the change that gives a machine this value.
func (s *Secret) Change() Change { return Change{Kind: OfSecret, Number: s.Revision} }

// Selects reports whether a machine gets the secret.
func (s *Secret) Selects(id string, labels map[string]string) bool {
	return selector.Matches(s.To, selector.Machine{ID: id, Labels: labels})
}

// Overlooks reports whether the secret is not for m, and m's secrets have not changed since the secret last did.
// If m has a value anyway, no attempt is due that would delete it.
// It is false before m's first attempt, which deletes every secret that does not select m.
func (s *Secret) Overlooks(m *Member) bool {
	return m.Deployment.Attempt != 0 && m.Deployment.SecretsChanged < s.Revision && !s.Selects(m.ID, m.Labels)
}

func (s *Secret) check() *refusal {
	if !selector.Fits(s.To) || len(encodeJSON(s.Recipients)) > maxRecipients {
		return refuse("Assign a label to the machines, and select that.",
			"a secret's selector has at most %d parts and %d bytes", selector.MaxWords, selector.MaxBytes)
	}

	r := cmp.Or(checkSecretName(s.Name), checkText("signing key", s.Signer, maxDigest))
	for _, word := range s.To {
		switch selector.KindOf(word) {
		case selector.Name: // In To, a machine is always named by its id.
			r = cmp.Or(r, checkID(word))
		case selector.Label:
			key, value, _ := strings.Cut(word, "=")
			r = cmp.Or(r, checkLabels(map[string]string{key: value}))
		case selector.State, selector.Fact:
			r = cmp.Or(r, refuse("Use labels, machine ids or all.", "a state or fact cannot select a secret"))
		case selector.All:
		}
	}

	// The digest becomes a file's name.
	if !s.Removed() && !terms.ValidDigest(s.Digest) {
		return refuse(hintBug, "the secret's digest is invalid")
	}
	return r
}

// Secrets returns all secrets, also the removed ones, sorted by name. The slice is read-only.
func (v *View) Secrets() []Secret { return v.data.Secrets }

// Secret returns the secret with this name. It may be a removed one.
func (v *View) Secret(name string) (Secret, bool) {
	if at, found := v.secretIndex(name); found {
		return v.data.Secrets[at], true
	}
	return Secret{}, false
}

func (v *View) secretIndex(name string) (int, bool) {
	return slices.BinarySearchFunc(v.data.Secrets, name, func(s Secret, name string) int {
		return strings.Compare(s.Name, name)
	})
}

// SecretsForLabels returns the names of the secrets that these labels alone select, whatever a machine's id is.
func (v *View) SecretsForLabels(labels map[string]string) []string { return v.SecretsFor("", labels) }

// SecretsFor returns the names of the secrets that a machine with this id and these labels gets.
func (v *View) SecretsFor(id string, labels map[string]string) (names []string) {
	for _, secret := range v.data.Secrets {
		if secret.Selects(id, labels) {
			names = append(names, secret.Name)
		}
	}
	return names
}

// UnusedSecrets returns the names of the secrets that select no machine.
func (v *View) UnusedSecrets() (names []string) {
	for _, secret := range v.data.Secrets {
		if !secret.Removed() && !v.anyMemberGets(&secret) {
			names = append(names, secret.Name)
		}
	}
	return names
}

func (v *View) anyMemberGets(secret *Secret) bool {
	for m := range v.ReadMembers() {
		if secret.Selects(m.ID, m.Labels) {
			return true
		}
	}
	return false
}

// SetSecret adds or replaces a secret.
type SetSecret struct {
	Secret    Secret `json:"secret"`
	SkipReady bool   `json:"skip_ready,omitempty"` // the flag --now: do not run the bundle's ready script
}

func (c SetSecret) apply(tx *transaction) *refusal {
	if c.Secret.Removed() {
		return refuse(hintBug, "the secret is missing")
	}
	secret := c.Secret
	old, known := tx.Secret(secret.Name)
	if secret.Recipients == "" && slices.Equal(secret.To, old.To) { // The old signature still fits the selector.
		secret.Recipients = old.Recipients
	}

	switch r := secret.check(); {
	case r != nil:
		return r
	case len(secret.To) == 0:
		return refuse("Say which machines get it, such as --to=role=db.", "the secret selects no machine")
	// The serial must rise. But an old serial from the future, signed under a wrong clock, must not block new values.
	case secret.Serial <= old.Serial && !terms.InFuture(old.Serial, tx.cmd.At):
		return refuse("Somebody else has just set it. "+hintSecrets,
			"the value is not newer than the fleet's")
	}

	if !known && len(tx.data.Secrets) >= MaxSecrets {
		madeRoom := tx.forgetRemovedSecret()
		if !madeRoom {
			return refuse("Remove some, and let their machines apply that. "+hintSecrets,
				"the fleet has reached its limit of %d secrets", MaxSecrets)
		}
	}

	tx.putSecret(old, secret, c.SkipReady)
	tx.establish()
	tx.audit(ActionSetSecret, "", secret.Name+", for "+strings.Join(secret.To, " "))
	return nil
}

// forgettableSecrets returns the entries of removed secrets that may make room.
// An entry stays while a machine has yet to apply the removal. Without the entry, it would keep the value for ever.
func (v *View) forgettableSecrets() []Secret {
	removed := without(v.data.Secrets, func(s Secret) bool { return !s.Removed() })
	if len(removed) == 0 {
		return nil
	}

	for m := range v.ReadMembers() {
		for _, c := range m.Deployment.Pending {
			removed = slices.DeleteFunc(removed, func(s Secret) bool { return s.isAbout(c) })
		}
	}
	return removed
}

// forgetRemovedSecret drops the forgettable entry that was removed first, and reports whether there was one.
func (tx *transaction) forgetRemovedSecret() bool {
	removed := tx.forgettableSecrets()
	if len(removed) == 0 {
		return false
	}

	oldest := slices.MinFunc(removed, func(a, b Secret) int { return cmp.Compare(a.Revision, b.Revision) })
	at, _ := tx.secretIndex(oldest.Name)
	tx.data.Secrets = slices.Delete(slices.Clone(tx.data.Secrets), at, at+1)
	return true
}

// RemoveSecret takes a secret away from all machines.
type RemoveSecret struct {
	Name string `json:"name"`
}

func (c RemoveSecret) apply(tx *transaction) *refusal {
	old, _ := tx.Secret(c.Name)
	if old.Removed() {
		return refuse(hintSecrets, "no secret has that name")
	}

	removed := Secret{Name: old.Name, Serial: old.Serial, Signer: old.Signer} // Without a Digest, it counts as removed.
	// A removal has no --now, so the machines still run the bundle's ready script.
	tx.putSecret(old, removed, false)
	tx.audit(ActionRemoveSecret, "", old.Name)
	return nil
}

// putSecret stores a secret. Each machine that gets it, or got the old one, becomes outdated.
// now is the flag --now: those machines skip the bundle's ready script.
func (tx *transaction) putSecret(old, secret Secret, now bool) {
	secret.Revision = tx.Revision()
	at, known := tx.secretIndex(secret.Name)
	tx.data.Secrets = slices.Clone(tx.data.Secrets)
	if known {
		tx.data.Secrets[at] = secret
	} else {
		tx.data.Secrets = slices.Insert(tx.data.Secrets, at, secret)
	}

	// A machine that old does not select may still have the secret. Two kinds of pending change show that:
	//   - An earlier change of this secret, which was to take the secret away from the machine.
	//   - A change of a label that old.To uses. This counts only if the secret's selector changes now.
	//     Say alder went from role=db to role=web, and has not applied that yet. If a secret for role=db is now
	//     removed, alder must apply the removal too.
	mayStillHave := func(c Change) bool {
		usesLabel := func(word string) bool { return c.Kind == OfLabel && strings.HasPrefix(word, c.Name+"=") }
		if old.isAbout(c) {
			return true
		}
		return !slices.Equal(old.To, secret.To) && slices.ContainsFunc(old.To, usesLabel)
	}

	for m := range tx.Members() {
		had := old.Selects(m.ID, m.Labels) || slices.ContainsFunc(m.Deployment.Pending, mayStillHave)
		gets := secret.Selects(m.ID, m.Labels)
		if !had && !gets {
			continue
		}

		m.Deployment.SecretsChanged = tx.Revision()
		m.withdraw(old.isAbout) // A pending change for the old value is obsolete.
		c := secret.Change()
		if !gets {
			c.Kind = OfSecretRemoval
		}
		if gets || m.Deployment.Attempt != 0 { // A machine that never had an attempt has no value to remove.
			tx.request(&m, c)
			tx.skipReady(&m, c, now)
		}
		tx.put(m)
	}

	// The rollout's failures with the old value are obsolete too.
	if r := tx.editRollout(); r != nil {
		r.forget(func(f Failure) bool { return old.isAbout(f.Change) && !tx.isLatestResult(f) })
	}
}

// noteSecrets records which secrets m has gained or lost, for example by joining or through new labels.
// before is the result of SecretsFor until now. On a learner, the state lists no secrets, so this does nothing.
func (tx *transaction) noteSecrets(m *Member, before []string) {
	m.Deployment.Pending = slices.Clone(m.Deployment.Pending) // One copy serves for all secrets.
	for _, secret := range tx.data.Secrets {
		gets := secret.Selects(m.ID, m.Labels)
		_, had := slices.BinarySearch(before, secret.Name)
		if gets == had {
			continue
		}

		m.Deployment.SecretsChanged = tx.Revision()
		m.Deployment.Pending = slices.DeleteFunc(m.Deployment.Pending, secret.isAbout)
		if gets && m.Deployment.Attempt != 0 { // Before its first attempt, all of its secrets count as pending anyway.
			tx.requestInPlace(m, secret.Change())
		}
	}
	if len(m.Deployment.Pending) == 0 {
		m.Deployment.Pending = nil // as after a snapshot
	}
}

// validSecrets reports whether the secrets of a snapshot keep the rules.
func validSecrets(secrets []Secret) bool {
	for i, secret := range secrets {
		outOfOrder := i > 0 && secrets[i-1].Name >= secret.Name
		if outOfOrder || secret.check() != nil {
			return false
		}
	}
	return true
}
