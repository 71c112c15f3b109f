package review

import (
	"fmt"
	"maps"
	"slices"

	"pace-node/internal/bundle/list"
	"pace-node/internal/cli/ui"
	"pace-node/internal/util/slicesx"
)

// valueChanges says how a push changes the values and the machines of pace.yaml. Each list has names, and may repeat
// them. A template or a script may turn any value into access, as with "admins: [alice, bob]".
type valueChanges struct {
	changed  []string // values that are shared, or belong to a machine that stays listed
	listed   []string // machines that are new in the list
	ofListed []string // the own values of those machines
	unlisted []string // machines that leave the list
}

// changedValues compares next with each push that the proposal's machines have.
func (h *history) changedValues(p Proposal, next list.Outline) *valueChanges {
	changes := &valueChanges{}
	for _, count := range p.Selected.Pushes {
		if present, isKnown := h.listOf(count.Push); isKnown {
			changes.add(present, next)
		}
	}
	return changes
}

func (c *valueChanges) add(present, next list.Outline) {
	c.changed = append(c.changed, differingValues(present.Values, next.Values)...)

	for machine, values := range next.Machines {
		if before, wasListed := present.Machines[machine]; wasListed {
			c.changed = append(c.changed, differingValues(before, values)...)
		} else {
			c.listed = append(c.listed, machine)
			c.ofListed = slices.AppendSeq(c.ofListed, maps.Keys(values))
		}
	}
	for machine := range present.Machines {
		if _, isListed := next.Machines[machine]; !isListed {
			c.unlisted = append(c.unlisted, machine)
		}
	}
}

func differingValues(before, after list.Digests) (names []string) {
	for _, values := range []list.Digests{before, after} {
		for name := range values {
			if before[name] != after[name] {
				names = append(names, name)
			}
		}
	}
	return names
}

// lines describes the changes. most limits the names in each list.
func (c *valueChanges) lines(most int) (lines []string) {
	join := func(names []string) string {
		short := slicesx.Map(names, func(name string) string { return fmt.Sprintf("%.100s", name) })
		slices.Sort(short)
		return ui.ListUpTo(slices.Compact(short), most)
	}

	if len(c.changed) > 0 {
		lines = append(lines, "These values of pace.yaml change: "+join(c.changed))
	}
	if len(c.listed) > 0 {
		line := "pace.yaml now lists " + join(c.listed)
		if len(c.ofListed) > 0 {
			line += ", with values for " + join(c.ofListed)
		}
		lines = append(lines, line+".")
	}
	if len(c.unlisted) > 0 {
		lines = append(lines, "pace.yaml no longer lists "+join(c.unlisted)+".")
	}
	return lines
}
