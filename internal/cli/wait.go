package cli

// The commands push, rollback, apply, label and secret each make one change, and wait for the leader's verdict on it.
// A verdict says how far the change has come, and what has become of it on the machines. The command asks again and
// again, until the change has ended or has stalled.

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/schedule/plan"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

const (
	watchPoll      = 100 * time.Millisecond // between two requests of a waiting command, such as reconnects without ssh
	reconnectPoll  = time.Second            // between two attempts to reconnect over ssh
	quietTimeout   = 10 * time.Second       // after this long without output, a command says what it waits for
	stallTimeout   = 15 * time.Second       // after this long without progress, a command prints the verdict and exits
	restartTimeout = 10 * time.Minute       // for a node that does not answer: the bundle may restart it

	maxAskedMachines = 256 // in one plan.Question
)

const (
	undoPurpose  = "Push a fix, or roll back"
	rebootAdvice = "Each machine reboots by itself once that disturbs nobody. You can also reboot it yourself."
)

// change is what a command waits for, and how it words the result.
type change struct {
	plan.Question // names the change to the leader
	// headline returns the first lines of the result. reach is a phrase such as "3 of 4 machines".
	headline func(verdict *api.Verdict, reach string) []string
	undo     string // the command that undoes the change; may be empty
	cause    string // a sentence about the likely cause of a failure; may be empty
}

// askAbout returns the ids for plan.Question.Machines. If there are too many, the leader finds the machines itself.
func askAbout(members []member) []string {
	if len(members) > maxAskedMachines {
		return nil
	}
	return slicesx.Map(members, func(m member) string { return m.ID })
}

// awaitChange prints the progress of a change and then its result. The error carries the exit status.
func awaitChange(s *session.Session, c change) error {
	// Hide the messages of ssh. While the --via host reboots, every reconnect would print an error.
	s.Via.Stderr = io.Discard
	defer func() { s.Via.Stderr = s.UI.Stderr }()

	w := &watcher{session: s, lastByTopic: map[string]string{}, lastPrintedAt: time.Now()}
	request := api.VerdictRequest{Question: c.Question}
	for {
		verdict, err := w.nextVerdict(request)
		if err != nil {
			return err
		}
		// The tag changes whenever the verdict does. The leader waits a few seconds for a verdict that differs from
		// request.Seen, so this loop needs no sleep. Busy means that a script or a download is at work.
		if verdict.Tag != request.Seen || verdict.Busy {
			w.lastNews = time.Now()
		}
		request.Seen = verdict.Tag

		w.printProgress(verdict)
		hasStalled := time.Since(w.lastNews) > stallTimeout
		if verdict.Result() != plan.Unfinished || hasStalled {
			printErr := s.UI.Print(verdict, func(t *ui.Text) { printVerdict(s, t, c, verdict) })
			if status := exitFor(verdict.Result()); status != nil {
				return status
			}
			return printErr
		}
	}
}

func exitFor(result plan.Result) error {
	switch result {
	case plan.Success:
		return nil
	case plan.Later: // Nothing has failed, but some machines get the change later.
		return ui.ExitStatus(config.ExitDeferred)
	}
	return ui.ExitStatus(config.ExitFailed)
}

// watcher prints the progress of one change.
type watcher struct {
	session       *session.Session
	lastByTopic   map[string]string // the last line that was printed on each topic, to avoid repeats
	lastPrintedAt time.Time         // when the last line was printed
	lastNews      time.Time         // when the change last moved, or the leader last failed to answer
}

// nextVerdict asks until a leader answers. The change itself may restart the leader, or reboot the --via host.
func (w *watcher) nextVerdict(request api.VerdictRequest) (*api.Verdict, error) {
	const remedy = "To see it, run: pacectl rollout"

	for began := time.Now(); time.Since(began) < restartTimeout; {
		verdict, err := session.Call(w.session, api.GetVerdict, request)
		if err == nil {
			delete(w.lastByTopic, "host") // If the host falls silent again, say so again.
			return verdict, nil
		}
		// Do not retry after a refusal. For example, the voter that this command talks to may have been demoted.
		if api.FailureOf(err).Code == wire.CodeRefusedByRule.String() {
			return nil, &api.Failure{Code: "interrupted", Exit: config.ExitFailed, Remedy: remedy,
				Reason: "the rollout continues, but this command cannot wait for it: " + api.ReasonOf(err)}
		}

		w.session.Disconnect()
		w.lastNews = time.Now() // The time without a leader does not count as a stall.
		poll := watchPoll
		if w.session.Via.Host != "" {
			poll = reconnectPoll
		}
		if !async.Sleep(w.session.Ctx, poll) {
			break
		}

		hostAnswered := api.HasCode(err, wire.CodeNotLeader) || api.HasCode(err, wire.CodeBusy)
		if w.session.Via.Host != "" && !hostAnswered {
			w.say("host", "waiting for "+w.session.Via.Host+
				", which does not answer; the rollout does not need this connection")
		} else {
			w.sayIfQuiet("waiting", "waiting for a leader; with one or two voters, there is none while one restarts")
		}
	}
	return nil, &api.Failure{Code: "interrupted", Exit: config.ExitFailed,
		Reason: "stopped waiting, but the rollout continues", Remedy: remedy}
}

