package runclient

import (
	"cmp"
	"context"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/messages"
	"pace-node/internal/util/display"
)

// This file follows one machine through a run: what each reply means for it, and when to give up on it.
// The machine gets "orders" through the leader. Each order asks for the command's result. A signed order also starts
// the command. A brief order asks the machine to leave out a long output.
// A run may have a "folder": files from the operator, which each machine must receive before it starts the command.

const (
	// silenceLimit is the timeout for a machine that may have received the command and does not answer. It is long
	// enough for an election, or for a command that restarts pace-node.
	silenceLimit = time.Minute
	// offlineLimit replaces silenceLimit while nothing was sent to the machine.
	offlineLimit = 10 * time.Second
	// askGap is the least time between two requests for a machine that has nothing new.
	askGap = 250 * time.Millisecond
	// retryGap replaces askGap while a machine reboots, or the leader cannot be reached.
	retryGap = 2 * time.Second
)

// step says which request to send to a machine next. In the comments below, "it" is the machine.
type step int

const (
	needsFolder step = iota // it does not have all of the folder
	needsStart              // it has not confirmed that it received the command
	needsWatch              // it runs the command, or reboots after it
	needsOutput             // it has finished, but its output was too long for a brief order
	finished
)

// target is one machine of a job.
type target struct {
	api.RunMachine
	disk identity.PublicKey // see api.RunRecipient
	step step
	// startOrders counts the signed orders that may have reached it. With none, the command has certainly not run.
	startOrders int
	// folderEffort counts the parts of the folder that it has asked for, and the times that it has lost the folder.
	// The count has a limit, because a hacked machine could otherwise ask for parts for ever.
	folderEffort int

	awaited bool      // the leader was given a request for it, and the reply is still to come
	nextAsk time.Time // the earliest time for its next request

	deadline    time.Time // when to stop waiting for its result; zero until its first answer to an order
	silentSince time.Time // zero while it answers
	rebootSince time.Time // zero unless it has said that it shuts down
}

// isDue reports whether t should get its next request now.
func (t *target) isDue() bool { return !t.awaited && !time.Now().Before(t.nextAsk) }

func (t *target) mayHaveCommand() bool { return t.startOrders > 0 }

// hurryTo goes on to another step, and does not wait for askGap before that step's request.
func (t *target) hurryTo(next step) {
	t.step = next
	t.nextAsk = time.Time{}
}

func (t *target) finish(outcome api.RunOutcome, reason string) {
	t.step = finished
	t.awaited = false
	t.Outcome = outcome
	t.Reason = reason
}

// giveUp stops waiting for a machine without a result. The outcome is "not run" only if nothing was sent to it.
func (t *target) giveUp(reason string) {
	if t.mayHaveCommand() {
		t.finish(api.RunUnknown, reason)
	} else {
		t.finish(api.RunSkipped, reason)
	}
}

func where(targets []*target, keep func(*target) bool) (kept []*target) {
	for _, t := range targets {
		if keep(t) {
			kept = append(kept, t)
		}
	}
	return kept
}

func needing(targets []*target, steps ...step) []*target {
	return where(targets, func(t *target) bool { return slices.Contains(steps, t.step) })
}

func awaited(targets []*target) []*target {
	return where(targets, func(t *target) bool { return t.awaited })
}

func ids(targets []*target) []string {
	out := make([]string, len(targets))
	for i, t := range targets {
		out[i] = t.ID
	}
	return out
}

