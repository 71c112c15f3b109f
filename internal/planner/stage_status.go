package planner

import (
	"fmt"
	"slices"

	"pace-node/internal/fleet"
)

// This file tells people how far a change has come in the stages of its order.

// Stage says which stage has its turn with a change.
type Stage struct {
	Number   int    `json:"number"`   // from 1
	Count    int    `json:"count"`    // of all stages
	Machines string `json:"machines"` // its selector, or "all others" for the last stage

	// These are set if a later stage waits.
	Next     string `json:"next,omitempty"`      // the Machines of the first such stage
	WaitsFor string `json:"waits_for,omitempty"` // the name of a machine of this stage that still lacks the change
}

// String returns a text such as "stage 1 of 3 (env=staging); the next (db=yes) waits for stage1".
func (s Stage) String() string {
	text := fmt.Sprintf("stage %d of %d (%s)", s.Number, s.Count, s.Machines)
	if s.Next == "" {
		return text
	}
	return fmt.Sprintf("%s; the next (%s) waits for %s", text, s.Next, s.WaitsFor)
}

// turn finds the earliest stage that is busy with a change, among the machines that lack it.
type turn struct {
	current *machine // a machine of that stage; nil if no machine with an order applies or is queued
	next    *machine // a machine of the earliest stage that waits for current; may be nil
	// absent has a machine for each stage that lacks the change, and cannot start now. Just after a push, it may only
	// have yet to answer its probe. Its stage still comes before the later ones.
	absent map[place]*machine
	// stopped has a machine for each stage that a stop keeps from the change.
	stopped map[place]*machine
	// overridden is set while a stage waits for the canary of a later stage, as after --canary.
	overridden bool
}

// addStopped counts a machine that a stop keeps from the change.
func (t *turn) addStopped(m *machine) {
	if t.stopped == nil {
		t.stopped = map[place]*machine{}
	}
	t.stopped[m.place] = m
}

// stopAt gives the turn to the stage of the machine whose failure has stopped the change.
func (t *turn) stopAt(failed *machine) {
	t.current = failed
	for later := failed.place; later.after > 0 && t.next == nil; {
		later.stage++
		later.after--
		t.next = t.stopped[later]
	}
}

// add counts a machine that lacks the change.
func (t *turn) add(m *machine) {
	if m.order != 0 && m.status == unavailable && !m.Deployment.Hold.On {
		if t.absent == nil {
			t.absent = map[place]*machine{}
		}
		t.absent[m.place] = m
	}
	if m.order == 0 || (m.status != queued && m.Deployment.State != fleet.AttemptRunning) {
		return
	}
	waitsForCanary := m.wait.reason == behindChosen || m.wait.reason == behindCanary
	if waitsForCanary && m.wait.behind.after < m.after {
		t.overridden = true
	}
	found := turn{current: m}
	if m.wait.reason == behindStage {
		found = turn{current: m.wait.behind, next: m}
	}

	switch {
	case t.current == nil, found.current.after > t.current.after:
		t.current, t.next = found.current, found.next
	case found.current.after < t.current.after || found.next == nil: // It adds nothing.
	case t.next == nil || found.next.after > t.next.after:
		t.current, t.next = found.current, found.next
	}
}

// describeTurn returns the stage that is busy with a verdict's change, or else the one where it has stopped, or nil.
func (p *Plan) describeTurn(verdict *Verdict) *Stage {
	t := verdict.turn
	if failed := p.byID[verdict.StoppedBy]; t.current == nil && failed != nil && failed.order != 0 {
		t.stopAt(failed)
	}
	if t.current == nil || t.overridden {
		return nil
	}
	if p.facts.Settling && t.current.status == queued && t.next == nil {
		return nil // An earlier stage may have yet to answer.
	}

	stage := &Stage{
		Number: t.current.stage + 1, Count: len(t.current.newest.Order) + 1, Machines: p.stageName(t.current),
	}
	if t.next != nil {
		next := t.next
		for at, m := range t.absent {
			if at.order == next.order && at.stage > t.current.stage && at.stage < next.stage {
				next = m
			}
		}
		stage.Next = p.stageName(next)
		stage.WaitsFor = p.name(t.current.ID)
	}
	return stage
}

