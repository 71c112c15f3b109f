// Package dispatch is the client side of "pacectl run". It signs a command, sends it to the machines through the
// leader, and polls until each machine has a result.
//
// A machine runs each command id at most once, so it is safe to repeat any request, also to a new leader.
package dispatch

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/rollout"
	"pace-node/internal/signed"
	"pace-node/internal/wire"
)

const (
	// silenceLimit is the timeout for a machine that may have received the command and does not answer. It is long
	// enough for an election, or for a command that restarts pace-node.
	silenceLimit = time.Minute
	// offlineLimit replaces silenceLimit while nothing was sent to the machine.
	offlineLimit = 10 * time.Second
	// startWait is how long the request that starts the command waits for its result. It is short, because the requests
	// for further machines queue behind it. A quick command still needs only one request.
	startWait = time.Second
	// roundGap is the least time between two requests for one machine.
	roundGap = 250 * time.Millisecond
	// rebootGap replaces roundGap while a machine reboots, or the leader cannot be reached.
	rebootGap = 2 * time.Second
	// stopLimit is how long machines may take to report a command that they were told to kill.
	stopLimit = 15 * time.Second
	// largeOutputs is how many outputs of the maximum size fit into one answer from the leader.
	largeOutputs = api.RunOutputBudget / executor.MaxCommandOutput
)

// Job is a command for some machines.
type Job struct {
	Send     api.Caller
	Key      ssh.Signer
	Fleet    string
	Machines []api.MemberStatus
	Argv     []string
	Timeout  time.Duration
	// Batch is how many machines run the command at once, or 0 for all. A failure ends the job after its batch.
	// If the command reboots a machine, its batch lasts until that machine is back, for up to Timeout.
	Batch int
	// Rebooting is called once for each machine that a batch waits for. It may be nil.
	Rebooting func(api.RunMachine)
	// Progress is called after each round of polling, with the number of finished machines. It may be nil.
	Progress func(finished int)

	// Folder is the archive of the folder in which the command runs, or nil.
	Folder []byte
	// Uploading is called while the folder is sent to the leader, with the bytes that are left. It may be nil.
	Uploading func(left int64)

	// Once Interrupted is closed, no further machine starts. The job still waits for those that have.
	// Once Stopped is closed too, they kill the command and report its output. Both may be nil.
	Interrupted, Stopped <-chan struct{}
}

// step says which request to send to a machine next.
type step int

const (
	needsFolder step = iota // it does not have all of the folder
	needsStart              // it has not confirmed that it received the command
	needsWatch              // it runs the command, or reboots after it
	needsOutput             // it has finished, but its output did not fit into the leader's answer
	finished
)

// target is one machine of a job.
type target struct {
	api.RunMachine
	step        step
	maybeSent   bool
	parts       int // how many parts of the folder it has asked for
	started     time.Time
	silentSince time.Time // zero while it answers
	rebootSince time.Time // zero unless it has said that it shuts down
}

func (t *target) finish(outcome api.RunOutcome, reason string) {
	t.step = finished
	t.Outcome = outcome
	t.Reason = reason
}

// giveUp stops waiting for a machine without a result. The outcome is "not run" only if nothing was sent to it.
func (t *target) giveUp(reason string) {
	if t.maybeSent {
		t.finish(api.RunUnknown, reason)
	} else {
		t.finish(api.RunSkipped, reason)
	}
}

