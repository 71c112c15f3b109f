package fleet

import (
	"cmp"
	"slices"
)

// This file measures the lists that refuse new entries at their limit. The other lists drop their oldest entries.
// docs/reference/limits.md has all of them.

// Usage says how full one list is.
type Usage struct {
	Used, Limit int
	Unit        string // what is counted, such as "machines"
	Effect      string // what happens at the limit
	Remedy      string // the command that shows the entries
}

// IsFull reports whether the list refuses the next entry.
func (u Usage) IsFull() bool { return u.Used >= u.Limit }

// IsNearlyFull reports whether at least 80% of the list are used.
func (u Usage) IsNearlyFull() bool { return 5*u.Used >= 4*u.Limit }

// FullestList returns the list that is closest to its limit at now (Unix seconds). Only voters hold all lists.
func (v *View) FullestList(now int64) Usage {
	invites := len(without(v.data.Invites, func(i Invite) bool { return !v.needsInvite(i, now) }))
	secrets := len(v.data.Secrets) - len(v.forgettableSecrets())
	limitedPushes := cmp.Or(v.Rollout(), &Rollout{}).countLimitedPushes()
	const signersAreFixed, showSigners = "the signers cannot change", "pacectl trust --fleet"

	lists := []Usage{
		{v.Len(), MaxMembers, "machines", "no machine can join", "pacectl machines offline"},
		{
			len(v.data.PreApproved), maxPreApproved, "approvals in advance", "no invite works",
			"pace-node --cluster-status",
		},
		{invites, MaxInvites, "invites", "no invite can be created", "pacectl invite list"},
		{secrets, MaxSecrets, "secrets", "no secret can be added", "pacectl secret list"},
		{limitedPushes, maxLimitedPushes, "pushes by limited keys", "those keys cannot push", "pacectl history"},
		{len(v.data.Signers), maxSignerLists, "versions of the signer list", signersAreFixed, showSigners},
		{sizeOfSigners(v.data.Signers), maxSignerBytes, "bytes of signer lists", signersAreFixed, showSigners},
	}
	share := func(u Usage) float64 { return float64(u.Used) / float64(u.Limit) }
	return slices.MaxFunc(lists, func(a, b Usage) int { return cmp.Compare(share(a), share(b)) })
}