func (p *Plan) stageName(m *machine) string { return p.view.NameOfStage(m.newest.Order, m.stage) }

// lastHolder follows the waits from m, and returns the last machine that is awaited for its stage, or nil.
func (m *machine) lastHolder() (holder *machine) {
	for ; m.wait.behind != nil; m = m.wait.behind {
		if m.wait.reason == behindStage {
			holder = m.wait.behind
		}
	}
	return holder
}

// holdForADay is the advice to go on without a machine of an earlier stage.
// It has a time limit, because all later changes would skip a staging whose hold is forgotten.
const holdForADay = "pacectl hold --for=1d"

// explainHolder describes a machine that waits for holder, which is in an earlier stage and cannot go on by itself.
// first is the end of holder's waits.
func (p *Plan) explainHolder(found finding, holder, first *machine) finding {
	because := func(remedy, what string, args ...any) finding {
		args = append([]any{p.stageName(holder)}, args...)
		return found.because(forStage, remedy, p.name(holder.ID), "%s is in an earlier stage (%s), and "+what, args...)
	}
	hasBegun := slices.ContainsFunc(fleet.ChangesOf(holder.attempt.Carried), holder.hasBegun)

	// Do not suggest first to go on without a machine that the change may have broken.
	switch {
	case holder != first:
		return because(holdForADay, "is a voter, which changes only while %s answers and runs no script. "+
			"Check that machine first, because a hold lets the later stages overtake %s",
			p.name(first.ID), p.name(holder.ID))
	case hasBegun && holder.Deployment.Hold.On:
		return because("pacectl show", "has not answered since it ran the change")
	case hasBegun:
		remedy := "pacectl show"
		if holder.Answers {
			remedy = "pacectl output"
		}
		return because(remedy, "has not succeeded. To go on without it, run %s %s", holdForADay, p.name(holder.ID))
	case holder.Answers:
		return because(holdForADay, "cannot start")
	}
	return because(holdForADay, "is offline")
}

// untried finds the groups that a change has passed by: a later stage has it, and no machine of theirs has run it.
type untried struct {
	tried   map[string]bool // by group
	lacking map[string]int  // by group: the most stages that follow one of its machines that lack the change
	reached map[int]bool    // by the number of stages that follow: a machine there has run the change
}

func newUntried() *untried {
	return &untried{tried: map[string]bool{}, lacking: map[string]int{}, reached: map[int]bool{}}
}

// add counts a machine that a command was for.
func (u *untried) add(m *machine, line MachineVerdict) {
	if m.newest == nil || len(m.newest.Order) == 0 {
		return
	}
	after := m.newest.Order.StagesAfter(m.Member)
	hasRun := line.Attempt != 0 && (!m.Deployment.State.Postponed() || m.Deployment.RebootDue)

	switch {
	case hasRun, line.Outcome == OutcomeApplied, line.Outcome == OutcomeUnchanged:
		u.reached[after] = u.reached[after] || line.Outcome != OutcomeUnchanged
		if after > 0 {
			u.tried[m.Group()] = true
		}
	case after > 0 && line.Outcome != OutcomeSkipped && line.Outcome != OutcomeReplaced:
		group := m.Group()
		u.lacking[group] = max(u.lacking[group], after)
	}
}

// groups returns the names of some of those groups, in a stable order.
func (u *untried) groups() (groups []string) {
	for group, after := range u.lacking {
		for later, isReached := range u.reached {
			if isReached && later < after && !u.tried[group] {
				groups = append(groups, group)
				break
			}
		}
	}
	slices.Sort(groups)
	return groups[:min(len(groups), maxListed)]
}
