package rollout

// This file finds the machines that lack files or secrets, because those are signed for a machine that they replace.
// fleet/formers.go has the records.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/selector"
	"pace-node/internal/util/slicesx"
)

// listWait is how long a status waits for the entries of pushes that the leader has not read yet.
const listWait = time.Second

// NoteSuccessor records which machine takes the place of another, which is about to be removed.
func (s *Service) NoteSuccessor(ctx context.Context, from api.Sender, r api.SuccessorRequest) (api.Done, error) {
	const hint = "To see the machines and their versions, run: pacectl machines"
	v := s.node.View()
	old, isMember := v.Member(r.OldID)
	_, hasSuccessor := v.Member(r.NewID)
	switch {
	case !isMember || !hasSuccessor || r.OldID == r.NewID:
		return api.Done{}, api.Refuse("a replacement needs two machines of the fleet", hint)
	case !v.CanRecordFormers():
		return api.Done{}, api.Refuse(v.NameOf(v.OutdatedMember())+" runs too old a version", hint)
	}

	add := fleet.AddFormer{Former: fleet.Former{ID: old.ID, Name: old.Name, Successor: r.NewID}}
	return s.change(ctx, "The replacement is recorded.", fleet.NewCommand(add, from.Key.String(), time.Now().Unix()))
}

// recordRemovals records the machines that have gone without "pacectl replace", if their ids are still in use.
// Other removals need no record, so they neither fill the list nor raise the fleet's format.
// The leader keeps the records in memory until mayRecord allows them.
func (l *leader) recordRemovals(ctx context.Context, v *fleet.View) error {
	l.mu.Lock()
	l.findRemovalsLocked(v)
	unrecorded := slices.Clone(l.unrecorded)
	l.mu.Unlock()
	if len(unrecorded) == 0 || !l.mayRecord(ctx, v) {
		return nil
	}

	for _, former := range unrecorded {
		if err := l.node.Propose(ctx, fleet.Command{Payload: fleet.AddFormer{Former: former}}); err != nil {
			return err
		}
		l.mu.Lock()
		l.unrecorded = slices.DeleteFunc(l.unrecorded, func(other fleet.Former) bool { return other == former })
		l.mu.Unlock()
	}
	return nil
}

// mayRecord reports whether the leader may write records of former machines now. The first one raises the fleet's
// format, and an upgrade can then not be reverted. So a removal from before the upgrade must cause a warning first.
func (l *leader) mayRecord(ctx context.Context, v *fleet.View) bool {
	l.mu.Lock()
	isRecent := l.latestRemoval > l.upgradedAt
	isReading := slices.ContainsFunc(slices.Collect(maps.Values(l.listedNames)),
		func(names pushNames) bool { return !names.isRead })
	l.mu.Unlock()

	return v.CanRecordFormers() && (v.UsesFormatOfFormers() || isRecent || len(l.SecretsForOldIDs(v)) > 0 ||
		(!isReading && len(l.OldIDs(ctx, v)) > 0))
}

// findRemovalsLocked adds to l.unrecorded the ids that are in use, and belong to no member and no record.
func (l *leader) findRemovalsLocked(v *fleet.View) {
	if l.upgradedAt == 0 || !v.CanRecordFormers() {
		l.upgradedAt = v.Revision()
	}

	var words []string
	for _, push := range v.Rollout().Pushes {
		words = slices.AppendSeq(append(words, push.Only...), l.listedNames[push.Number].Words())
	}
	for _, secret := range v.Secrets() {
		words = append(words, secret.To...)
	}
	for _, former := range v.Formers() {
		words = append(words, former.Successor)
		l.lookedUp[former.ID] = true
	}

	for _, id := range words {
		if _, isMember := v.Member(id); isMember {
			delete(l.lookedUp, id) // A machine that has left may come back, and go again.
		} else if id != "" && !l.lookedUp[id] && !selector.IsFilter(id) {
			l.lookedUp[id] = true
			if former, revision := removalOf(v, id); former.ID != "" {
				l.unrecorded = append(l.unrecorded, former)
				l.latestRemoval = max(l.latestRemoval, revision)
			}
		}
	}
}

