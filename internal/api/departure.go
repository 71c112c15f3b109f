package api

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/fleet"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// A later stage waits only for the groups that exist. This file finds the groups that would lose their last machine,
// so that pacectl and the web page give the same warning.

// Departure is what a command does to machines. Both lists may be empty.
type Departure struct {
	Removed   []MemberStatus
	Relabeled []MemberStatus
	Relabel   Relabel // for Relabeled
}

// Relabel returns the labels that a machine has after a command.
type Relabel func(MemberStatus) map[string]string

// RelabelBy returns the Relabel of a command that makes the same edit on all of its machines.
func RelabelBy(edit fleet.LabelEdit) Relabel {
	return func(m MemberStatus) map[string]string { return edit.AppliedTo(m.Labels) }
}

// LeavesEarlierStage reports whether d can empty a group at all. If not, the caller need not list all machines.
func (d Departure) LeavesEarlierStage(f *FleetStatus) bool {
	orders := ordersOf(f)
	return slices.ContainsFunc(slices.Concat(d.Removed, d.Relabeled), func(m MemberStatus) bool {
		return slices.ContainsFunc(orders, func(order fleet.Order) bool { return order.StagesAfter(m.Record()) > 0 })
	})
}

// ordersOf returns the orders of all pushes that are some machine's target.
// A machine's own push need not have the order that puts it first.
func ordersOf(f *FleetStatus) (orders []fleet.Order) {
	if f.Rollout == nil {
		return nil
	}
	for _, push := range f.Rollout.History {
		if push.Targets > 0 {
			orders = append(orders, push.Order)
		}
	}
	return orders
}

// EmptiedGroups returns a sentence for each group of an earlier stage that d leaves without a machine.
// members are all machines of the fleet.
func (d Departure) EmptiedGroups(f *FleetStatus, members []MemberStatus, name func(MemberStatus) string) []string {
	describeWord := func(word string) string {
		if at := slices.IndexFunc(members, func(m MemberStatus) bool { return m.ID == word }); at >= 0 {
			return name(members[at])
		}
		return display.Argument(word)
	}

	// emptied has, for each order, the words for each earlier stage that has no machine after d.
	orders := ordersOf(f)
	emptied := make([]map[int]string, len(orders))
	remaining := d.appliedTo(members)
	for i, order := range orders {
		emptied[i] = map[int]string{}
		for stage, stays := range byStage(order, remaining) {
			if len(stays) == 0 {
				emptied[i][stage] = strings.Join(slicesx.Map(order[stage].Only, describeWord), " ")
			}
		}
	}

	return slicesx.Map(d.LastOfTheirGroups(f, members), func(m MemberStatus) string {
		effect := "Later stages may then get changes that this group has not passed, also those that wait now."
		for i, order := range orders {
			if stage, isEmptied := emptied[i][order.StageOf(m.Record())]; isEmptied {
				effect = "The stage " + stage + " is then empty. " +
					"Each push and secret waits there until you add a machine, or run the --skip that it prints."
				break
			}
		}
		return fmt.Sprintf("Without %s, an earlier stage has no machine of the group %q. %s",
			name(m), m.Record().Group(), effect)
	})
}

// byStage returns the members of each stage of an order, except the last stage.
func byStage(order fleet.Order, members []*fleet.Member) [][]*fleet.Member {
	stages := make([][]*fleet.Member, len(order))
	for _, m := range members {
		if stage := order.StageOf(m); stage < len(order) {
			stages[stage] = append(stages[stage], m)
		}
	}
	return stages
}

// LastOfTheirGroups returns one of d's machines for each group of an earlier stage that d leaves without a machine.
func (d Departure) LastOfTheirGroups(f *FleetStatus, members []MemberStatus) []MemberStatus {
	departing := slices.Concat(d.Removed, d.Relabeled)
	leaving := slicesx.Map(departing, func(m MemberStatus) *fleet.Member { return m.Record() })
	remaining := d.appliedTo(members)

	isLast := map[string]bool{}
	for _, order := range ordersOf(f) {
		stays := byStage(order, remaining)
		for stage, leaves := range byStage(order, leaving) {
			for _, id := range unmatched(leaves, stays[stage]) {
				isLast[id] = true
			}
		}
	}
	return slicesx.Filter(departing, func(m MemberStatus) bool { return isLast[m.ID] })
}

// Record returns what decides m's group and stage.
func (m *MemberStatus) Record() *fleet.Member {
	return &fleet.Member{ID: m.ID, Labels: m.Labels, Platform: m.Platform, Distribution: m.Distribution}
}

// appliedTo returns the members as they are after d.
func (d Departure) appliedTo(members []MemberStatus) []*fleet.Member {
	byID := map[string]*fleet.Member{}
	for _, m := range members {
		byID[m.ID] = m.Record()
	}
	for _, m := range d.Relabeled {
		m.Labels = d.Relabel(m)
		byID[m.ID] = m.Record()
	}
	for _, m := range d.Removed {
		delete(byID, m.ID)
	}
	return slices.Collect(maps.Values(byID))
}

// unmatched returns the id of one leaving machine of each group for which no remaining machine stands in.
// Any other machine of the group does, and so does the machine itself if it only gets further labels.
func unmatched(leaving, remaining []*fleet.Member) (ids []string) {
	examples := map[string]*fleet.Member{}
	for _, m := range leaving {
		examples[m.Group()] = m
	}
	byID := map[string]*fleet.Member{}
	byGroup := map[string][]string{}
	for _, m := range remaining {
		byID[m.ID] = m
		group := m.Group()
		byGroup[group] = append(byGroup[group], m.ID)
	}

	for group, m := range examples {
		hasOther := slices.ContainsFunc(byGroup[group], func(id string) bool { return id != m.ID })
		if later := byID[m.ID]; !hasOther && (later == nil || !keepsGroupLabels(later, m)) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// keepsGroupLabels reports whether later, which is m after an edit, has all labels that decide m's group.
// A database that also gets cache=yes is still a database.
func keepsGroupLabels(later, m *fleet.Member) bool {
	for key, value := range m.Labels {
		if fleet.DecidesGroup(key, value) && later.Labels[key] != value {
			return false
		}
	}
	return true
}
