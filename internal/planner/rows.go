package planner

// This file has what is special about an inventory command. For a bundle, it is an apply command with new values.

import (
	"cmp"
	"iter"
	"slices"

	"pace-node/internal/fleet"
)

const (
	inventoryCommand = "pacectl inventory FILE"
	whyRowsInDoubt   = "its row may be old or missing, as after a recovery, until you run: " + inventoryCommand
)

// machinesOfInventory implements Candidates for an inventory command.
func (q Question) machinesOfInventory(v *fleet.View) iter.Seq[*fleet.Member] {
	return func(yield func(*fleet.Member) bool) {
		v.ReadMembers()(func(m *fleet.Member) bool {
			isConcerned := m.Row.Changed >= q.RowsSince || m.LacksRow()
			return !isConcerned || !q.MayConcern(m.ID) || yield(m)
		})
	}
}

// changeWithRow returns the change that brings m's row to its bundle. That may be an earlier inventory command, or a
// later apply command. If m has no bundle, it returns own, which is the change of the command that asks.
func (m *machine) changeWithRow(own fleet.Change) fleet.Change {
	if at := slices.IndexFunc(m.pending, func(c fleet.Change) bool { return c.Kind == fleet.OfApply }); at >= 0 {
		return m.pending[at]
	}
	return cmp.Or(m.Deployment.CarriedRows(), own)
}

// keepsRowBack returns why m does not get its row, on purpose, or "".
func (p *Plan) keepsRowBack(m *machine) string {
	switch {
	case m.RowAwaitsRelease():
		return m.Deployment.Hold.String()
	case m.Provision.Exempt && m.LacksRow():
		return "it accepts no values, so it lacks its row"
	}
	return ""
}

// sourceOfAnswers names what a machine without an answer waits for.
func (p *Plan) sourceOfAnswers() string {
	if p.view.AnswersWithRows() {
		return "its row"
	}
	return "the helper"
}

// adviseOnNewAnswer returns the sentences for a machine that has failed with c, and with new values.
func (p *Plan) adviseOnNewAnswer(failed *fleet.Member, c fleet.Change) string {
	switch {
	case c.BringsRows():
		return ". If its new row is the cause, fix the file, and run: " + inventoryCommand
	case p.view.AnswersWithRows():
		return ". Its row has changed too. If that is the cause, fix the file, and run: " + inventoryCommand
	}
	return ". The helper's answer for it has changed too. " +
		"If that is the cause, fix the helper, and run: pacectl apply " + p.name(failed.ID)
}
