package runclient

import (
	"context"
	"errors"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/async"
)

// A run is one "pacectl run" in progress, and a target is one of its machines. A batch is the targets that run the
// command at the same time. A target's step says what it needs next: the folder of files that comes with the command,
// the start, to be watched until the command ends, or to have its long output fetched.
//
// This file decides which requests go to the leader. A request names the machines to call, and its answer has all
// replies that the leader has got since the last answer. Only the last request of a round waits for replies.
//
// The leader passes an "order" to each machine that a request names. An order asks for the command's result. If it has
// the signed command, it also starts that command. A machine is "due" when it is time for its next order, and "awaited"
// while the reply to its last order is still to come.

const (
	// startWait is how long a machine waits for the result before it confirms the start.
	// So a quick command needs only one call.
	startWait = time.Second
	// outputsAtOnce is how many long outputs the leader is asked to hold at once. In a larger batch, orders are
	// "brief": a machine leaves a long output out of its reply, and the step needsOutput fetches it later.
	outputsAtOnce = 64
)

var errLeaderForgot = errors.New("the leader keeps changing")

// request is a request for machines that need the same step.
type request struct {
	step    step
	targets []*target
	waits   bool // the leader may wait for replies before it answers
}

// round sends each machine that is due its next request, and then waits a moment for replies.
func (r *dispatcher) round(ctx context.Context, batch []*target) error {
	r.obeyInterrupts(batch) // After Ctrl-C, no further machine starts the command.
	requests := dueRequests(batch)
	if len(requests) == 0 && len(awaited(batch)) == 0 {
		return sleepUntilDue(ctx, batch)
	}

	// Replies come only with the answer to an order, and not with the answer to a request for the folder.
	// So if no order is due, send an order to no machines, only to collect the replies.
	isOrder := func(next request) bool { return next.step != needsFolder }
	if !slices.ContainsFunc(requests, isOrder) {
		requests = append(requests, request{step: needsWatch})
	}
	requests[len(requests)-1].waits = true

	for _, next := range requests {
		if err := r.send(ctx, batch, next); err != nil {
			return err
		}
	}
	return nil
}

// dueRequests returns the requests for the machines that are due. Those for the folder come first.
func dueRequests(batch []*target) (requests []request) {
	due := where(batch, (*target).isDue)
	for _, s := range []step{needsFolder, needsStart, needsWatch, needsOutput} {
		targets := needing(due, s)
		if s == needsOutput {
			room := outputsAtOnce - len(needing(awaited(batch), needsOutput))
			targets = targets[:min(len(targets), max(room, 0))]
		}
		for chunk := range slices.Chunk(targets, api.MaxRunMachines) {
			requests = append(requests, request{step: s, targets: chunk})
		}
	}
	return requests
}

// sleepUntilDue waits until the first unfinished machine is due.
func sleepUntilDue(ctx context.Context, batch []*target) error {
	unfinished := where(batch, func(t *target) bool { return t.step != finished })
	if len(unfinished) == 0 {
		return nil
	}

	first := slices.MinFunc(unfinished, func(x, y *target) int { return x.nextAsk.Compare(y.nextAsk) })
	if !async.Sleep(ctx, time.Until(first.nextAsk)) {
		return errInterrupted
	}
	return nil
}

// send sends one request of a round, and applies its answer. An error ends the whole job.
func (r *dispatcher) send(ctx context.Context, batch []*target, next request) error {
	// Ctrl-C, or an earlier answer of this round, may have moved some of the machines on.
	r.obeyInterrupts(batch)
	next.targets = needing(next.targets, next.step)
	if ctx.Err() != nil {
		return errInterrupted
	}
	if len(next.targets) == 0 && !next.waits {
		return nil
	}
	if next.step == needsFolder {
		return r.deliver(ctx, batch, next.targets)
	}

	starts := next.step == needsStart && len(next.targets) > 0
	if starts {
		if err := r.sign(); err != nil { // It signs again only if the last signature is too old.
			return err
		}
	}
	message := r.compose(next, starts, len(batch))
	markAsked(next.targets)
	if next.waits {
		message.Wait = r.patience(batch)
	}

	answer, err := api.RunCommand.Call(ctx, r.Send, message)
	if starts && mayHaveArrived(err) { // From now on, the command may have run on these machines.
		for _, t := range next.targets {
			t.startOrders++
		}
	}
	if err != nil {
		return r.noteFailure(batch, err)
	}

	r.lastRequestFailed = false
	r.noteAnswer(ctx, batch, answer)
	return nil
}

