package fleet

import (
	"cmp"
	"slices"
	"strings"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// If most voters are lost, "pacectl recover" makes one member the only voter. "pacectl restore" does the same from a
// backup, on a new machine. Both are recoveries, and both may bring back an outdated state.

// Recovery describes the latest time that the fleet was brought back after losing its voters.
type Recovery struct {
	// ID is random. Two restores of one backup have the same epoch and revisions, and only this tells them apart.
	ID       string `json:"id,omitempty"`
	Revision uint64 `json:"revision"` // of the Recover command; all earlier changes may be outdated
	// Paused is true until an operator ends the pause that the recovery has started.
	Paused bool `json:"paused,omitempty"`
}

// Recovery returns the latest recovery. It is zero if there was none.
func (v *View) Recovery() Recovery { return v.data.Recovery }

// Recovered reports whether the fleet was ever recovered.
func (v *View) Recovered() bool { return v.data.Recovery.Revision != 0 }

// Predates reports whether a revision is from before the recovery. It is false if there was none.
func (r Recovery) Predates(revision uint64) bool { return revision < r.Revision }

// Recover starts the next recovery epoch, in which one member is the only voter.
type Recover struct {
	ID         string `json:"id"`          // of that member
	RecoveryID string `json:"recovery_id"` // see Recovery.ID
}

func (c Recover) apply(tx *transaction) *refusal { return tx.editMember(c.ID, c.edit) }

func (c Recover) edit(tx *transaction, m *Member) *refusal {
	// Demote all voters. m becomes a voter again below. Collect them first, because put changes the list.
	for _, other := range slices.Collect(membersOf(tx.members.nonLearners.all())) {
		// A lost voter may have been running a change, and that change may have cut it off the network.
		// So count its attempt as unanswered, which keeps the change from going to the next machine.
		if other.ID != m.ID {
			tx.abandonAttempt(other)
		}
		other.Role = RoleLearner
		other.WasVoter = true
		tx.put(other)
	}

	// Awaited marks a member that has not connected since its approval. The state may come from a learner, which hears
	// of approvals but not of first connections. So clear Awaited, or members would seem never to have connected.
	for _, other := range slices.Collect(tx.Members()) {
		if other.Awaited {
			other.Awaited = false
			tx.put(other)
		}
	}

	m.Role = RoleVoter
	m.Awaited = false
	tx.data.Epoch++
	tx.data.Recovery = Recovery{ID: c.RecoveryID, Revision: tx.Revision(), Paused: true}

	// Cancel any order to merge into another fleet.
	tx.merging = nil

	// An old backup must not bring back a revoked or used invite. So drop all invites, and the approvals that they gave
	// in advance.
	tx.data.Invites = nil
	tx.dropEndedApprovals()

	// Removed machines, old secrets and old labels may be back. So nothing rolls out until an operator has looked.
	tx.pause(PausedByRecovery)
	tx.data.Inventory.InDoubt = tx.HasInventory()

	tx.audit(ActionRecover, m.ID, "")
	return checkText("recovery id", c.RecoveryID, wire.MaxRecoveryID)
}

// RecoveredSincePush reports whether the fleet was recovered after its latest push.
func (v *View) RecoveredSincePush() bool {
	if v.Rollout() == nil {
		return v.Recovered()
	}
	return v.Recovery().Predates(v.Rollout().Newest().Revision)
}

// LostAttempt is a machine's latest attempt, whose grant a recovery has lost.
//
// It counts like any other attempt, so other machines wait for it, and its failure stops its changes.
// Only its success proves nothing, because it may have had secrets or labels that the fleet has lost too.
type LostAttempt struct {
	ID      string   `json:"id"`                // as the machine knows it
	Push    int      `json:"push,omitempty"`    // 0 if the recovery has lost that too
	Carried []Change `json:"carried,omitempty"` // those of its changes that may still go to other machines
}

// recordLostAttempt makes report.Lost the latest attempt of m.
// The attempt gets the recovery's revision as its number, so each machine can report only one for each recovery.
func (tx *transaction) recordLostAttempt(r *Rollout, m *Member, report Report) {
	deployment := &m.Deployment
	if !tx.Recovery().Predates(deployment.Attempt) {
		return
	}
	tx.audit(ActionAttemptsLost, m.ID, "")
	if deployment.State.Open() { // The machine no longer knows the result of that attempt.
		tx.voidFailures(r, m)
	}

	if report.Serial != deployment.Serial { // It has succeeded with another bundle, or has none.
		deployment.forgetBundle()
		if push := r.PushWithSerial(report.Serial); push != nil {
			deployment.noteBegun(r, push.Number)
		}
	}

	// Nobody knows any more where the changes had worked by then. So the machine counts as their first canary.
	attempt := Attempt{Push: report.Lost.Push}
	for _, c := range report.Lost.Carried {
		attempt.Carried = append(attempt.Carried, Part{Change: c, Stops: StopsAll})
	}
	unable := deployment.Unable
	deployment.begin(attempt, tx.Recovery().Revision, m.Group())
	deployment.Unable = unable // That is about its next attempt.
	deployment.LostID = fit(report.Lost.ID, maxDetail)
	deployment.StateSince = tx.cmd.At
	deployment.SucceededIn = ""

	if report.State == AttemptApplied || len(attempt.Carried) == 0 {
		tx.dismissLostAttempt(r, m, report)
		return
	}
	tx.advanceAttempt(r, m, report)
}

// dismissLostAttempt is for a lost attempt that has succeeded, or that concerns no other machine.
// m then applies its whole target again.
func (tx *transaction) dismissLostAttempt(r *Rollout, m *Member, report Report) {
	deployment := &m.Deployment
	tx.voidFailures(r, m)
	if report.Unhealthy != "" {
		tx.blame(r, m)
	}
	if report.State == AttemptApplied && deployment.AttemptPush != 0 {
		deployment.noteBegun(r, deployment.AttemptPush)
	}

	deployment.forgetBundle()
	deployment.DueNow = true // The machine is not the cause, so it need not wait for the retry schedule.
}

// Takeover describes the latest restore: which new machine has taken the place of the backup's voter.
type Takeover struct {
	OldID    string `json:"old_id"`
	NewID    string `json:"new_id"`
	SavedAt  int64  `json:"saved_at"`           // when the backup was made, in Unix seconds
	Revision uint64 `json:"revision,omitempty"` // of the TakeOver command
}

// Takeover returns the latest restore. It is zero if there was none, and in a learner's copy of the state.
func (v *View) Takeover() Takeover { return v.data.Takeover }

// RecoveredFrom returns the revision of the state that the latest recovery started from, such as a backup's.
// The commands of the recovery itself do not count: Recover, and in a restore the TakeOver before it.
func (v *View) RecoveredFrom() uint64 {
	first := v.data.Recovery.Revision
	if takeover := v.data.Takeover.Revision; takeover != 0 && takeover+1 == first {
		first = takeover
	}
	return first - 1
}

// TakeOver gives the place of a voter to a new machine, and revokes the old voter's key.
// A restore applies it to a backup's state, so that the backup needs no private key.
type TakeOver struct {
	OldID   string             `json:"old_id"`
	NewKey  identity.PublicKey `json:"new_key,omitzero"`
	SavedAt int64              `json:"saved_at"` // when the backup was made, in Unix seconds
}

func (c TakeOver) apply(tx *transaction) *refusal {
	old, ok := tx.Member(c.OldID)
	if !ok {
		return unknownMachine(c.OldID)
	}

	// The successor inherits the old voter's labels, but only in the fleet's state. Its scripts see the labels once an
	// operator has signed them for the new id.
	// The successor announces its own name, system and addresses when it starts.
	successor := Member{
		ID: c.NewKey.MachineID(), Key: c.NewKey, Role: RoleVoter, ApprovedAt: tx.cmd.At, ApprovedBy: tx.cmd.By,
		Name: old.Name, Labels: old.Labels, Platform: old.Platform, Version: old.Version, Format: old.Format,
	}
	successor.Row = old.Row
	successor.Deployment.Hold = old.Deployment.Hold // If the old voter was on hold, so is the successor.
	if tx.members.get(successor.ID) != nil {
		return tx.idTaken(successor.ID)
	}
	if r := cmp.Or(successor.check(), tx.checkKeyFree(successor.ID, successor.Key)); r != nil {
		return r
	}

	// Record the secrets that the successor gets with its labels. nil says that it had none before.
	tx.noteSecrets(&successor, nil)
	tx.put(successor)
	tx.dropMembers(ActionRemove, old)
	tx.data.Takeover = Takeover{OldID: old.ID, NewID: successor.ID, SavedAt: max(c.SavedAt, 0), Revision: tx.Revision()}

	// Pause now, although the Recover command that follows pauses too.
	// A restored voter takes a state without a pause as the operator's resume, and then trusts the old signer list.
	tx.pause(PausedByRecovery)
	tx.revoke([]Member{old}, nil)
	return nil
}

// SupersedeSecret records that a machine has a newer value of a secret than the recovered fleet.
// From then on, no machine gets the fleet's outdated value.
type SupersedeSecret struct {
	Name string `json:"name"`
}

func (c SupersedeSecret) apply(tx *transaction) *refusal {
	at, known := tx.secretIndex(c.Name)
	if !known || !tx.Recovery().Predates(tx.data.Secrets[at].Revision) {
		return refuse(hintSecrets, "the secret is unknown, or was changed after the recovery")
	}

	tx.data.Secrets = slices.Clone(tx.data.Secrets) // Earlier views share the slice, and must not change.
	tx.data.Secrets[at].Superseded = true
	tx.result.Changed |= ChangedOther
	return nil
}

// MaxTaken is from how many machines one TakeSecret can take a secret.
const MaxTaken = 256

// TakeSecret makes machines delete a value of a secret that the state did not know them to have, because a recovery
// has lost that value. It skips each machine for which Secret.Overlooks is false.
type TakeSecret struct {
	Name     string   `json:"name"`
	Machines []string `json:"machines"` // ids
}

func (c TakeSecret) apply(tx *transaction) *refusal {
	if len(c.Machines) > MaxTaken {
		return refuse(hintBug, "one command takes a secret from at most %d machines", MaxTaken)
	}

	secret, _ := tx.Secret(c.Name)
	for _, id := range c.Machines {
		m, isMember := tx.Member(id)
		if !isMember || !secret.Overlooks(&m) {
			continue
		}
		m.Deployment.SecretsChanged = secret.Revision
		tx.request(&m, Change{Kind: OfSecretRemoval, Number: secret.Revision})
		tx.put(m)
	}
	return nil
}

// SetLostRemovals records which signers a member knows as removed, although the recovered signer list does not.
//
// The member may lie. So each member has its own MaxLostRemovals places, and its report ends with its membership.
// An entry stays after the signer list has got that removal, so compare it with the list.
type SetLostRemovals struct {
	ID           string   `json:"id"`
	Fingerprints []string `json:"fingerprints,omitempty"`
}

func (c SetLostRemovals) apply(tx *transaction) *refusal { return tx.editMember(c.ID, c.edit) }

func (c SetLostRemovals) edit(tx *transaction, m *Member) *refusal {
	m.LostRemovals = strings.Join(c.Fingerprints, " ")
	tx.result.Changed |= ChangedOther
	return m.check()
}
