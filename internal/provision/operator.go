package provision

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"pace-node/internal/queue"
	"pace-node/internal/wire"
)

// pauseTexts says each cause of a pause.
var pauseTexts = []struct {
	Reason queue.PauseReason
	Text   string
}{
	{queue.PauseNoLeadership, "this node does not lead the fleet"},
	{queue.PauseOperator, "an operator paused it"},
	{queue.PauseNothingToProvisionWith, "there is neither a usable helper nor a default"},
	{queue.PauseStopping, "this node is stopping"},
}

// PauseText says why the queue is paused; "": it is not.
func PauseText(why queue.PauseReason) string {
	var out []string
	for _, r := range pauseTexts {
		if why&r.Reason != 0 {
			out = append(out, r.Text)
		}
	}
	return strings.Join(out, ", and ")
}

// List is the queue as an operator sees it.
type List struct {
	Paused  queue.PauseReason
	Now     time.Time
	Entries []queue.Entry // sorted by id
}

// Entries returns the queue as it stands.
func (p *Provisioner) Entries(ctx context.Context) (List, error) {
	var out List
	err := p.ask(ctx, func(now time.Time) {
		out = List{Paused: p.deps.Queue.PausedBy(), Now: now, Entries: p.deps.Queue.Entries()}
		for i := range out.Entries {
			p.atStage(&out.Entries[i])
		}
	})
	if err != nil {
		return List{}, err // the loop may still be writing out
	}
	return out, nil
}

// Show returns what is known of one machine; false: nothing.
func (p *Provisioner) Show(ctx context.Context, id string) (queue.Entry, bool, error) {
	var e queue.Entry
	var ok bool
	if err := p.ask(ctx, func(time.Time) { e, ok = p.deps.Queue.Entry(id); p.atStage(&e) }); err != nil {
		return queue.Entry{}, false, err
	}
	return e, ok, nil
}

// atStage makes the stage of a running machine the one that it is at.
func (p *Provisioner) atStage(e *queue.Entry) {
	if r := p.runs[e.ID]; r != nil && e.State == queue.StateRunning {
		if s := r.stage.Load(); s != nil {
			e.Stage = *s
		}
	}
}

// Reprovision runs a member's cycle whatever its state. A request without effect returns a *wire.Error.
func (p *Provisioner) Reprovision(ctx context.Context, id string) (string, error) {
	return p.verb(ctx, id, func(now time.Time) queue.Answer {
		if _, standing := p.deps.MemberKey(id); standing != StandingMember {
			return queue.AnswerUnknown
		}
		return p.deps.Queue.Reprovision(now, id)
	})
}

// verb does it, and answers once the fleet's state holds it: what a person asked for outlives this leader.
func (p *Provisioner) verb(ctx context.Context, id string, f func(now time.Time) queue.Answer) (string, error) {
	var text string
	var err error
	ctx, cancel := context.WithTimeout(ctx, VerbCommit)
	defer cancel()
	kept := make(chan error, 1)
	asked := p.ask(ctx, func(now time.Time) {
		if !p.leading {
			err = ErrNotLeading
			return
		}
		_, standing := p.deps.MemberKey(id)
		row := f(now).Row()
		text = p.name(id) + " " + row.Text
		if !row.Effect {
			hint := row.Hint
			switch {
			case row.Answer == queue.AnswerUnknown && standing != StandingMember:
				text, hint = wire.Printable(id)+" is not a member of this fleet",
					"To list the machines, run: pacectl machines"
			case row.Answer == queue.AnswerPaused:
				why := p.deps.Queue.PausedBy()
				text += " (" + PauseText(why) + ")"
				if why&queue.PauseNothingToProvisionWith != 0 { // resuming would not help
					text = "there is nothing to apply: the fleet has no bundle and no working helper"
					hint = "Start the leader with --provision-helper=PATH, or run: pacectl push FOLDER"
				}
			}
			err = wire.NewError(wire.CodeRefusedByRule, text, hint)
			text = ""
			return
		}
		if p.deps.Commit == nil {
			p.record(id)
			kept <- nil
		} else {
			p.deps.Commit(ctx, id, p.provision(id), func(err error) { kept <- err })
		}
		if p.failing {
			p.checkFailing()
		}
		p.after(now)
	})
	switch {
	case asked != nil:
		return "", asked
	case err != nil:
		return "", err
	}
	select {
	case err = <-kept:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return "", wire.NewError(wire.CodeRefusedByRule,
			text+" But the fleet could not record it: "+wire.Printable(err.Error()),
			"Run pacectl show "+p.name(id)+" to check the result.")
	}
	return text, nil
}

