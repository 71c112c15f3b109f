package review

import (
	"fmt"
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

// EmptiedGroups returns a sentence for each group of an earlier stage that d leaves without a machine.
func EmptiedGroups(f *session.Fleet, d api.Departure) ([]string, error) {
	if !d.LeavesEarlierStage(f.FleetStatus) {
		return nil, nil
	}
	members, err := f.Session.AllMembers()
	if err != nil {
		return nil, err
	}
	return d.EmptiedGroups(f.FleetStatus, members, f.Name), nil
}

// LastOfTheirGroups returns one of d's machines for each group of an earlier stage that d leaves without a machine.
func LastOfTheirGroups(f *session.Fleet, d api.Departure) ([]session.Member, error) {
	if !d.LeavesEarlierStage(f.FleetStatus) {
		return nil, nil
	}
	members, err := f.Session.AllMembers()
	if err != nil {
		return nil, err
	}
	return d.LastOfTheirGroups(f.FleetStatus, members), nil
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
			return m.Target == push.Number && losesStage(m.Record(), push.Order, order)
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
