package review

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// A later stage waits only for the groups that exist, and only while its own push has the order.
// This file finds the commands that would take either away.

// Departure is what a command does to machines. Both lists may be empty.
type Departure struct {
	Removed   []session.Member
	Relabeled []session.Member
	Edit      fleet.LabelEdit // for Relabeled
}

// EmptiedGroups returns a sentence for each group of an earlier stage that d leaves without a machine.
func EmptiedGroups(f *session.Fleet, d Departure) ([]string, error) {
	last, err := LastOfTheirGroups(f, d)
	if err != nil || len(last) == 0 {
		return nil, err
	}
	members, err := f.Session.AllMembers()
	if err != nil {
		return nil, err
	}

	remaining := d.appliedTo(members)
	return slicesx.Map(last, func(m session.Member) string {
		effect := "Later stages may then get changes that this group has not passed, also those that wait now."
		if stage := emptiedStage(f, recordOf(m), remaining); stage != nil {
			effect = "The stage " + f.DescribeSelector(stage) + " is then empty. " +
				"Each push and secret waits there until you add a machine, or run the --skip that it prints."
		}
		return fmt.Sprintf("Without %s, an earlier stage has no machine of the group %q. %s",
			f.Name(m), recordOf(m).Group(), effect)
	}), nil
}

// emptiedStage returns the selector of an earlier stage that has m, but none of the remaining machines, or nil.
func emptiedStage(f *session.Fleet, m *fleet.Member, remaining []*fleet.Member) fleet.Selector {
	for _, push := range f.TargetPushes() {
		stage := push.Order.StageOf(m)
		isInStage := func(other *fleet.Member) bool { return push.Order.StageOf(other) == stage }
		if stage < len(push.Order) && !slices.ContainsFunc(remaining, isInStage) {
			return push.Order[stage].Only
		}
	}
	return nil
}

// LastOfTheirGroups returns one of d's machines for each group of an earlier stage that d leaves without a machine.
func LastOfTheirGroups(f *session.Fleet, d Departure) ([]session.Member, error) {
	departing := slices.Concat(d.Removed, d.Relabeled)
	// A machine's own push need not have the order that puts it first, so look at the orders of all pushes.
	pushes := f.TargetPushes()
	leaving := slicesx.Filter(slicesx.Map(departing, recordOf), func(m *fleet.Member) bool {
		return slices.ContainsFunc(pushes, func(push api.Pushed) bool { return push.Order.StagesAfter(m) > 0 })
	})
	if len(leaving) == 0 {
		return nil, nil
	}
	everybody, err := f.Session.List(api.MachineQuery{})
	if err != nil {
		return nil, err
	}
	remaining := d.appliedTo(everybody.Members)

	isLast := map[string]bool{}
	for _, push := range pushes {
		for stage := range push.Order {
			isInStage := func(m *fleet.Member) bool { return push.Order.StageOf(m) == stage }
			for _, id := range unmatched(slicesx.Filter(leaving, isInStage), slicesx.Filter(remaining, isInStage)) {
				isLast[id] = true
			}
		}
	}
	return slicesx.Filter(departing, func(m session.Member) bool { return isLast[m.ID] }), nil
}

// recordOf returns what decides m's group and stage.
func recordOf(m session.Member) *fleet.Member {
	return &fleet.Member{ID: m.ID, Labels: m.Labels, Platform: m.Platform, Distribution: m.Distribution}
}

// appliedTo returns the members as they are after d.
func (d Departure) appliedTo(members []session.Member) []*fleet.Member {
	byID := map[string]*fleet.Member{}
	for _, m := range members {
		byID[m.ID] = recordOf(m)
	}
	for _, m := range d.Relabeled {
		m.Labels = d.Edit.AppliedTo(m.Labels)
		byID[m.ID] = recordOf(m)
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

// DroppedStages returns a sentence for each push whose machines would no longer wait for one of its stages,
// once p gives them this order.
func (p Proposal) DroppedStages(f *session.Fleet, order fleet.Order) (lines []string, err error) {
	replaced := slicesx.Filter(f.TargetPushes(), func(push api.Pushed) bool {
		return len(push.Order) > 0 && !push.Order.Equal(order) && p.Replaces(push) > 0
	})
	if len(replaced) == 0 {
		return nil, nil
	}
	selected, err := f.Session.List(api.MachineQuery{Filters: p.Only})
	if err != nil {
		return nil, err
	}

	for _, push := range replaced {
		affected := slicesx.Filter(selected.Members, func(m session.Member) bool {
			return m.Target == push.Number && losesStage(recordOf(m), push.Order, order)
		})
		if len(affected) == 0 {
			continue
		}

		stages := slicesx.Map(push.Order, func(s fleet.Stage) string {
			return strings.Join(f.SelectorWords(s.Only), " ")
		})
		lines = append(lines, fmt.Sprintf("This drops the order of #%d for %s, also for later secrets and labels. "+
			"To keep it, use %s. You can then still skip a stage for one change.",
			push.Number, ui.Count(len(affected), "machine"), display.Arguments("--order=", stages)))
	}
	return lines, nil
}

// losesStage reports whether a stage comes before m's in the old order, but not in the next.
func losesStage(m *fleet.Member, old, next fleet.Order) bool {
	kept := next[:next.StageOf(m)]
	return slices.ContainsFunc(old[:old.StageOf(m)], func(stage fleet.Stage) bool {
		return !slices.ContainsFunc(kept, func(other fleet.Stage) bool { return slices.Equal(stage.Only, other.Only) })
	})
}
