package planner_test

import (
	"slices"
	"strings"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// This file checks the commands that the status suggests.

// advice is a suggested command.
type advice struct {
	verb    string // one of adviceVerbs
	machine *host  // nil if it names none
	args    []string
}

// adviceVerbs has the commands that the status may suggest, and whether a machine's name follows.
// A test in package cli looks up this package's commands in the real pacectl.
var adviceVerbs = map[string]bool{
	"show": true, "output": true, "hold": true, "apply": true, "demote": true, "release": true,
	"machines": false, "rollout resume": false, "push": false, "label": false, "secret set": false, "rollback": false,
}

func (w *world) parseAdvice(command string) advice {
	for verb, namesMachine := range adviceVerbs {
		rest, found := strings.CutPrefix(command, "pacectl "+verb)
		if !found || strings.HasPrefix(rest, " --now") {
			continue
		}
		a := advice{verb: verb, args: strings.Fields(rest)}
		if namesMachine {
			a.machine = w.host(strings.TrimSpace(rest))
			require(a.machine != nil, "(i) a suggested command matches no machine", command)
		}
		return a
	}
	panic(violation{"(i) a suggested command does not exist", command})
}

// checkAdvice checks what can be said about the suggested commands without running them.
func (w *world) checkAdvice() {
	if _, remedy := w.plan.WaitingCanary(); remedy != "" {
		w.parseAdvice(remedy)
	}

	if _, remedy, _ := w.plan.StuckRollback(); strings.HasPrefix(remedy, "pacectl release") {
		h := w.parseAdvice(remedy).machine
		require(h.held && h.attempt == 0, "(i) the status suggests releasing a machine that is busy or free", h.id)
	}

	for _, verdict := range w.plan.Changes() {
		require((verdict.Why == "") == (verdict.Remedy == ""), "(i) a delay has no suggested command", verdict.Why)
		if verdict.Remedy == "" {
			continue
		}

		if verdict.Hold != "" {
			require(!w.parseAdvice(verdict.Hold).machine.held, "(i) the status suggests a hold on a held machine")
		}

		switch a := w.parseAdvice(verdict.Remedy); {
		case a.verb == "label":
			require(len(w.choose(a.args[0])) > 0, "(i) a suggested command matches no machine", verdict.Remedy)
		case a.verb == "hold":
			require(!a.machine.held, "(i) the status suggests a hold on a held machine", verdict.Remedy, verdict.Why)
		case a.verb == "rollout resume" && len(a.args) > 0:
			isRequest := strings.HasPrefix(a.args[0], "apply:") || strings.HasPrefix(a.args[0], "upgrade:")
			hasLeft := w.host(verdict.StoppedBy) == nil
			require(isRequest || hasLeft, "(i) the first advice is to restart a change that may be bad", verdict.Remedy)
		}
	}
}

// followAdvice tries each suggested command in a copy of the world. It must remove the reason that it came with.
func (w *world) followAdvice() {
	w.play("run")
	for _, verdict := range w.plan.Changes() {
		if verdict.Remedy == "" || (w.paused && verdict.Progress != planner.Paused) {
			continue
		}

		trial := w.clone()
		a := trial.parseAdvice(verdict.Remedy)
		if a.verb == "output" && verdict.Resume != "" {
			trial.checkRescue(a.machine, verdict.Resume)
		}
		command := trial.commandFor(a, verdict)
		if command == "" {
			continue
		}

		failuresBefore := len(trial.failedRuns)
		trial.play(command + "; run")
		unchanged := slices.ContainsFunc(trial.plan.Changes(), func(after planner.Verdict) bool {
			return after.Change == verdict.Change && after.Why == verdict.Why && after.Remedy == verdict.Remedy
		})
		failedAgain := len(trial.failedRuns) > failuresBefore
		require(!unchanged || failedAgain, "(i) a suggested command does not help", verdict.Remedy, verdict.Why)
	}
}

// commandFor returns what a person does with some advice, in the world's words. It is "" if that only shows details.
func (w *world) commandFor(a advice, verdict planner.Verdict) string {
	switch a.verb {
	case "hold", "apply", "demote":
		return a.verb + " " + a.machine.id
	case "rollout resume":
		if len(a.args) == 0 {
			return "unpause"
		}
		return "resume " + verdict.Resume
	case "label":
		return "label " + a.args[0] + " " + strings.Replace(a.args[1], "VALUE", "new", 1)
	case "secret set":
		if s := w.secrets[a.args[0]]; s != nil && len(a.args) == 1 {
			return "secret " + a.args[0] + " " + s.to + " ok"
		}
		return "secret " + a.args[0] + " all ok"
	case "push":
		only := "all"
		if len(a.args) > 1 {
			only = strings.TrimPrefix(a.args[1], "--only=")
		}
		return "push " + only + " ok"
	}
	return ""
}

// checkRescue fixes a machine that has failed with a change, and runs "pacectl apply" for it.
// If the machine then has all that it should, its failure must have ended.
func (w *world) checkRescue(h *host, name string) {
	isItsFailure := func(f fleet.Failure) bool {
		return f.ID == h.id && h.last != nil && h.last.kind == h.kind() && f.Group == w.member(h).Deployment.Group &&
			w.state.View().NameOfChange(f.Change) == name
	}
	lacked := slices.ContainsFunc(w.lacks(h), func(c change) bool { return c.name == name && !c.isUpgrade() })

	w.play("back " + h.id + "; apply " + h.id + "; run")
	if lacked && !h.failed && len(w.lacks(h)) == 0 {
		stays := slices.ContainsFunc(w.state.View().Rollout().Failures, isItsFailure)
		require(!stays, "(i) the change stays stopped after its machine has succeeded", h.id, name)
	}
}
