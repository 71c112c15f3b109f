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
	Edit      fleet.LabelEdit // for Relabeled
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

	remaining := d.appliedTo(members)
	return slicesx.Map(d.LastOfTheirGroups(f, members), func(m MemberStatus) string {
		effect := "Later stages may then get changes that this group has not passed, also those that wait now."
		if stage := emptiedStage(f, m.Record(), remaining); stage != nil {
			effect = "The stage " + strings.Join(slicesx.Map(stage, describeWord), " ") + " is then empty. " +
				"Each push and secret waits there until you add a machine, or run the --skip that it prints."
		}
		return fmt.Sprintf("Without %s, an earlier stage has no machine of the group %q. %s",
			name(m), m.Record().Group(), effect)
	})
}

// emptiedStage returns the selector of an earlier stage that has m, but none of the remaining machines, or nil.
func emptiedStage(f *FleetStatus, m *fleet.Member, remaining []*fleet.Member) fleet.Selector {
	for _, order := range ordersOf(f) {
		stage := order.StageOf(m)
		isInStage := func(other *fleet.Member) bool { return order.StageOf(other) == stage }
		if stage < len(order) && !slices.ContainsFunc(remaining, isInStage) {
			return order[stage].Only
		}
	}
	return nil
}

// LastOfTheirGroups returns one of d's machines for each group of an earlier stage that d leaves without a machine.
func (d Departure) LastOfTheirGroups(f *FleetStatus, members []MemberStatus) []MemberStatus {
	departing := slices.Concat(d.Removed, d.Relabeled)
	leaving := slicesx.Map(departing, func(m MemberStatus) *fleet.Member { return m.Record() })
	remaining := d.appliedTo(members)

	isLast := map[string]bool{}
	for _, order := range ordersOf(f) {
		for stage := range order {
			isInStage := func(m *fleet.Member) bool { return order.StageOf(m) == stage }
			for _, id := range unmatched(slicesx.Filter(leaving, isInStage), slicesx.Filter(remaining, isInStage)) {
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
		m.Labels = d.Edit.AppliedTo(m.Labels)
		byID[m.ID] = m.Record()
	}
	for _, m := range d.Removed {
		delete(byID, m.ID)
	}
	return slices.Collect(maps.Values(byID))
}

// unmatched returns the id of one leaving machine of each group for which no remaining machine stands in.
func unmatched(leaving, remaining []*fleet.Member) (ids []string) {
	examples := map[string]*fleet.Member{}
	for _, m := range leaving {
		examples[m.Group()] = m
	}
	for _, m := range examples {
		if !slices.ContainsFunc(remaining, func(other *fleet.Member) bool { return standsIn(other, m) }) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// standsIn reports whether other is in m's group, or is m itself with further labels.
// A database that also gets cache=yes is still a database.
func standsIn(other, m *fleet.Member) bool {
	if other.ID != m.ID {
		return other.Group() == m.Group()
	}
	for key, value := range m.Labels {
		if fleet.DecidesGroup(key, value) && other.Labels[key] != value {
			return false
		}
	}
	return true
}
