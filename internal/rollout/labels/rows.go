package labels

// This file is the leader's side of "pacectl inventory". A row may assign labels, so it shares their checks.

import (
	"context"
	"maps"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/util/display"
)

// pageBytes keeps a page below wire.MaxStatusAnswer, even if JSON's escapes triple the size of its texts.
const pageBytes = 1 << 20

// GetRows lists machines with their rows.
func (s *Service) GetRows(ctx context.Context, _ api.Sender, q api.RowsQuery) (api.RowsPage, error) {
	if !s.Provisioner.AwaitQueue(ctx) { // A new leader may not have applied the last batch yet.
		return api.RowsPage{}, s.Node.NotLeader()
	}
	view := s.Node.View()
	inventory := view.Inventory()
	page := api.RowsPage{
		Revision: inventory.Changed, First: view.IsFirstInventory(), Unfinished: inventory.Unfinished,
		InDoubt: view.RowsInDoubt() || s.Provisioner.HasLostInventory(view), FleetSize: view.Len(),
	}

	var members []*fleet.Member
	if len(q.Names) > 0 {
		members = membersNamed(view, q.Names[:min(len(q.Names), api.MaxRowNames)])
	} else {
		var unmatched []int
		if members, unmatched = unsettledMembers(view, q.Digests, page.InDoubt); q.After == "" {
			page.Unmatched, page.Waiting = unmatched, view.WaitingRows()
		}
	}

	size := 0
	for _, m := range members {
		if m.ID <= q.After {
			continue
		}
		if size > pageBytes {
			page.Next = page.Machines[len(page.Machines)-1].ID
			break
		}
		size += sizeOf(m)
		page.Machines = append(page.Machines, describeRow(view, m))
	}
	return page, nil
}

// sizeOf returns about how many bytes a machine takes in a page.
func sizeOf(m *fleet.Member) int {
	size := 200 + len(m.Name) + len(m.Row.Name) + len(m.Row.Values)
	for _, labels := range []map[string]string{m.Labels, m.Row.Labels} {
		for key, value := range labels {
			size += len(key) + len(value)
		}
	}
	return size
}

func describeRow(view *fleet.View, m *fleet.Member) api.MachineRow {
	var order fleet.Order
	if push := view.Rollout().NewestFor(m); push != nil {
		order = push.Order
	}
	return api.MachineRow{
		ID: m.ID, Name: m.Name, SharedName: view.IsSharedName(m.Name), Renamed: m.Renamed, Labels: m.Labels,
		Row: m.Row, LacksRow: m.LacksRow(), Turn: order.TurnOf(m),
	}
}

// membersNamed returns the members that may have one of these names or ids, sorted by id.
func membersNamed(view *fleet.View, words []string) (members []*fleet.Member) {
	var ids []string
	for _, word := range words {
		ids = append(ids, view.IDsFor(word)...)
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		m, _ := view.Member(id)
		members = append(members, &m)
	}
	return members
}

// unsettledMembers returns the members that have or await a row, except those with a row of the file and its labels.
// It also returns the positions of the file's other rows. digests is api.RowsQuery.Digests.
func unsettledMembers(view *fleet.View, digests []byte, inDoubt bool) (members []*fleet.Member, unmatched []int) {
	if inDoubt {
		members = slices.Collect(view.ReadMembers())
	}
	const size = len(fleet.RowDigest{})
	positions := make(map[fleet.RowDigest]int, len(digests)/size)
	for i := range min(len(digests)/size, fleet.MaxRows) {
		positions[fleet.RowDigest(digests[i*size:])] = i
	}
	match := func(digest fleet.RowDigest) bool {
		_, isListed := positions[digest]
		delete(positions, digest)
		return isListed
	}

	for m := range view.ReadMembers() {
		if inDoubt || (!m.Row.Exists() && !m.LacksRow() && !view.AwaitsRow(m)) {
			continue
		}
		isInEffect := view.ListsRow(m.Row.Name) && m.Row.IsAssignedIn(m.Labels) && !m.LacksRow()
		if isInEffect && (match(m.Row.Digest("")) || match(m.Row.Digest(m.ID))) {
			continue
		}
		members = append(members, m)
	}
	return members, slices.Sorted(maps.Values(positions))
}

// SetRows commits one batch of changed rows, and queues their machines.
func (s *Service) SetRows(ctx context.Context, from api.Sender, r api.RowsRequest) (api.Done, error) {
	if !s.Provisioner.AwaitQueue(ctx) {
		return api.Done{}, s.Node.NotLeader()
	}
	s.settingRows.Lock()
	defer s.settingRows.Unlock()

	before := s.Node.View()
	if err := checkRows(before, r); err != nil {
		return api.Done{}, err
	}
	batch := fleet.SetRows{
		Part: r.Part, First: !before.HasInventory(), Command: r.Command,
		DropNames: r.DropNames, AddNames: r.AddNames, Rows: r.Rows,
	}
	signer := ""
	for _, request := range r.Labels {
		label, err := s.labelFor(ctx, request)
		if err != nil {
			return api.Done{}, err
		}
		if label.LabelChange != nil {
			signer = label.LabelChange.Signer
		}
		batch.Labels = append(batch.Labels, label)
	}
	command := fleet.NewCommand(batch, from.Key.String(), time.Now().Unix()).SignedBy(signer)
	if err := s.commit(ctx, command); err != nil {
		return api.Done{}, err
	}

	after := s.Node.View()
	for _, label := range batch.Labels {
		s.noteLabels(label)
	}
	for _, m := range membersNamed(after, r.DropNames) { // These may have waited for a dropped row.
		s.Provisioner.InputChanged(m.ID)
	}
	for id := range r.Rows {
		s.Provisioner.InputChanged(id)
		s.Rollout.ForgetProblem(id)
	}
	return api.Done{V: api.DocumentVersion, Revision: after.Inventory().Changed}, nil
}

// checkRows enforces the rules about rows, which fleet.SetRows must not enforce itself.
func checkRows(view *fleet.View, r api.RowsRequest) error {
	const again = "Run the command again."
	switch {
	case !view.CanStoreRows():
		return api.Refuse("the fleet cannot store an inventory until all machines are upgraded, and "+
			display.Word(view.NameOf(view.OutdatedMember()))+" is not",
			"Upgrade or remove it. To see the versions, run: pacectl machines")
	case view.Inventory().Changed != r.Seen:
		return api.Refuse("somebody else has just changed the inventory",
			"Get their edit into your file, and run the command again.")
	case !slices.Contains([]fleet.RowsPart{fleet.MoreRows, fleet.LastRows, fleet.MovedRow}, r.Part):
		return api.Refuse("the batch of rows is invalid", "Check that pacectl and the node have the same version.")
	}

	for _, id := range slices.Sorted(maps.Keys(r.Rows)) {
		if _, isMember := view.Member(id); !isMember {
			return api.Refuse("the machine "+display.Word(view.LastNameOf(id))+" has just been removed", again)
		}
		row := r.Rows[id]
		if reason, hint := row.WhyInvalid(); reason != "" {
			return api.Refuse("the row of "+display.Word(view.NameOf(id))+" is invalid: "+reason, hint)
		}
	}
	return nil
}
