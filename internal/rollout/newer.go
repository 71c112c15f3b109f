package rollout

import (
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
)

// A recovered fleet may have an older state than its machines. Say the backup is from Monday, the operator changed
// db-password on Tuesday, and the voter died on Wednesday. birch keeps Tuesday's password, but the restored voter
// would give Monday's to a new machine.
//
// This file compares what one machine has accepted with the fleet's state, and names what is newer.
// A machine may lie. So its claim ends when an operator changes that push or secret, or removes the machine.
//
// A serial is normally the time of signing.
// Recovery().Predates(revision) is true if that revision of the fleet's state is from before the recovery.
// A push or secret from after the recovery never counts as outdated, because an operator has just chosen it.

// newerItem is a push, secret, label or removed signer. See api.NewerData.
type newerItem struct{ kind, name string }

// newerOn returns what m has that is newer than the fleet's state. list is that state's signer list.
// If accepted is nil, the result has only the removals that the state has saved for m.
func newerOn(v *fleet.View, list signed.SignerList, m *fleet.Member, accepted *messages.AcceptedState) []newerItem {
	var items []newerItem
	for _, fingerprint := range lostRemovals(list, m, accepted) {
		items = append(items, newerItem{api.NewerRemovedSigner, fingerprint})
	}
	if accepted == nil {
		return items
	}

	if hasNewerPush(v, m, accepted.Serial) {
		items = append(items, newerItem{api.NewerPush, fmt.Sprint("#", accepted.Push)})
	}

	for name, serial := range accepted.Secrets {
		secret, _ := v.Secret(name) // The fleet may not know it at all.
		if serial > secret.Serial && v.Recovery().Predates(secret.Revision) {
			items = append(items, newerItem{api.NewerSecret, name})
		}
	}
	for _, secret := range v.Secrets() {
		item := newerItem{api.NewerSecret, secret.Name}
		if slices.Contains(items, item) {
			continue
		}
		if refusesAsOlder(v, accepted, &secret) || wasRemovedLater(v, m, accepted, &secret) {
			items = append(items, item)
		}
	}

	for key, label := range accepted.Labels {
		isReplaced := hasLaterChange(v, m, key, label.Serial) || hasUnsignedChange(v, m, accepted, key)
		if label.Value != m.Labels[key] && !isReplaced {
			items = append(items, newerItem{api.NewerLabel, key})
		}
	}
	return items
}

// lostLabels returns the keys of the labels that the recovery has changed on a machine without a bundle. Its executor
// knows of no change, but the helper's answer may depend on them. accepted may be nil.
//
// They count only during the recovery's pause. After it, the helper answers for the fleet's labels.
func lostLabels(v *fleet.View, m *fleet.Member, accepted *messages.AcceptedState) (keys []string) {
	if accepted == nil || accepted.HasBundle || !v.Recovery().Paused {
		return nil
	}
	former := accepted.Former
	if former.Revision <= v.RecoveredFrom() { // The machine was behind, so the fleet has the newer labels.
		return nil
	}

	for key, value := range former.Labels {
		if value != m.Labels[key] {
			keys = append(keys, key)
		}
	}
	for key := range m.Labels {
		if _, had := former.Labels[key]; !had {
			keys = append(keys, key)
		}
	}
	return keys
}

// lostRemovals returns the signers that m has ever reported as removed, and that list does not remove.
// Those from the state come first, so a later answer never displaces or withdraws one. accepted may be nil.
func lostRemovals(list signed.SignerList, m *fleet.Member, accepted *messages.AcceptedState) (lost []string) {
	reported := strings.Fields(m.LostRemovals)
	if accepted != nil {
		reported = append(reported, accepted.RemovedSigners...)
	}

	seen := map[string]bool{}
	for _, fingerprint := range reported {
		if !seen[fingerprint] && !list.Removes(fingerprint) {
			lost = append(lost, fingerprint)
		}
		seen[fingerprint] = true
	}
	return lost
}

