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
	v := s.node.View()
	old, isMember := v.Member(r.OldID)
	if _, hasSuccessor := v.Member(r.NewID); !isMember || !hasSuccessor || r.OldID == r.NewID {
		return api.Done{}, api.Refuse("a replacement needs two machines of the fleet",
			"To see the machines, run: pacectl machines")
	}

	add := fleet.AddFormer{Former: fleet.Former{ID: old.ID, Name: old.Name, Successor: r.NewID}}
	return s.change(ctx, "The replacement is recorded.", fleet.NewCommand(add, from.Key.String(), time.Now().Unix()))
}

// recordRemovals records the machines that have gone without "pacectl replace", if their ids are still in use.
// Other removals need no record, so they do not fill the list.
func (l *leader) recordRemovals(ctx context.Context, v *fleet.View) error {
	for _, former := range v.Formers() {
		l.lookedUp[former.ID] = true
	}
	for _, id := range l.wordsInUse(v) {
		if _, isMember := v.Member(id); isMember {
			delete(l.lookedUp, id) // A machine that has left may come back, and go again.
			continue
		}
		if id == "" || l.lookedUp[id] || selector.IsFilter(id) {
			continue
		}
		if former := removalOf(v, id); former.ID != "" {
			if err := l.node.Propose(ctx, fleet.Command{Payload: fleet.AddFormer{Former: former}}); err != nil {
				return err
			}
		}
		l.lookedUp[id] = true
	}
	return nil
}

// wordsInUse returns the words by which pushes, secrets and the records of former machines select machines.
func (l *leader) wordsInUse(v *fleet.View) (words []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, push := range v.Rollout().Pushes {
		words = slices.AppendSeq(append(words, push.Only...), l.listedNames[push.Number].Words())
	}
	for _, secret := range v.Secrets() {
		words = append(words, secret.To...)
	}
	for _, former := range v.Formers() {
		words = append(words, former.Successor)
	}
	return words
}

// removalOf describes a machine that is no member any more. Only the entry of its removal still has its name.
// The result is zero if nothing is known of the id.
func removalOf(v *fleet.View, id string) fleet.Former {
	if takeover := v.Takeover(); takeover.OldID == id {
		return fleet.Former{ID: id, Successor: takeover.NewID}
	}
	for entry := range v.AuditBackward() {
		for _, m := range entry.Machines {
			if m.ID == id && m.Name != "" {
				return fleet.Former{ID: id, Name: m.Name}
			}
		}
	}
	return fleet.Former{}
}

// successors is fleet.View.Successors, for all former machines that the fleet knows.
func successors(v *fleet.View) map[string]string {
	formers := slices.Clone(v.Formers())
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
	for id, successor := range successors(v) {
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
	newIDs := successors(v)
	withNewID := func(word string) string { return cmp.Or(newIDs[word], word) }
	isUsable := func(word string) bool { // "pacectl secret set" refuses the id of a removed machine.
		_, isMember := v.Member(word)
		return isMember || selector.IsFilter(word)
	}

	for _, secret := range v.Secrets() {
		for _, word := range secret.To {
			m, isReplaced := v.Member(newIDs[word])
			if isReplaced && !secret.Removed() && !secret.Selects(m.ID, m.Labels) {
				to := slicesx.Filter(slicesx.Map(secret.To, withNewID), isUsable)
				found = append(found, api.SecretForOldID{Machine: m.ID, Name: secret.Name, To: to})
				break
			}
		}
	}
	return found
}
