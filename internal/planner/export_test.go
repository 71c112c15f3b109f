package planner

import (
	"slices"

	"pace-node/internal/fleet"
)

// Behind returns the id of the machine that a machine waits for, or "".
func (p *Plan) Behind(id string) string {
	if m := p.byID[id]; m != nil && m.wait.behind != nil {
		return m.wait.behind.ID
	}
	return ""
}

// LeftOut returns the changes that recorded failures keep from a machine.
func (p *Plan) LeftOut(id string) (stopped []fleet.Change) {
	if m := p.byID[id]; m != nil {
		for _, omitted := range m.leftOut {
			if omitted.failure != nil && !omitted.byHealth {
				stopped = append(stopped, omitted.change)
			}
		}
	}
	return stopped
}

// AwaitsHealth reports whether unhealthy machines keep a change from a machine.
func (p *Plan) AwaitsHealth(id string) bool {
	m := p.byID[id]
	return m != nil && slices.ContainsFunc(m.leftOut, func(o omission) bool { return o.byHealth })
}

// AwaitsStage reports whether an earlier stage keeps a change from a machine.
func (p *Plan) AwaitsStage(id string) bool {
	m := p.byID[id]
	hasBarrier := func(o omission) bool { return o.barrier != nil }
	return m != nil && (m.wait.reason == behindStage || slices.ContainsFunc(m.leftOut, hasBarrier))
}

// Wait says in a few words why a queued machine waits, or returns "".
func (p *Plan) Wait(id string) string {
	m := p.byID[id]
	if m == nil {
		return ""
	}
	if m.wait.reason == behindStage {
		return "after " + m.wait.behind.ID
	}
	if m.wait.behind != nil && m.wait.reason != behindLearner {
		return "behind " + m.wait.behind.ID
	}
	return map[reason]string{
		behindLearner: "after learners", newLeader: "new leader", unprepared: "unprepared",
		waveFull: "wave full", groupFull: "group full", batchFull: "batch full",
	}[m.wait.reason]
}
