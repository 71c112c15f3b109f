package queue

import "time"

// Answer is what an operator is told. An answer without an effect says so and is never exit 0.
type Answer uint8

// The answers.
const (
	AnswerQueued Answer = iota + 1
	AnswerAgain
	AnswerUnknown
	AnswerWaiting
	AnswerPaused
	AnswerFull
)

// AnswerRow is one row of Answers.
type AnswerRow struct {
	Answer Answer
	Effect bool
	Text   string // the machine's name comes before it
	Hint   string
}

// Answers is the table of what an operator is told.
var Answers = []AnswerRow{
	{AnswerQueued, true, "is queued to be configured.", ""},
	{AnswerAgain, true, "is being configured, and will be configured again afterwards.", ""},
	{AnswerUnknown, false, "is not a member of this fleet", "To list the machines, run: pacectl machines"},
	{AnswerWaiting, false, "is already waiting to be configured", "To see the progress, run: pacectl rollout"},
	{AnswerPaused, false, "was not queued, because the rollout is paused", "To resume, run: pacectl rollout resume"},
	{AnswerFull, false, "must wait, because the queue is full", "To see the progress, run: pacectl rollout"},
}

// Row returns the answer's row.
func (a Answer) Row() AnswerRow {
	for _, r := range Answers {
		if r.Answer == a {
			return r
		}
	}
	return AnswerRow{}
}

// Reprovision is an operator's word that a machine is provisioned whatever its state. Whether the id is a member is the
// caller's to know.
func (q *Queue) Reprovision(now time.Time, id string) Answer {
	switch v := q.Add(now, Sighting{ID: id, Made: now, Source: SourceOperator, Wants: true}); v {
	case Admitted, AdmittedAgain:
		return AnswerQueued
	case RunAgainOnce:
		return AnswerAgain
	case Duplicate:
		return AnswerWaiting
	case Paused:
		return AnswerPaused
	case Full:
		return AnswerFull
	default:
		return AnswerUnknown
	}
}
