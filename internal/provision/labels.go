package provision

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/provision/queue"
	"pace-node/internal/wire"
)

// Label assigns labels to a machine, or removes them. After a change, the machine is configured again.
func (s *Service) Label(ctx context.Context, from api.Sender, r api.LabelRequest) (api.Done, error) {
	l, before, err := s.leaderFor(ctx, r.ID)
	if err != nil {
		return api.Done{}, err
	}

	command := fleet.Label(r.ID, r.Assign, r.Remove, from.Key.String(), time.Now().Unix())
	if trial := s.node.View().Try(command); trial.Err != "" {
		return api.Done{}, api.Refuse(trial.Err, trial.Hint)
	}
	if err := s.node.Propose(ctx, command); err != nil {
		return api.Done{}, err
	}
	l.queueChanged(r.ID)

	after, _ := s.node.View().Member(r.ID)
	return s.done(s.name(r.ID) + ": " + describeLabels(r, before, after) + "."), nil
}

// describeLabels says what a request has done to each of its labels: "role web -> db".
func describeLabels(r api.LabelRequest, before, after fleet.Member) string {
	var changes []string
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(r.Assign)), r.Remove) {
		old := cmp.Or(before.Labels[key], "(none)")
		current := cmp.Or(after.Labels[key], "(none)")

		change := key + " " + old + " -> " + current
		if old == current {
			change = key + " stays " + current
		}
		if after.Labels[key] != after.Assigned[key] {
			change += " (claimed by the machine)"
		}
		changes = append(changes, change)
	}
	return strings.Join(changes, ", ")
}

// outdated reports whether m's labels or secrets have changed since it was provisioned. The caller holds mu.
func (l *leader) outdated(m *fleet.Member) bool {
	changes := m.Inputs()
	if !l.UsesHelper() {
		changes.Labels = 0
	}
	return changes.NewerThan(l.queue.Record(m.ID).Inputs)
}

// needs reports whether a machine with this status needs a run. The caller holds mu.
func (l *leader) needs(id string, status wire.QueryAnswer) bool {
	if !l.UsesHelper() { // Only secrets are delivered, so the machine's configuration does not matter.
		status.Wants = false
		status.ConfigDigest = l.queue.Record(id).ConfigDigest
	}

	view := l.node.View()
	m, _ := view.Member(id)
	status.Wants = status.Wants || l.outdated(&m) || view.SecretsDiffer(&m, status.Secrets)
	return l.queue.Needs(id, status)
}

// queueChanged queues a machine at once if it is outdated. An offline machine is found when it returns.
func (l *leader) queueChanged(id string) {
	m, _ := l.node.View().Member(id)
	if m.Awaited || !l.node.Connected(id) {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.outdated(&m) && !l.notePause() {
		l.add(queue.Request{ID: id, Source: queue.SourceDiscovery, Inputs: m.Inputs()})
	}
}

// relabelInventory adds the labels that an operator assigned to the inventory's facts. The machine reports only its own
// labels.
func (r *run) relabelInventory() error {
	if len(r.member.Assigned) == 0 {
		return nil
	}

	var inventory, facts map[string]json.RawMessage
	if json.Unmarshal(r.inventory, &inventory) != nil || json.Unmarshal(inventory["facts"], &facts) != nil ||
		facts == nil {
		return errors.New("its inventory has no facts")
	}
	facts["labels"] = encode(r.member.Labels)
	inventory["facts"] = encode(facts)
	r.inventory = encode(inventory)
	return nil
}