// missed records that t did not answer a request, and gives up on t after a timeout.
func (r *run) missed(t *target, reason string) {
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
func (r *run) silenceTimeout(t *target) time.Duration {
	switch {
	case t.maybeSent && r.Batch > 0: // A reboot can be faster than the answer that announces it.
		return r.rebootLimit()
	case t.maybeSent, r.wasCutOff:
		return silenceLimit
	}
	return offlineLimit
}

func (r *run) rebootLimit() time.Duration { return max(r.Timeout, silenceLimit) }

// awaitReboot keeps waiting for a machine that shuts down, until the time limit.
func (r *run) awaitReboot(t *target) {
	if t.rebootSince.IsZero() {
		t.rebootSince = time.Now()
		t.step = needsWatch
		if r.Rebooting != nil {
			r.Rebooting(t.RunMachine)
		}
	}

	if time.Since(t.rebootSince) >= r.rebootLimit() {
		t.finish(api.RunFailed, "the command shuts it down, and it was not back after "+api.Span(r.rebootLimit())+
			"; to wait longer, raise --timeout")
	}
}

var outcomes = map[executor.CommandState]api.RunOutcome{
	executor.CommandRefused:   api.RunSkipped,
	executor.CommandSucceeded: api.RunSucceeded,
	executor.CommandFailed:    api.RunFailed,
}

// update applies the leader's reply to t.
func (r *run) update(t *target, reply api.RunReply) {
	t.maybeSent = t.maybeSent || !reply.Offline
	switch {
	case reply.Offline && !t.maybeSent:
		r.missed(t, api.Offline.String())
		return
	case reply.Offline:
		r.missed(t, "it went offline before it gave a result")
		return
	case reply.NoAnswer != "":
		r.missed(t, "it does not answer: "+reply.NoAnswer)
		return
	}

	t.silentSince = time.Time{}
	if t.started.IsZero() {
		t.started = time.Now()
	}
	switch result := reply.Result; {
	case result.State == executor.CommandNeedsFolder && t.step == needsStart && r.Folder != nil: // It has restarted.
		t.step = needsFolder
		t.maybeSent = false
		t.started = time.Time{}
		t.parts++
	case result.ShuttingDown && r.Batch > 0:
		r.awaitReboot(t)
	case result.State != executor.CommandRunning && !reply.TooLarge:
		t.finish(cmp.Or(outcomes[result.State], api.RunUnknown), result.Reason)
		t.ExitCode = result.ExitCode
		t.Output = string(result.Output)
		t.Truncated = result.Truncated
	case reply.TooLarge && t.step != needsOutput:
		t.step = needsOutput
	case time.Since(t.started) > r.Timeout+silenceLimit:
		t.giveUp("it gave no result after the time limit")
	case t.step == needsStart:
		t.step = needsWatch
	}
}

// run is a Job in progress.
type run struct {
	Job
	targets  []*target
	command  signed.Command
	document string // command, with its signature
	cutOff   bool   // the last request did not reach the leader
	// wasCutOff is set once any request has failed to reach the leader. Machines may then need time to reconnect.
	wasCutOff bool

	archive   fleet.Bundle // identifies Folder
	uploads   int          // since a machine last completed the folder
	token     string       // see api.RunRequest.Token
	stopToken string       // kept secret until Stopped is closed
	stoppedAt time.Time    // zero until then
}

// Run returns one result for each machine, also when ctx ends. After an error, the command has run nowhere.
func (job Job) Run(ctx context.Context) ([]api.RunMachine, error) {
	r := &run{Job: job, command: signed.Command{
		ID: rand.Text(), Fleet: job.Fleet, Argv: job.Argv, Timeout: job.Timeout, Began: time.Now().Unix(),
	}}
	r.token = rand.Text()
	r.stopToken = signed.StopDigest(r.token)
	r.command.StopDigest = signed.StopDigest(r.stopToken)

	firstStep := needsStart
	if job.Folder != nil {
		firstStep = needsFolder
		r.archive = rollout.Identify(job.Folder)
		r.command.Folder = &signed.Folder{SHA256: r.archive.Digest, Size: r.archive.Size}
		defer r.discardFolder(ctx)
	}

	for _, m := range job.Machines {
		t := &target{RunMachine: api.RunMachine{ID: m.ID, Name: m.Name}, step: firstStep}
		if m.Status == api.Offline { // Leave it out of the signature, so nobody can run the command on it later.
			t.giveUp(api.Offline.String())
		}
		r.targets = append(r.targets, t)
	}

	err := r.runBatches(ctx)
	if err != nil && !slices.ContainsFunc(r.targets, func(t *target) bool { return t.maybeSent }) {
		return nil, err
	}

	results := make([]api.RunMachine, len(r.targets))
	for i, t := range r.targets {
		if t.step != finished {
			t.giveUp(err.Error())
		}
		results[i] = t.RunMachine
	}
	return results, nil
}

func needing(targets []*target, steps ...step) []*target {
	return slices.DeleteFunc(slices.Clone(targets), func(t *target) bool { return !slices.Contains(steps, t.step) })
}

func ids(targets []*target) []string {
	out := make([]string, len(targets))
	for i, t := range targets {
		out[i] = t.ID
	}
	return out
}

// runBatches finishes every target, or returns why it stopped.
func (r *run) runBatches(ctx context.Context) error {
	wentWrong := func(t *target) bool { return t.Outcome == api.RunFailed || t.Outcome == api.RunUnknown }

	waiting := needing(r.targets, needsFolder, needsStart)
	for batch := range slices.Chunk(waiting, cmp.Or(r.Batch, len(r.targets)+1)) {
		if err := r.runBatch(ctx, batch); err != nil {
			return err
		}
		if isClosed(r.Interrupted) {
			return errInterrupted
		}
		if slices.ContainsFunc(batch, wentWrong) || r.cutOff {
			return errors.New("an earlier batch did not succeed")
		}
	}
	return nil
}

var (
	errInterrupted = errors.New("pacectl was interrupted")
	errIncomplete  = errors.New("the leader's answer is incomplete")
)

func isClosed(signal <-chan struct{}) bool {
	select {
	case <-signal:
		return true
	default:
		return false
	}
}

// obeyInterrupts applies Job.Interrupted and Job.Stopped to the machines of a batch.
func (r *run) obeyInterrupts(batch []*target) {
	if !isClosed(r.Interrupted) {
		return
	}
	for _, t := range needing(batch, needsFolder, needsStart) {
		if t.maybeSent {
			t.step = needsWatch
		} else {
			t.giveUp(errInterrupted.Error())
		}
	}

	if isClosed(r.Stopped) && r.stoppedAt.IsZero() {
		r.stoppedAt = time.Now()
	}
	if !r.stoppedAt.IsZero() && time.Since(r.stoppedAt) > stopLimit {
		for _, t := range needing(batch, needsWatch) {
			t.giveUp("it has not confirmed that the command was stopped")
		}
	}
}

func (r *run) runBatch(ctx context.Context, batch []*target) error {
	for {
		began := time.Now()
		for _, s := range []step{needsWatch, needsFolder, needsStart, needsOutput} {
			r.obeyInterrupts(batch)
			size := api.MaxRunMachines
			if s == needsOutput {
				size = largeOutputs
			}
			for targets := range slices.Chunk(needing(batch, s), size) {
				if startsWork := s == needsFolder || s == needsStart; startsWork && isClosed(r.Interrupted) {
					break
				}
				if err := r.ask(ctx, s, targets); err != nil {
					return err
				}
			}
		}

		if r.Progress != nil {
			r.Progress(len(needing(r.targets, finished)))
		}
		if len(needing(batch, finished)) == len(batch) {
			return nil
		}

		gap := roundGap
		if r.cutOff || slices.ContainsFunc(batch, func(t *target) bool { return !t.rebootSince.IsZero() }) {
			gap = rebootGap
		}
		if !limit.Sleep(ctx, gap-time.Since(began)) {
			return errInterrupted
		}
	}
}

// ask sends one request for targets that need the same step.
func (r *run) ask(ctx context.Context, s step, targets []*target) error {
	if s == needsFolder {
		return r.deliver(ctx, targets)
	}

	order := executor.CommandOrder{ID: r.command.ID, Wait: executor.MaxCommandWait, Batched: r.Batch > 0}
	if !r.stoppedAt.IsZero() {
		order.Stop = r.stopToken
	}
	if s == needsStart {
		if err := r.sign(); err != nil {
			return err
		}
		order.Signed = r.document
		order.Wait = startWait
	}
	if ctx.Err() != nil {
		return errInterrupted
	}

	request := api.RunRequest{Order: order, Machines: ids(targets), Token: r.token}
	if order.Signed == "" {
		request.Proof = r.document
	}
	answer, err := api.RunCommand.Call(ctx, r.Send, request)
	if err == nil && len(answer.Replies) != len(targets) {
		err = errIncomplete
	}
	if err != nil {
		return r.noteFailure(targets, err, true)
	}

	r.cutOff = false
	for i, t := range targets {
		r.update(t, answer.Replies[i])
	}
	return nil
}

// noteFailure records a request that the leader refused or did not answer. It returns err to end the whole job.
// isCommand is false for a request about the folder, which cannot start anything.
func (r *run) noteFailure(targets []*target, err error, isCommand bool) error {
	_, refused := errors.AsType[*wire.Error](err)
	unsent := api.Unsent(err)
	hopeless := refused || (unsent && r.cutOff) // The first failure may only be an idle connection that has ended.
	if hopeless && !slices.ContainsFunc(r.targets, func(t *target) bool { return t.maybeSent }) {
		return err
	}

	r.cutOff = true
	r.wasCutOff = true
	for _, t := range targets {
		t.maybeSent = t.maybeSent || (isCommand && !refused && !unsent)
		r.missed(t, api.FailureOf(err).Reason)
	}
	return nil
}

// sign signs the command for all machines that have not started it, unless the last signature is still fresh.
// So a hardware key is asked once for most jobs.
func (r *run) sign() error {
	now := time.Now()
	if now.Sub(time.Unix(r.command.Signed, 0)) < signed.CommandLifetime {
		return nil
	}

	r.command.Signed = now.Unix()
	r.command.Machines = ids(needing(r.targets, needsFolder, needsStart))
	document, err := signed.SignDocument(signed.CommandNamespace, r.command, r.Key)
	r.document = string(document)
	return err
}