// Pause and Resume are the operator's; what runs goes on.
func (p *Provisioner) Pause(ctx context.Context) error {
	return p.ask(ctx, func(now time.Time) { p.deps.Queue.Pause(queue.PauseOperator); p.after(now) })
}

// Resume ends the operator's pause. The members are asked at once: what they said meanwhile was dropped.
func (p *Provisioner) Resume(ctx context.Context) error {
	return p.ask(ctx, func(now time.Time) {
		if p.deps.Queue.PausedBy()&queue.PauseOperator != 0 {
			p.nextRound = now
		}
		p.deps.Queue.Resume(queue.PauseOperator)
		p.after(now)
	})
}

// HelperTrial is the result of a dry run: the helper's input, and its answer with the values withheld.
type HelperTrial struct {
	Input, Output json.RawMessage
	Took          time.Duration
}

// trialFailure is a helper that failed where a person tried it.
type trialFailure struct {
	failure *Failure
	name    string
}

func (t *trialFailure) Error() string { return t.failure.Text }

// Unwrap gives the helper's failure, and what the person is answered with.
func (t *trialFailure) Unwrap() []error {
	hint := "Fix the helper, then run: pacectl apply " + t.name + " --dry-run"
	if t.failure.Text == ErrNothing.Error() {
		hint = "On the leader, run: sudo pace-node --install-service --provision-helper=PATH"
	}
	return []error{t.failure, wire.NewError(wire.CodeRefusedByRule, t.failure.Text, hint)}
}

// TryHelper runs the helper for one machine, which validates the answer without applying it.
// The answer's values are withheld.
// If local is set, the caller is this machine's administrator, and an error includes what the helper printed.
func (p *Provisioner) TryHelper(ctx context.Context, id string, local bool) (HelperTrial, error) {
	r := &run{ctx: ctx, cancel: func() {}}
	var refused error
	if err := p.ask(ctx, func(now time.Time) {
		switch {
		case !p.leading:
			refused = ErrNotLeading
		case !slices.Contains(p.deps.Members(), id):
			refused = wire.NewError(wire.CodeRefusedByRule, p.name(id)+" is offline",
				"For details, run: pacectl show "+p.name(id))
		default:
			e, _ := p.deps.Queue.Entry(id)
			r.job = queue.Job{ID: id, Attempt: e.Attempt + 1, FirstSeen: e.FirstSeen, LastError: e.LastError}
			r.bootID, r.info = e.BootID, p.deps.Info(id)
		}
	}); err != nil {
		return HelperTrial{}, err
	}
	if refused != nil {
		return HelperTrial{}, refused
	}
	inventory, f := p.inventory(r)
	if f != nil {
		return HelperTrial{}, errors.New(f.text)
	}
	if f := p.csr(r); f != nil { // it writes nothing but a key that the next request takes as well
		return HelperTrial{}, errors.New(f.text)
	}
	begun := time.Now()
	a, input, failure := p.runHelper(r, inventory)
	out := HelperTrial{Input: input, Took: time.Since(begun)}
	if failure == nil && !a.Defer && !a.Shutdown {
		// Only the machine can validate everything: it knows its system's file names and its own keys.
		body := a.body(r.info.Cluster)
		body.DryRun = true
		if _, f := p.ask1(r, queue.StageConfigure, body); f != nil {
			return out, wire.NewError(wire.CodeRefusedByRule, f.text,
				"Nothing was changed. Fix this, then run: pacectl apply "+p.name(id)+" --dry-run")
		}
	}
	if failure != nil {
		if local {
			failure.Text += failure.Output
		} else if failure.Output != "" {
			failure.Text += "; to see its output, run this command on the leader"
		}
		return out, &trialFailure{failure, p.name(id)}
	}
	var err error
	if out.Output, err = encode(a.redacted().document()); err != nil {
		return out, fmt.Errorf("provision: %w", err)
	}
	return out, nil
}
