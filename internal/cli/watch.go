package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/limit"
	"pace-node/internal/rollout/plan"
)

const (
	watchPoll      = 100 * time.Millisecond // plus a millisecond per machine
	reconnectPoll  = time.Second            // between two attempts to reconnect over ssh
	quietTimeout   = 10 * time.Second       // after this long without output, push says what it waits for
	stallTimeout   = 15 * time.Second       // without progress, after which the operator probably has to act
	settleTimeout  = 2 * time.Minute        // for machines to connect to a new leader
	restartTimeout = 10 * time.Minute       // for a node that does not answer: the bundle may restart it
)

// watcher prints the progress of one push.
type watcher struct {
	*app
	serial      int64
	poll        time.Duration
	lastByTopic map[string]string // the last line that was printed on each topic, to avoid repeats
	lastLine    time.Time
}

// watchRollout prints what happens, until the rollout is done, stopped or stuck. before is the fleet before the push,
// or nil if the push is not new.
func (a *app) watchRollout(before *fleet, serial int64) error {
	// Hide the messages of ssh. While the --via host reboots, every reconnect would print an error.
	stderr := a.Stderr
	a.Stderr = io.Discard
	defer func() { a.Stderr = stderr }()

	w := &watcher{app: a, serial: serial, poll: watchPoll, lastByTopic: map[string]string{}, lastLine: time.Now()}
	f, err := w.nextStatus()
	if err != nil {
		return err
	}
	if note := w.describeReplaced(before, f); note != "" {
		fmt.Fprintln(stderr, "note:", api.Sentence(note))
	}

	began := time.Now()
	for lastProgress := began; ; {
		applying := w.printProgress(f)
		if f.rolloutMoves(time.Since(began)) {
			lastProgress = time.Now()
		}

		stopped := f.Rollout.Paused && len(applying) == 0
		stalled := time.Since(lastProgress) > stallTimeout
		if f.rolloutEnded() || stopped || stalled {
			return w.printResult(f)
		}
		if f, err = w.nextStatus(); err != nil {
			return err
		}
	}
}

// describeReplaced says that this push has taken over from a rollout that was still running, or returns "".
func (w *watcher) describeReplaced(before, after *fleet) string {
	pushes := after.pushes()
	if len(pushes) < 2 || before == nil {
		return ""
	}

	// PushReplaced misses two cases: a rollout that continued despite failures, and a finished one that late
	// machines were still applying. The status from before the push shows both.
	previous := pushes[1]
	seenRunning := before.Rollout != nil && !before.Rollout.Paused && !before.Rollout.Done
	wasResting := before.Rollout != nil && before.Rollout.Progress == plan.Staged
	wasRunning := (previous.Outcome == api.PushReplaced || seenRunning) && !wasResting
	if !wasRunning && len(before.configured(plan.Applying)) == 0 {
		return ""
	}
	return fmt.Sprintf("push #%d by %s was still rolling out, and this push replaces it. "+
		"Machines that are applying it finish that first",
		previous.Number, w.signerNames(after).show(previous.Signer, previous.Author))
}

// pending reports whether a machine is applying, or is outdated and may be online.
func (f *fleet) pending(m member) bool { return m.Configuration.Pending(f.mayBeOnline(m)) }

func (f *fleet) mayBeOnline(m member) bool { return m.Status != api.Offline || f.settling() }

// rolloutEnded reports whether nothing is left to wait for. Rollout.Done is not enough, because the leader
// keeps no rollout open for a machine that has just joined or returned, or that waits for its helper.
func (f *fleet) rolloutEnded() bool {
	if f.Rollout.Progress == plan.NotNow { // That may last all night.
		return len(f.configured(plan.Applying)) == 0
	}
	return f.leaderIsDone() && !slices.ContainsFunc(f.targets(), f.pending)
}

// leaderIsDone reports whether the leader waits for no more machines of the fleet, or of the open stage.
func (f *fleet) leaderIsDone() bool { return f.Rollout.Done || f.Rollout.Progress == plan.Staged }

// rolloutMoves reports whether the rollout can make progress without an operator.
func (f *fleet) rolloutMoves(waited time.Duration) bool {
	if f.leaderIsDone() {
		return f.machinesMove(waited)
	}
	return f.Rollout.Progress != plan.Waiting
}

// machinesMove reports whether a machine is applying, or the leader is still waiting for machines to connect.
// waited is how long the command has waited. It limits the second case, which a non-leader reports for ever.
func (f *fleet) machinesMove(waited time.Duration) bool {
	return len(f.configured(plan.Applying)) > 0 || (f.settling() && waited < settleTimeout)
}