// compose returns the message for a request. With starts, it has the signed command.
func (r *dispatcher) compose(next request, starts bool, batchSize int) api.RunRequest {
	order := messages.RunOrder{
		ID: r.command.ID, Wait: messages.MaxRunWait, Batched: r.Batch > 0,
		Brief: next.step != needsOutput && batchSize > outputsAtOnce,
	}
	if r.Stdout != nil { // Fetch standard output apart from standard error, piece by piece.
		order.Split = true
		order.StdoutFrom = r.Stdout.nextOffset()
	}
	if !r.stoppedAt.IsZero() { // The run was stopped. The stop token makes the machines kill the command.
		order.Stop = r.stopToken
	}

	// r.token is a secret that lets only this run collect the replies. r.document is the signed command.
	message := api.RunRequest{Order: order, Token: r.token}
	if starts {
		message.Order.Signed = r.document
		message.Order.Wait = startWait
	} else { // The leader gives results to a limited login, such as CI's, only if it shows the signed command.
		message.Command = r.document
	}

	for _, t := range next.targets {
		recipient := api.RunRecipient{ID: t.ID, Disk: t.disk}
		if starts {
			recipient.Proof = r.tree.Proof(t.ID) // It shows the machine that the signature covers its id.
		}
		message.Machines = append(message.Machines, recipient)
	}
	return message
}

// patience returns how long the leader may wait for replies. While it waits, no machine gets its next request.
// That is harmless only if all machines run the command, and need nothing but to be watched.
func (r *dispatcher) patience(batch []*target) time.Duration {
	needsRequestSoon := func(t *target) bool {
		isWatched := t.step == needsWatch && t.awaited
		return t.step != finished && !isWatched
	}
	if r.mustStop() || slices.ContainsFunc(batch, needsRequestSoon) {
		return askGap
	}
	return api.MaxRunWait
}

// markAsked records that a reply from each of the targets is now awaited.
func markAsked(targets []*target) {
	for _, t := range targets {
		t.awaited = true
		t.nextAsk = time.Now().Add(askGap)
	}
}

// noteAnswer applies the replies in an answer.
func (r *dispatcher) noteAnswer(ctx context.Context, batch []*target, answer api.RunAnswer) {
	for _, reply := range answer.Replies {
		if t := r.byID[reply.ID]; t != nil && t.step != finished {
			r.noteReply(ctx, t, reply)
		}
	}

	// If the leader has fewer calls in progress than expected, it has changed or restarted, and some replies are lost.
	if answer.Pending < len(awaited(batch)) {
		r.askAgain(batch, errLeaderForgot.Error(), askGap)
	}
}

// mayHaveArrived reports whether the leader may have acted on a request. err is its error, or nil.
func mayHaveArrived(err error) bool {
	_, refused := errors.AsType[*wire.Error](err)
	return !refused && !api.Unsent(err)
}

// noteFailure records a request that the leader refused or did not answer. It returns err to end the whole job.
// It does that only if no machine can have the command. Otherwise it plans a retry, so that no result is lost.
func (r *dispatcher) noteFailure(batch []*target, err error) error {
	_, refused := errors.AsType[*wire.Error](err)
	// The leader counts as unreachable only at the second failure in a row. The first may only be an idle connection
	// that has ended.
	unreachable := api.Unsent(err) && r.lastRequestFailed
	hopeless := refused || unreachable
	if hopeless && !r.mayHaveRun() {
		return err
	}

	r.lastRequestFailed = true
	r.askAgain(batch, api.FailureOf(err).Reason, retryGap)
	return nil
}

// askAgain stops expecting the awaited replies, because they may be lost. Each of those machines is due after gap.
func (r *dispatcher) askAgain(batch []*target, reason string, gap time.Duration) {
	r.leaderMayBeNew = true
	for _, t := range awaited(batch) {
		t.awaited = false
		t.nextAsk = time.Now().Add(gap)
		r.missed(t, reason) // This gives up on t if it has been silent for too long.
	}
}
