package provision

// This file has the inventory's part in a job. A machine's row is a part of the helper's input, and the whole answer
// in a fleet without a helper.

import (
	"errors"
	"maps"

	"pace-node/internal/fleet"
	"pace-node/internal/provision/choice"
	"pace-node/internal/provision/helper"
	"pace-node/internal/queue"
	"pace-node/internal/util/suggest"
)

const (
	whyRowsInDoubt = "the recovery may have lost rows of the inventory, or brought back old ones"
	rowsAdvice     = "With the current file, run: " + suggest.Inventory
)

// errRowDropsCertificate keeps a machine's certificate after the fleet's helper was removed.
var errRowDropsCertificate = errors.New("it has a certificate or a CA from a helper, and its row alone would delete " +
	"that. To renew or remove it, set a helper again. Read: pacectl help docs/provisioning/helpers.md")

// answersWithRows reports whether each machine's row is its whole answer now.
func (s *Service) answersWithRows() bool { return s.helpers.source() == choice.FromRows }

// rowAnswer returns the answer of a fleet without a helper.
func (j *activeJob) rowAnswer() (sourcedAnswer, error) {
	if j.status.Certified || j.status.HasCA {
		return sourcedAnswer{}, errRowDropsCertificate
	}
	answer := &helper.Answer{Configuration: j.member.Row.DecodeValues()}
	return sourcedAnswer{Answer: answer, from: fleet.RowsAsHelper}, nil
}

// addRow puts the machine's row on top of a default answer. A program has had the row in its input.
func (j *activeJob) addRow(answer sourcedAnswer) {
	if !answer.program && answer.Configuration != nil {
		maps.Copy(answer.Configuration, j.member.Row.DecodeValues())
	}
}

// awaitRow is the result for a machine that has the name of a row, but not the row. Storing a row ends the wait at
// once, so the retry is only for a machine that takes another name.
func (j *activeJob) awaitRow() queue.Result {
	return queue.Result{Outcome: queue.Deferred, Error: queue.WhyAwaitsRow, RetryAfter: j.cfg.Options.Interval}
}

// noteHeldRow remembers a machine whose row waits for its release. The caller holds l.mu.
func (l *leader) noteHeldRow(m *fleet.Member) {
	if m.RowAwaitsRelease() {
		l.heldRows[m.ID] = true
	}
}

// queueReleased queues the machines whose rows no longer wait for a release. The caller holds l.mu.
func (l *leader) queueReleased() {
	for id := range l.heldRows {
		if m, _ := l.node.View().Member(id); !m.RowAwaitsRelease() {
			delete(l.heldRows, id)
			l.queueIfOutdated(&m)
		}
	}
}