// settling reports whether the leader is so new that a machine which looks offline may just be reconnecting.
func (f *fleet) settling() bool { return f.Rollout != nil && f.Rollout.Settling }

// nextStatus polls until a leader describes this push.
func (w *watcher) nextStatus() (*fleet, error) {
	for began := time.Now(); time.Since(began) < restartTimeout && limit.Sleep(w.ctx, w.poll); {
		switch f, err := w.fleet(); {
		case err != nil && w.via != "" && w.ctx.Err() == nil:
			w.disconnect()
			w.poll = reconnectPoll
			w.say("host", "waiting for "+w.via+", which does not answer; the rollout does not need this connection")
		case err != nil || f.leaderless() || f.Rollout == nil || f.Rollout.Serial < w.serial:
			w.disconnect()
			w.sayIfQuiet("waiting for a leader")
		case f.Rollout.Serial > w.serial:
			return nil, refusal("replaced", "To see it, run: pacectl rollout",
				"a newer push, %s, took over", f.Rollout.Bundle)
		default:
			w.poll = watchPoll + time.Duration(len(f.Members))*time.Millisecond
			delete(w.lastByTopic, "host")
			return f, nil
		}
	}
	return nil, &api.Failure{Code: "interrupted", Exit: config.ExitFailed,
		Reason: "stopped watching, but the rollout continues", Remedy: "To see it, run: pacectl rollout"}
}

// say prints a line, unless it repeats the last one on its topic.
func (w *watcher) say(topic, line string) {
	if w.lastByTopic[topic] != line {
		w.lastByTopic[topic] = line
		w.lastLine = time.Now()
		w.progress("%s", line)
	}
}

func (w *watcher) sayIfQuiet(line string) {
	if time.Since(w.lastLine) > quietTimeout {
		w.say("waiting", line)
	}
}

// printProgress prints what has changed since the last poll, and returns the machines that are applying this bundle.
func (w *watcher) printProgress(f *fleet) (applying []member) {
	r := f.Rollout
	if len(r.History) > 0 {
		w.say("number", fmt.Sprintf("rolling out push #%d", r.History[0].Number))
	}

	byID := map[string]member{}
	for _, m := range f.Members {
		byID[m.ID] = m
	}

	for _, attempt := range r.Attempts {
		if m := byID[attempt.ID]; m.Configuration == plan.Applying {
			applying = append(applying, m)
		} else {
			w.say(m.ID, f.attemptLine(attempt, m))
		}
	}

	rebooted := func(attempt api.RolloutAttempt) bool { return attempt.Rebooted }
	if f.View.VotersTotal <= 2 && !r.Done && !r.Paused && slices.ContainsFunc(r.Attempts, rebooted) {
		w.say("away", "This bundle reboots. With "+count(f.View.VotersTotal, "voter")+
			", the fleet has no leader while a voter reboots. The rollout then continues by itself.")
	}

	quiet := time.Since(w.lastLine) > quietTimeout
	if quiet && len(applying) > 0 {
		w.say("waiting", f.upToDateLine()+"; waiting for "+list(each(applying, f.nameWithActivity)))
	}
	if quiet && r.Why != "" {
		w.say("why", "waiting: "+r.Why+". What may help: "+w.hint(r.Remedy))
	}
	return applying
}

// attemptLine describes one result: "canary  debian/amd64 role=db  cedar  up to date, healthy for 30s".
func (f *fleet) attemptLine(attempt api.RolloutAttempt, m member) string {
	kind := fmt.Sprint(m.Role)
	if attempt.Canary {
		kind = "canary"
	}

	result := strings.TrimSuffix(m.Configuration.String()+": "+cause(m), ": ")
	if m.Configuration == plan.UpToDate && attempt.Rebooted {
		result += ", rebooted"
	}
	if m.Configuration == plan.UpToDate && f.Rollout.SoakMS > 0 {
		result += fmt.Sprint(", healthy for ", time.Duration(f.Rollout.SoakMS)*time.Millisecond)
	}
	return fmt.Sprintf("%-7s %-22s %-12s %s", kind, attempt.Group, f.name(m), result)
}

// printResult prints where the rollout has ended. It fails unless all is well.
func (w *watcher) printResult(f *fleet) error {
	err := w.print(f.FleetStatus, func(t *text) {
		if len(filter(f.targets(), isUpToDate)) == len(f.targets()) && f.Rollout.Why == "" {
			t.line("%s", w.summarize(f))
		} else {
			w.printRollout(t, f)
		}
	})

	if !f.rolloutEnded() {
		return exitStatus(config.ExitFailed)
	}
	lacksPush := func(m member) bool { return m.Configuration.LacksChange(f.mayBeOnline(m)) }
	return cmp.Or(f.exitFor(filter(f.targets(), lacksPush)), err)
}
