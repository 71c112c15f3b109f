package fleet

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/identity"
)

// A machine claims labels, and an operator assigns them. Only an assigned label proves anything.

// Limits of the labels that are assigned to one member, or by one invite.
const (
	maxAssigned      = 16
	maxAssignedBytes = 512
)

// Inputs says when an operator last changed what a machine is configured from. Each field is a revision, or 0.
type Inputs struct {
	Labels  uint64 `json:"labels,omitempty"`
	Secrets uint64 `json:"secrets,omitempty"`
}

// NewerThan reports whether i has a change that other lacks.
func (i Inputs) NewerThan(other Inputs) bool {
	return i.Labels > other.Labels || i.Secrets > other.Secrets
}

// Inputs returns the latest changes for m. Provision.Inputs has those that provisioning has dealt with.
func (m *Member) Inputs() Inputs { return Inputs{Labels: m.Relabeled, Secrets: m.Deployment.Secrets} }

// AwaitsSecrets reports whether a change to m's secrets has not reached it yet. Only voters know.
func (m *Member) AwaitsSecrets() bool { return m.Deployment.Secrets > m.Provision.Inputs.Secrets }

// MergeLabels returns the labels that count for a machine. The result is read-only.
func MergeLabels(claimed, assigned map[string]string) map[string]string {
	if len(assigned) == 0 {
		return claimed
	}

	merged := map[string]string{}
	maps.Copy(merged, claimed)
	maps.Copy(merged, assigned)
	return merged
}

// Label assigns labels to a member, and removes the assigned labels with the keys in remove. Other labels stay.
func Label(id string, assign map[string]string, remove []string, by string, at int64) Command {
	return Command{Kind: KindLabel, ID: id, Assigned: assign, Unassign: remove, By: by, At: at}
}

func applyLabel(ch *change, c *Command, m *Member) *refusal {
	assigned := map[string]string{}
	maps.Copy(assigned, m.Assigned)
	maps.Copy(assigned, c.Assigned)
	for _, key := range c.Unassign {
		delete(assigned, key)
	}
	if maps.Equal(assigned, m.Assigned) {
		return nil
	}

	secrets := ch.SecretsFor(m.ID, m.Assigned)
	m.Assigned = assigned
	m.Relabeled = ch.Revision()
	ch.noteSecrets(m, secrets)
	ch.applyAgain(m, false)
	ch.establish()
	ch.audit("label", m.ID, cmp.Or(strings.Join(LabelWords(assigned), " "), "none"))
	return checkAssigned(assigned)
}

// applyAgain makes m outdated, if the fleet has a bundle. Learners hold no rollout, so they change nothing.
func (ch *change) applyAgain(m *Member, now bool) {
	if ch.data.Rollout != nil {
		ch.noteRequest()
		m.Deployment.requestAttempt(now)
		ch.result.Changed |= ChangedProvision
	}
}

// LabelWords returns each label as KEY=VALUE, sorted by key.
func LabelWords(labels map[string]string) (words []string) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		words = append(words, key+"="+labels[key])
	}
	return words
}

// InviteLabels returns the labels of the invite that lets this machine join at now (Unix seconds), if there is one.
func (v *View) InviteLabels(id string, key identity.PublicKey, now int64) map[string]string {
	approval, _ := v.PreApproval(id, key)
	if approval.Invite == "" || !v.stillValid(approval, now) {
		return nil
	}
	return v.data.Invites[v.inviteIndex(approval.Invite)].Labels
}

func checkAssigned(labels map[string]string) *refusal {
	return checkLabels(labels, maxAssigned, maxAssignedBytes)
}
