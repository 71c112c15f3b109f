package fleet

import (
	"bytes"
	"cmp"
	"slices"

	"pace-node/internal/format/identity"
	"pace-node/internal/util/slicesx"
)

// This file keeps the revoked keys. A full list refuses no key, because that would block every removal and restore.
// The oldest revocation makes room instead. Its key is then a stranger's, which needs an approval or an invite to join.

type revocation struct {
	Key      identity.PublicKey `json:"key"`
	Revision uint64             `json:"revision"`
	// Lasting is set for a key that is worth more than a stranger's. Old invites and pins still trust a former voter,
	// and a machine that a secret names would get that secret again. Such a key goes only if no other key is left.
	Lasting bool `json:"lasting,omitempty"`
}

func compareRevocations(a, b revocation) int { return bytes.Compare(a.Key[:], b.Key[:]) }

// compareWorth sorts revocations in the order in which they make room. No two are equal.
func compareWorth(a, b revocation) int {
	switch {
	case a.Lasting == b.Lasting:
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), compareRevocations(a, b))
	case a.Lasting:
		return 1
	}
	return -1
}

// revoke bans the keys of members. See Remove for namedBySecrets.
func (tx *transaction) revoke(members []Member, namedBySecrets []string) {
	revoked := slices.Clone(tx.data.Revoked)
	if excess := len(revoked) + len(members) - maxRevoked; excess > 0 {
		lastDropped := slicesx.SortedFunc(slices.Values(revoked), compareWorth)[excess-1]
		revoked = slices.DeleteFunc(revoked, func(r revocation) bool { return compareWorth(r, lastDropped) <= 0 })
	}

	for _, m := range members {
		lasting := m.Role != RoleLearner || m.WasVoter || slices.Contains(namedBySecrets, m.ID)
		r := revocation{Key: m.Key, Revision: tx.Revision(), Lasting: lasting}
		at, _ := slices.BinarySearchFunc(revoked, r, compareRevocations)
		revoked = slices.Insert(revoked, at, r)
	}
	tx.data.Revoked = revoked
	tx.result.Changed |= ChangedRevocations
}

// namedBySecrets returns the ids that are in the selector of any secret.
func (v *View) namedBySecrets(ids []string) (named []string) {
	for _, id := range ids {
		if slices.ContainsFunc(v.data.Secrets, func(s Secret) bool { return slices.Contains(s.To, id) }) {
			named = append(named, id)
		}
	}
	return named
}
