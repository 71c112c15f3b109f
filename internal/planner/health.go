package planner

import (
	"cmp"
	"maps"
	"slices"

	"pace-node/internal/fleet"
)

// This file keeps a change from a group while machines are unhealthy with it, and no more machines are healthy with it.
// If the change works in no group, it is kept from all groups. Stages use the same majority; see fleet/stages.go.
//
// Say the canary alder succeeds at noon, and its check fails at three. The others must not apply the change at night.
//
// Each plan derives this stop from the machines' health, and records no failure. So it ends when check passes again,
// and the unhealthy machines still get their repairs.

// tally counts the machines that run one change.
type tally struct {
	healthy, unhealthy int
	example            *machine // the unhealthy machine that matters to the most others; see isBetterExample
}

// doubt describes a change that some machine is unhealthy with.
type doubt struct {
	groups         map[string]*tally
	fleet          tally // counts only the unhealthy machines
	worksSomewhere bool
	latestSince    int64 // the latest Deployment.UnhealthySince of the unhealthy machines
}

// contentOf returns the change under which the tallies count c. Pushes with the same files share one.
func (p *Plan) contentOf(c fleet.Change) fleet.Change {
	if c.Kind != fleet.OfPush {
		return c
	}
	return fleet.PushChange(cmp.Or(p.rollout.Push(int(c.Number)), &fleet.Push{}).FilesPush)
}

// gatherDoubts fills p.doubts. Call it after gatherEvidence. wanted has the changes that some machine lacks.
func (p *Plan) gatherDoubts(wanted map[fleet.Change]bool) {
	p.doubts = map[fleet.Change]*doubt{}
	resumed := map[fleet.Change]int64{}
	for _, skip := range p.view.Skips() {
		if skip.UnhealthySince > 0 {
			content := p.contentOf(skip.Change)
			resumed[content] = max(resumed[content], skip.UnhealthySince)
		}
	}

	secrets := p.secretsAmong(wanted)
	for _, m := range p.machines {
		deployment := &m.Deployment
		if deployment.Unhealthy == "" || deployment.Push == 0 {
			continue
		}
		note := func(c fleet.Change) {
			// An apply command brings nothing new, and is often the cure.
			if !c.OnlyRepeats() && deployment.UnhealthySince > resumed[c] {
				p.noteUnhealthy(m, c)
			}
		}
		note(fleet.PushChange(deployment.FilesPush))
		forEachWanted(m.Member, wanted, secrets, note)
	}

	for c, places := range p.working {
		for where, count := range places {
			content := c
			if c.Kind == fleet.OfPush {
				content = fleet.PushChange(where.files)
			}
			if d := p.doubts[content]; d != nil {
				entry(d.groups, where.group).healthy += count
			}
		}
	}
	for _, d := range p.doubts {
		d.worksSomewhere = slices.ContainsFunc(slices.Collect(maps.Values(d.groups)), (*tally).works)
	}
}

func (t *tally) works() bool { return t.healthy > t.unhealthy }

func (p *Plan) noteUnhealthy(m *machine, content fleet.Change) {
	if p.doubts[content] == nil {
		p.doubts[content] = &doubt{groups: map[string]*tally{}}
	}
	d := p.doubts[content]
	d.latestSince = max(d.latestSince, m.Deployment.UnhealthySince)

	for _, t := range []*tally{&d.fleet, entry(d.groups, cmp.Or(m.Deployment.SucceededIn, m.group))} {
		t.unhealthy++
		if t.example == nil || p.isBetterExample(m, t.example, content) {
			t.example = m
		}
	}
}

// isBetterExample reports whether more machines heed the health of m than that of other; see heedsHealth.
func (p *Plan) isBetterExample(m, other *machine, c fleet.Change) bool {
	isLimited := func(m *machine) bool { return p.rollout.Push(m.Deployment.Push).LimitedSigner() != "" }
	switch a, b := &m.Deployment, &other.Deployment; {
	case c.Kind == fleet.OfPush && a.CreditedPush != b.CreditedPush:
		return a.CreditedPush > b.CreditedPush
	case c.Kind != fleet.OfPush && isLimited(m) != isLimited(other):
		return isLimited(other)
	default:
		return a.Ended > b.Ended
	}
}

// unhealthyStopper returns a failure that stands for the unhealthy machines which keep c from m, or nil.
// The fleet's state does not have that failure.
func (p *Plan) unhealthyStopper(c fleet.Change, m *machine) *fleet.Failure {
	if len(p.doubts) == 0 {
		return nil
	}
	d := p.doubts[p.contentOf(c)]
	if d == nil || p.view.Runs(m.Member, c) {
		return nil
	}

	failure := &fleet.Failure{Change: c, Group: m.group}
	var example *machine
	switch own := d.groups[m.group]; {
	case !d.worksSomewhere && p.heedsHealth(m, d.fleet.example, c):
		example, failure.Stops = d.fleet.example, fleet.StopsAll
	case own != nil && !own.works() && p.heedsHealth(m, own.example, c):
		example, failure.Stops = own.example, fleet.StopsGroup
	default:
		return nil
	}
	failure.ID = example.ID
	// A later attempt that has failed is another event. The advice to resume its changes must not resume c too.
	if example.Deployment.State == fleet.AttemptApplied {
		failure.Attempt = example.Deployment.Attempt
	}
	return failure
}

// heedsHealth reports whether it says something about m that another machine is unhealthy with c.
func (p *Plan) heedsHealth(m, unhealthy *machine, c fleet.Change) bool {
	theirs := &unhealthy.Deployment
	switch {
	case p.skips(m, c, unhealthy.ID):
		return false
	case c.Kind == fleet.OfPush:
		// A machine that has had these files since before m's push is no canary. It must not stop a rollback to them.
		return theirs.CreditedPush > m.Deployment.Push
	}

	// A label or secret may be years old on the other machine, and m may get it now to take over from that machine.
	gotItMeanwhile := theirs.Ended >= m.Deployment.BehindSince
	return gotItMeanwhile && p.rollout.Heeds(m.Member, p.rollout.Push(theirs.Push).LimitedSigner())
}

// SkipsOfUnhealthy returns the skips with which a change goes on despite the machines that are unhealthy with it now.
// Push #43 may be named 43. There are none unless those machines keep the change from another one.
func (p *Plan) SkipsOfUnhealthy(name string) (skips []fleet.Skip) {
	seen := map[fleet.Change]bool{}
	for _, m := range p.machines {
		for _, c := range m.lacks() {
			if own := p.view.NameOfChange(c); seen[c] || (own != name && own != "#"+name) {
				continue
			}
			if p.unhealthyStopper(c, m) != nil {
				seen[c] = true
				skips = append(skips, p.view.SkipUnhealthy(c, p.doubts[p.contentOf(c)].latestSince))
			}
		}
	}
	return skips
}