// noteReply applies one reply of the leader to t.
func (r *dispatcher) noteReply(ctx context.Context, t *target, reply api.RunReply) {
	// Stop counting a signed order that certainly did not start the command. Offline means that the leader did not send
	// the order. OnlyThisOrder means that the machine refused the order without checking whether an earlier order has
	// started the command. So in both cases, the earlier orders still count.
	answersStart := t.awaited && t.step == needsStart
	hadNoEffect := reply.Offline || reply.Result.OnlyThisOrder
	if answersStart && hadNoEffect {
		t.startOrders--
	}
	t.awaited = false

	switch {
	case reply.Offline && t.mayHaveCommand():
		r.missed(t, "it went offline before it gave a result")
	case reply.Offline:
		r.missed(t, api.Offline.String())
	case reply.Folder != nil:
		r.noteDelivery(t, *reply.Folder)
	case reply.NoAnswer != "":
		r.missed(t, "it does not answer: "+reply.NoAnswer)
	case reply.Result.OnlyThisOrder:
		t.giveUp(reply.Result.Reason)
	default:
		t.silentSince = time.Time{}
		if t.deadline.IsZero() {
			t.deadline = time.Now().Add(r.Timeout + silenceLimit)
		}
		r.copyPiece(ctx, t, reply.Result.Piece) // The piece is the next part of the command's standard output, if any.
		r.noteResult(t, reply.Result)
	}
}

var outcomes = map[messages.RunState]api.RunOutcome{
	messages.RunRefused:   api.RunSkipped,
	messages.RunSucceeded: api.RunSucceeded,
	messages.RunFailed:    api.RunFailed,
}

// noteResult applies what a machine says about the command.
func (r *dispatcher) noteResult(t *target, result messages.RunResult) {
	if result.State == messages.RunNeedsFolder && r.Folder != nil {
		// The machine has restarted since the delivery, and has lost the folder. It has not run the command.
		t.step = needsFolder
		t.startOrders = 0
		t.deadline = time.Time{}
		t.folderEffort++
		return
	}
	if result.ShuttingDown && r.Batch > 0 { // In a run with batches, the next batch waits until the machine is back.
		r.awaitReboot(t)
		return
	}
	isFinal := result.State != messages.RunRunning && !result.OutputLeftOut
	if isFinal {
		r.noteEnd(t, result)
		return
	}

	// The result is still to come.
	switch {
	case result.OutputLeftOut && t.step != needsOutput:
		t.hurryTo(needsOutput)
	case time.Now().After(t.deadline):
		t.giveUp("it gave no result after the time limit")
	case t.step == needsStart:
		t.step = needsWatch
	}
}

// noteEnd finishes t with the machine's final result.
func (r *dispatcher) noteEnd(t *target, result messages.RunResult) {
	t.finish(cmp.Or(outcomes[result.State], api.RunUnknown), result.Reason)
	t.ExitCode = result.ExitCode
	t.Output = string(result.Output)
	t.Truncated = result.Truncated
	if r.Stdout != nil {
		r.Stdout.Printed = result.Stdout // This has the output's full size, which shows whether the copy is complete.
	}
}

// missed records that t did not answer a request, and gives up on t after a timeout.
func (r *dispatcher) missed(t *target, reason string) {
	if t.silentSince.IsZero() {
		t.silentSince = time.Now()
	}

	switch {
	case !t.rebootSince.IsZero():
		r.awaitReboot(t)
	case time.Since(t.silentSince) >= r.silenceTimeout(t):
		t.giveUp(reason)
	}
}

// silenceTimeout returns the timeout for a machine that does not answer.
func (r *dispatcher) silenceTimeout(t *target) time.Duration {
	switch {
	case t.mayHaveCommand() && r.Batch > 0:
		// The command may have rebooted the machine before the machine could say so, and a batch waits for reboots.
		return r.rebootLimit()
	case t.mayHaveCommand(), r.leaderMayBeNew: // After an election, machines need time to connect to the new leader.
		return silenceLimit
	}
	return offlineLimit
}

func (r *dispatcher) rebootLimit() time.Duration { return max(r.Timeout, silenceLimit) }

// awaitReboot schedules the next request for a machine that shuts down. It does not block.
// Once rebootLimit has passed, the machine counts as failed.
func (r *dispatcher) awaitReboot(t *target) {
	t.nextAsk = time.Now().Add(retryGap)
	if t.rebootSince.IsZero() {
		t.rebootSince = time.Now()
		t.step = needsWatch
		if r.Rebooting != nil {
			r.Rebooting(t.RunMachine)
		}
	}

	if time.Since(t.rebootSince) >= r.rebootLimit() {
		t.finish(api.RunFailed, "the command shuts it down, and it was not back after "+display.Span(r.rebootLimit())+
			"; to wait longer, raise --timeout")
	}
}