// say prints a line, unless it repeats the last one on its topic.
func (w *watcher) say(topic, line string) {
	if w.lastByTopic[topic] != line {
		w.lastByTopic[topic] = line
		w.lastPrintedAt = time.Now()
		w.session.UI.Progress("%s", line)
	}
}

func (w *watcher) sayIfQuiet(topic, line string) {
	if time.Since(w.lastPrintedAt) > quietTimeout {
		w.say(topic, line)
	}
}

// printProgress prints the results of canaries and voters, and now and then what the change waits for.
func (w *watcher) printProgress(verdict *api.Verdict) {
	if strings.HasPrefix(verdict.Change, "#") { // A push is named like "#42", other changes like "role=db".
		w.say("number", "rolling out push "+verdict.Change)
	}

	var applying []string
	for _, m := range verdict.Machines {
		hasEnded := m.Outcome == plan.OutcomeApplied || m.Outcome == plan.OutcomeFailed
		attemptHasEnded := hasEnded && m.Attempt != 0 // Attempt is 0 unless m's latest attempt has this change.
		getsOwnLine := m.Canary || m.Voter
		if m.State == plan.Applying && m.Outcome == plan.OutcomePending {
			activity := withLastLine(m.Why, m.LastLine) // It may be empty.
			applying = append(applying, strings.TrimSuffix(m.Name+" ("+activity+")", " ()"))
		} else if attemptHasEnded && getsOwnLine {
			w.say(m.ID, attemptLine(m))
		}
	}

	if verdict.Why != "" && verdict.Result() == plan.Unfinished {
		w.sayIfQuiet("why", "waiting: "+verdict.Why+". What may help: "+w.session.Hint(verdict.Remedy))
	}
	if len(applying) > 0 {
		w.sayIfQuiet("waiting", "done on "+reach(verdict)+"; waiting for "+ui.List(applying))
	}
}

// attemptLine describes one result: "canary  debian/amd64 role=db  cedar  applied, rebooted".
func attemptLine(m plan.MachineVerdict) string {
	kind := "voter"
	if m.Canary {
		kind = "canary"
	}

	result := string(m.Outcome)
	if m.Outcome == plan.OutcomeFailed {
		result = describeTrouble(m)
	} else if m.Rebooted {
		result += ", rebooted"
	}
	return fmt.Sprintf("%-7s %-22s %-12s %s", kind, m.Group, m.Name, result)
}

// describeTrouble says why a machine lacks a change: "failed: apply exited with status 1. Last line: …".
func describeTrouble(m plan.MachineVerdict) string {
	state := string(m.Outcome)
	if m.State.NeedsAttention() {
		state = m.State.String()
	}
	return strings.TrimSuffix(state+": "+withLastLine(m.Why, m.LastLine), ": ")
}

// reach says how many of its machines have a change: "3 of 4 machines".
func reach(verdict *api.Verdict) string {
	total := 0
	for _, machines := range verdict.Counts {
		total += machines
	}
	reached := verdict.Counts[plan.OutcomeApplied] + verdict.Counts[plan.OutcomeUnchanged]
	return fmt.Sprint(reached, " of ", ui.Count(total, "machine"))
}

// listed returns the machines with an outcome. A verdict names only some of them, so verdict.Counts may be higher.
func listed(verdict *api.Verdict, outcome plan.Outcome) []plan.MachineVerdict {
	return slicesx.Filter(verdict.Machines, func(m plan.MachineVerdict) bool { return m.Outcome == outcome })
}

// namesWith names a few of the machines with an outcome, and counts the others.
func namesWith(verdict *api.Verdict, outcome plan.Outcome) string {
	names := slicesx.Map(listed(verdict, outcome), func(m plan.MachineVerdict) string { return m.Name })
	return ui.ListOf(names, verdict.Counts[outcome])
}

// lackingOutcomes has the outcomes of machines that lack a change, in display order, each with its explanation.
// Where the explanation is "", printVerdict shows the machines' own reasons. For failed machines, those reasons follow
// below the table, one machine a line.
var lackingOutcomes = []struct {
	outcome plan.Outcome
	meaning string
}{
	{plan.OutcomeFailed, ""},
	{plan.OutcomeStopped, "not touched"},
	{plan.OutcomePending, ""},
	{plan.OutcomeDeferred, ""},
	{plan.OutcomeOffline, "will follow"},
	{plan.OutcomeHeld, ""},
	{plan.OutcomeSkipped, ""},
	{plan.OutcomeReplaced, "a later command took over"},
}

