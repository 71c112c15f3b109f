package planner

import (
	"cmp"
	"slices"

	"pace-node/internal/fleet"
)

// This file has the rule of stages: a machine gets a change only while that change works in each earlier stage, unless
// an operator has skipped that stage. fleet/stages.go says what "works" means. The rule has two parts:
//
//  1. A change that does not work there is left out, like a stopped one, and the machine's other changes go on.
//  2. At the gate, a machine also waits while an earlier stage still applies one of its changes, or is queued for it.
//
// Say the order is [env=staging], and staging has a database and two web servers. Production waits for the database
// even if that is off or held. It does not wait for a web server that is off, if the other one has the change.

// place is a machine's place in the order of its newest push.
type place struct {
	order int // the number of the oldest push with the same order; 0 if the push has none
	stage int // from 0
	after int // how many stages follow
}

// barrier is a stage that keeps a change from the later stages.
type barrier struct {
	change fleet.Change
	order  fleet.Order
	stage  int

	groups []fleet.AwaitedGroup // where the change does not work
	beyond map[string]int       // see fleet.Stages.GroupsBeyond

	awaited *machine // the machine of the stage that explains the wait best; nil if the stage is empty
	found   finding  // describes a machine that waits; explainBarriers sets it
	stuck   []int    // the later stages at which the change is known to wait next; explainBarriers sets it
}

// barrierKey names a change, and a place.order.
type barrierKey struct {
	change fleet.Change
	order  int
}

// busyKey names the machines of one stage that get one change, under the pushes of one limited key or of none.
type busyKey struct {
	barrierKey
	stage         int
	limitedSigner string
}

// stages is what a plan has worked out about the orders. Each entry is added on first use.
type stages struct {
	orders        map[int]int             // place.order by the number of a push
	members       map[int]*fleet.Stages   // by place.order
	barriers      map[barrierKey]*barrier // nil for a change that may go to all stages
	basisBarriers map[barrierKey]*barrier // the same from a Basis; read-only
	lackingEarly  map[fleet.Change][]int  // see Plan.earlyMachinesLacking
	leftBehind    map[string]string       // the results of Plan.LeftBehind, by its argument
}

// placeOf returns the place of m, whose newest push may be nil.
func (p *Plan) placeOf(m *fleet.Member, newest *fleet.Push) place {
	if newest == nil || len(newest.Order) == 0 {
		return place{}
	}

	if p.orders[newest.Number] == 0 {
		for i := range p.rollout.Pushes { // They are listed newest first, so the oldest match stays.
			if push := &p.rollout.Pushes[i]; push.Order.Equal(newest.Order) {
				p.orders[newest.Number] = push.Number
			}
		}
	}
	stage := newest.Order.StageOf(m)
	return place{order: p.orders[newest.Number], stage: stage, after: len(newest.Order) - stage}
}

// barrierFor returns the earlier stage that keeps c from m, or nil.
func (p *Plan) barrierFor(c fleet.Change, m *machine) *barrier {
	if m.stage == 0 || p.view.Runs(m.Member, c) {
		return nil
	}
	b := p.firstBarrier(c, m)
	if b == nil || b.stage >= m.stage {
		return nil
	}

	joinsItsGroup := m.Deployment.Push == 0 && b.beyond[m.group] >= m.stage
	if p.hasTried(m, c) || joinsItsGroup {
		return nil
	}
	return b
}

// firstBarrier returns the earliest stage of m's order that c has yet to pass, or nil.
func (p *Plan) firstBarrier(c fleet.Change, m *machine) *barrier {
	key := barrierKey{c, m.order}
	if b, isKnown := p.barriers[key]; isKnown {
		return b
	}
	if b, isKnown := p.basisBarriers[key]; isKnown {
		return b
	}

	order := m.newest.Order
	if p.members[m.order] == nil {
		p.members[m.order] = p.sortIntoStages(order, m.order)
	}
	members := p.members[m.order]

	var b *barrier
	if stage, groups := members.FurthestStage(c); stage < len(order) {
		b = &barrier{change: c, order: order, stage: stage, groups: groups, beyond: members.GroupsBeyond(c, stage)}
	}
	p.barriers[key] = b
	return b
}

// sortIntoStages returns all members by their stage in an order, whose place.order is number.
func (p *Plan) sortIntoStages(order fleet.Order, number int) *fleet.Stages {
	if p.roster == nil {
		return p.view.Stages(order)
	}

	sorted := p.view.EmptyStages(order)
	for _, m := range p.roster {
		stage := m.stage
		if m.order != number {
			stage = order.StageOf(m.Member)
		}
		sorted.Add(m.Member, m.group, stage)
	}
	return sorted
}