// hasNewerPush reports whether a machine's latest bundle is unknown to the fleet, and newer than its target.
func hasNewerPush(v *fleet.View, m *fleet.Member, serial int64) bool {
	if v.Rollout() == nil { // The fleet knows no push: it had none, or was recovered from a learner's state.
		return serial != 0
	}

	target := nextPush(v, m)
	isUnknown := v.Rollout().PushWithSerial(serial) == nil
	return isUnknown && serial > target.Serial && v.Recovery().Predates(target.Revision)
}

// refusesAsOlder reports whether a machine would refuse the fleet's value of a secret, because it has seen a newer one.
// It may no longer have that value: birch's apply failed with Tuesday's password, and birch reverted.
func refusesAsOlder(v *fleet.View, accepted *messages.AcceptedState, secret *fleet.Secret) bool {
	if secret.Removed() {
		return false
	}
	return accepted.NewestSecrets[secret.Name] > secret.Serial && v.Recovery().Predates(secret.Revision)
}

// wasRemovedLater reports whether m shows that a secret was removed, and that the recovery has lost the removal.
//
// Say Monday's backup says that birch has db-password, which is for role=db. birch now reports that it has role=db, but
// no db-password. Its labels do not explain the loss, so an operator must have removed the secret after Monday.
func wasRemovedLater(v *fleet.View, m *fleet.Member, accepted *messages.AcceptedState, secret *fleet.Secret) bool {
	if _, has := accepted.Secrets[secret.Name]; has || !accepted.HasBundle {
		return false
	}

	labels := map[string]string{}
	for key, label := range accepted.Labels {
		labels[key] = label.Value
	}
	// The recovery has also lost the attempt that removed the secret. If the leader has noticed that, m's latest
	// attempt has the recovery's revision.
	deployment := &m.Deployment
	recovery := v.Recovery()
	hadBundleBefore := recovery.Predates(deployment.Attempt) && (deployment.Push != 0 || deployment.Lost())
	hadBundle := hadBundleBefore || deployment.Attempt == recovery.Revision
	wasDelivered := recovery.Predates(secret.Revision) && !slices.Contains(deployment.Pending, secret.Change())
	hadSecret := hadBundle && wasDelivered && secret.Selects(m.ID, m.Labels)
	return hadSecret && secret.Selects(m.ID, labels)
}

// hasLaterChange reports whether the fleet has a signed change of m's label that is newer than serial.
func hasLaterChange(v *fleet.View, m *fleet.Member, key string, serial int64) bool {
	return slices.ContainsFunc(v.LabelChanges(m.ID), func(change *fleet.LabelChange) bool {
		return change.Serial > serial && slices.Contains(change.Writes, key)
	})
}

// hasUnsignedChange reports whether an operator without a signing key may have replaced the label of m's invite.
// The executor never learns of that, and so reports the invite's label for ever. lostLabels covers such a machine.
func hasUnsignedChange(v *fleet.View, m *fleet.Member, accepted *messages.AcceptedState, key string) bool {
	isFromInvite := accepted.Labels[key].Serial == 0
	wasChosen := m.Relabeled != 0 || m.Labels[key] != ""
	return isFromInvite && wasChosen && !accepted.HasBundle && !v.HasSignatures()
}

// leftoverSecrets returns the names of the secrets that m should not have, and that no pending change takes away.
// accepted may be nil.
//
// Say a recovery has lost the secret "token", which was for all machines. birch keeps it. An operator then sets "token"
// for alder alone. That command does not concern birch, because the state does not know that birch has a value.
func leftoverSecrets(v *fleet.View, m *fleet.Member, accepted *messages.AcceptedState) (names []string) {
	if accepted == nil {
		return nil
	}
	for name := range accepted.Secrets {
		secret, _ := v.Secret(name)
		if !v.Recovery().Predates(secret.Revision) && secret.Overlooks(m) {
			names = append(names, name)
		}
	}
	return names
}