// removalOf describes a machine that is no member any more. Only the entry of its removal still has its name.
// It also returns that entry's revision. Both are zero if nothing is known of the id.
func removalOf(v *fleet.View, id string) (former fleet.Former, revision uint64) {
	if takeover := v.Takeover(); takeover.OldID == id {
		return fleet.Former{ID: id, Successor: takeover.NewID}, 0
	}
	for entry := range v.AuditBackward() {
		for _, m := range entry.Machines {
			if m.ID == id && m.Name != "" {
				return fleet.Former{ID: id, Name: m.Name}, entry.Revision
			}
		}
	}
	return fleet.Former{}, 0
}

// successors is fleet.View.Successors, for all former machines that this node knows.
func (s *Service) successors(v *fleet.View) map[string]string {
	formers := slices.Clone(v.Formers())
	if l := s.leader.Load(); l != nil {
		l.mu.Lock()
		formers = append(formers, l.unrecorded...)
		l.mu.Unlock()
	}
	if takeover := v.Takeover(); takeover.OldID != "" { // A restored leader may not have recorded it yet.
		if !slices.ContainsFunc(formers, func(f fleet.Former) bool { return f.ID == takeover.OldID }) {
			formers = append(formers, fleet.Former{ID: takeover.OldID, Successor: takeover.NewID})
		}
	}
	return v.Successors(formers)
}

// OldIDs returns the machines that lack files, because a push names a machine that they replace. Only the leader knows.
func (s *Service) OldIDs(ctx context.Context, v *fleet.View) (found []api.OldID) {
	l := s.leader.Load()
	if l == nil || v.Rollout() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, listWait)
	defer cancel()

	formerIDs := map[string][]string{}
	for id, successor := range s.successors(v) {
		formerIDs[successor] = append(formerIDs[successor], id)
	}
	for _, id := range slices.Sorted(maps.Keys(formerIDs)) {
		m, _ := v.Member(id)
		if old := l.missedPush(ctx, v, &m, formerIDs[id]); old.Push != 0 {
			found = append(found, old)
		}
	}
	return found
}

// missedPush names the push that would give m other files if m had one of formerIDs. It is zero if there is none.
func (l *leader) missedPush(ctx context.Context, v *fleet.View, m *fleet.Member, formerIDs []string) api.OldID {
	target := v.Rollout().NewestFor(m)
	isForFormer := func(push fleet.Push) bool {
		return slices.ContainsFunc(formerIDs, func(id string) bool { return slices.Contains(push.Only, id) })
	}
	if at := slices.IndexFunc(v.Rollout().Pushes, isForFormer); at >= 0 { // Only the newest such push counts.
		push := v.Rollout().Pushes[at]
		if target == nil || (push.Number > target.Number && push.Archive != target.Archive) {
			return api.OldID{Machine: m.ID, Push: push.Number}
		}
	}
	if target == nil {
		return api.OldID{}
	}

	names, err := l.namesNow(ctx, target.Number)
	misses := func(id string) bool { return names.Misses(id, selector.Machine{ID: m.ID, Labels: m.Labels}) }
	mayPredateM := target.Serial <= m.ApprovedAt || target.Origin.Restores != 0 // A serial is a Unix time.
	if slices.ContainsFunc(formerIDs, misses) || (err != nil && mayPredateM) {
		return api.OldID{Machine: m.ID, Push: target.Number, Unreadable: err != nil}
	}
	return api.OldID{}
}

// SecretsForOldIDs returns the secrets that a machine lacks, because they select a machine that it replaces.
func (s *Service) SecretsForOldIDs(v *fleet.View) (found []api.SecretForOldID) {
	successors := s.successors(v)
	withNewID := func(word string) string { return cmp.Or(successors[word], word) }
	isUsable := func(word string) bool { // "pacectl secret set" refuses the id of a removed machine.
		_, isMember := v.Member(word)
		return isMember || selector.IsFilter(word)
	}

	for _, secret := range v.Secrets() {
		for _, word := range secret.To {
			m, isReplaced := v.Member(successors[word])
			if isReplaced && !secret.Removed() && !secret.Selects(m.ID, m.Labels) {
				to := slicesx.Filter(slicesx.Map(secret.To, withNewID), isUsable)
				found = append(found, api.SecretForOldID{Machine: m.ID, Name: secret.Name, To: to})
				break
			}
		}
	}
	return found
}