// printVerdict shows how far a change has come, which machines lack it, and what to do next.
func printVerdict(s *session.Session, t *ui.Text, c change, verdict *api.Verdict) {
	for _, line := range c.headline(verdict, reach(verdict)) {
		t.Line("%s", s.Hint(line))
	}

	for _, row := range lackingOutcomes {
		machines := listed(verdict, row.outcome)
		if len(machines) == 0 {
			continue
		}
		why := row.meaning
		if why == "" && row.outcome != plan.OutcomeFailed {
			why = commonReason(machines)
		}
		names := strings.TrimSuffix(namesWith(verdict, row.outcome)+": "+why, ": ")
		t.Line("%-9s %4d  %s", string(row.outcome), verdict.Counts[row.outcome], names)
	}

	failed := listed(verdict, plan.OutcomeFailed)
	for _, m := range failed[:min(len(failed), maxFailures)] {
		t.Line("\n%s %s", ui.Bold(m.Name), s.Hint(describeTrouble(m)))
	}

	suggest := func(purpose, command string) string { return purpose + ": " + s.Hint(command) }
	deferred := listed(verdict, plan.OutcomeDeferred)
	// --now skips only the ready script. It ends no local hold, and hurries no reboot.
	waitsForReady := func(m plan.MachineVerdict) bool { return m.State == plan.Deferred || m.State == plan.Unhealthy }
	switch {
	case verdict.Why != "":
		t.Line("")
		printDelay(t, "", verdict.Verdict, suggest)
	case len(failed) > 0:
		t.Line("\n%s", suggest("To see why", commandToExplain(failed[0])))
	case slices.ContainsFunc(deferred, waitsForReady):
		t.Line("\nDeferred machines follow when they are ready. %s",
			suggest("To skip the wait", "pacectl apply --now deferred"))
	case len(deferred) > 0 && deferred[0].State == plan.Held:
		t.Line("\nDeferred machines follow when their holds end. To end one now, run on %s: sudo pacectl release",
			display.Word(deferred[0].Name))
	case len(deferred) > 0 && deferred[0].State == plan.NeedsReboot:
		t.Line("\n%s", rebootAdvice)
	case verdict.Result() != plan.Success:
		t.Line("\n%s", suggest("To see more", "pacectl rollout"))
	}
	if !slices.ContainsFunc(failed, failedInAttempt) {
		return
	}
	if c.cause != "" {
		t.Line("%s", c.cause)
	}
	if c.undo != "" {
		t.Line("%s", suggest(undoPurpose, c.undo))
	}
}

// commonReason returns the first machine's reason, and says whose it is unless all machines give the same.
func commonReason(machines []plan.MachineVerdict) string {
	first := machines[0]
	others := slicesx.Filter(machines, func(m plan.MachineVerdict) bool { return m.Why != first.Why })
	if first.Why == "" || len(others) == 0 {
		return first.Why
	}
	return "on " + first.Name + ", " + first.Why
}

// failedInAttempt reports whether a machine has run a change and failed, as opposed to having a problem of its own.
func failedInAttempt(m plan.MachineVerdict) bool { return m.Attempt != 0 && m.State.NeedsAttention() }

// commandToExplain returns the command that shows why a machine has failed. Only a script has output.
func commandToExplain(m plan.MachineVerdict) string {
	scriptFailed := failedInAttempt(m) && m.State != plan.Missing // A missing machine has only stopped answering.
	if m.LastLine != "" || scriptFailed {
		return "pacectl output " + display.Word(m.Name)
	}
	return "pacectl show " + display.Word(m.Name)
}

// printDelay says what has stopped a change or what it waits for, and which commands help.
// suggest words a command with its purpose.
func printDelay(t *ui.Text, indent string, verdict plan.Verdict, suggest func(purpose, command string) string) {
	if verdict.Why == "" {
		return
	}

	resume := plan.ResumeCommand(verdict.Resume)
	switch {
	case verdict.Resume != "": // The change is stopped. Resume is the argument for "pacectl rollout resume".
		t.Line(indent+"Stopped: %s.", verdict.Why)
		name, isSecret := strings.CutPrefix(verdict.Resume, "secret:")
		setsSecret := isSecret && !strings.HasSuffix(name, "-") // "secret:NAME-" is the removal of a secret.
		if verdict.Replaces {
			// Remedy is a command that replaces the stopped change.
			t.Line(indent+"%s", suggest("If the change is wrong, replace it", verdict.Remedy))
		} else if verdict.Remedy != resume { // The resume command gets its own line below.
			t.Line(indent+"%s", suggest("To see why", verdict.Remedy))
		}
		if setsSecret && !verdict.Replaces {
			command := "pacectl secret set " + display.Word(name)
			t.Line(indent+"%s", suggest("If the value is wrong, set the right one", command))
		}
		t.Line(indent+"%s", suggest("If the change is good, retry it now, also on other machines", resume))
	case verdict.Progress == plan.Paused:
		t.Line(indent+"The rollout is paused. %s", suggest("To resume", verdict.Remedy))
	default:
		t.Line(indent+"Waiting: %s.", verdict.Why)
		t.Line(indent+"It continues by itself when that changes. %s", suggest("What may help", verdict.Remedy))
	}
}