// skips reports whether m gets c without regard to the machine with this id, because an operator has skipped its stage.
func (p *Plan) skips(m *machine, c fleet.Change, id string) bool {
	for stage := range m.stage {
		if !p.rollout.Skipped(c, m.newest.Order[stage]) {
			continue
		}
		if other, isMember := p.view.Member(id); isMember && m.newest.Order.StageOf(&other) == stage {
			return true
		}
	}
	return false
}

// noteStage records m if it keeps its stage busy. Call it for a queued machine only after the gate has considered it.
func (p *Plan) noteStage(m *machine) {
	if m.after == 0 {
		return
	}
	isRunning := m.Deployment.State == fleet.AttemptRunning && !m.skippedByHold()
	hasPlace := m.status == queued && !p.needsOperator(m) && !p.isSlow(m)
	if !isRunning && !hasPlace {
		return
	}

	for _, part := range m.attempt.Carried {
		key := busyKey{barrierKey{part.Change, m.order}, m.stage, m.push.LimitedSigner()}
		if p.busyStages[key] == nil && !p.rollout.Skipped(part.Change, m.newest.Order[m.stage]) {
			p.busyStages[key] = &barrier{change: part.Change, order: m.newest.Order, stage: m.stage, awaited: m}
		}
	}
}

// busyStageBefore returns the earliest stage that is busy with one of the changes of m, which is queued, or nil.
func (p *Plan) busyStageBefore(m *machine) *barrier {
	if m.precedesStages() {
		return nil
	}

	for stage := range m.stage {
		for _, part := range m.attempt.Carried {
			key := barrierKey{part.Change, m.order}
			underOwnKey := p.busyStages[busyKey{key, stage, m.push.LimitedSigner()}]
			if b := cmp.Or(p.busyStages[busyKey{key, stage, ""}], underOwnKey); b != nil {
				return b
			}
		}
	}
	return nil
}

// stuckStages returns the stages after b that are empty, or have a group in which no machine can start b's push.
// Other changes are skipped one stage at a time, because a password that skips its database takes the site down.
func (p *Plan) stuckStages(b *barrier, members *fleet.Stages) (stuck []int) {
	if b.change.Kind != fleet.OfPush || p.observed.Settling {
		return nil
	}
	canStart := func(member *fleet.Member) bool {
		m := p.machineOf(member)
		isHeld := m.Deployment.Hold.On || m.Deployment.LocalHold.On
		waitsForVoter := !m.isLearner() && p.absentVoter != nil
		return m.Answers && !isHeld && !waitsForVoter
	}
	isStuck := func(group fleet.AwaitedGroup) bool { return !slices.ContainsFunc(group.Awaited, canStart) }

	stage, groups := members.FurthestStageFrom(b.change, b.stage+1)
	for stage < len(b.order) {
		if len(groups) == 0 || slices.ContainsFunc(groups, isStuck) {
			stuck = append(stuck, stage)
		}
		stage, groups = members.FurthestStageFrom(b.change, stage+1)
	}
	return stuck
}

// stagesToSkip returns the stages that keep b's change from the target stage: b's own, and the stuck ones in between.
func (b *barrier) stagesToSkip(target int) []int {
	skipped := []int{b.stage}
	for _, later := range b.stuck {
		if later < target {
			skipped = append(skipped, later)
		}
	}
	return skipped
}

// skipOf returns the skip that lets b's change pass a stage.
func (b *barrier) skipOf(stage int) fleet.Skip {
	return fleet.Skip{Change: b.change, Stage: b.order[stage].Only.String()}
}

// SkipsNamed returns the skips for a change and a stage, by their names. Push #43 may be given as 43.
// There are none unless a machine of a later stage lacks such a change.
// One name can stand for several changes, such as two "pacectl apply" commands with the same selector.
func (p *Plan) SkipsNamed(change, stage string) (skips []fleet.Skip) {
	for _, m := range p.machines {
		for earlier := range m.stage {
			only := m.newest.Order[earlier].Only.String()
			if stage != only && stage != p.view.NameOfStage(m.newest.Order, earlier) {
				continue
			}

			for _, c := range m.lacks() {
				skip := fleet.Skip{Change: c, Stage: only}
				name := p.view.NameOfChange(c)
				if (name == change || name == "#"+change) && !slices.Contains(skips, skip) {
					skips = append(skips, skip)
				}
			}
		}
	}
	return skips
}
