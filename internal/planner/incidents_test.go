package planner_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// This file has the promises (q) and (r), as an administrator would state them. Each is an incident that ends a random
// sequence. The checks know only which scripts have run and what the status has advised, and none of the gate's rules.

// withIncidents makes some sequences hasty, and lets some others end in an incident.
func withIncidents(seed uint64, commands []string) []string {
	last := len(commands) - 1
	switch seed % 8 {
	case 0, 4:
		return withHaste(newDice(seed), commands)
	case 2:
		commands[last] = fmt.Sprint("badrelease ", seed)
	case 6:
		commands[last] = fmt.Sprint("brokenlearner ", seed)
	}
	return commands
}

type dice struct{ *rand.Rand }

func newDice(seed uint64) dice { return dice{rand.New(rand.NewPCG(seed, 1))} }

func (d dice) pick(choices ...string) string { return choices[d.IntN(len(choices))] }

// ticks returns a wait, which is usually short.
func (d dice) ticks() string { return fmt.Sprint("ticks ", 1+d.IntN(1+d.IntN(20))) }

// withHaste makes all scripts slow, repeats each of the operator's commands, and rolls some pushes back.
func withHaste(d dice, commands []string) []string {
	hasty := []string{"slow all"}
	for _, command := range commands {
		if strings.HasPrefix(command, "push") && !strings.Contains(command, ";") {
			command += d.pick("", " soak=3")
		}
		hasty = append(hasty, command)
		switch verb, _, _ := strings.Cut(command, " "); verb {
		case "push":
			hasty = append(hasty, d.ticks(), d.pick(command, command, "rollback"), "ticks 2")
		case "repush", "secret", "unsecret", "label", "apply", "resume":
			hasty = append(hasty, d.ticks(), command, "ticks 2")
		}
	}
	return hasty
}

// calmDown ends all earlier trouble, and gives all machines the same push.
func (w *world) calmDown() {
	w.checkHealing()
	w.play("push all ok; run")
	require(len(w.behind()) == 0, "(e) a good push does not reach a healed fleet", idsOf(w.behind()))
}

// checkBadRelease repeats a bad push or secret at any pace. Only one machine may ever run any of those changes.
func (w *world) checkBadRelease(d dice) {
	w.calmDown()
	good := w.pushes[len(w.pushes)-1]
	var canary *host
	w.onStart = func(h *host) {
		if w.isBad(h.last) {
			require(canary == nil || canary == h, "(q) a repeated bad change takes a second canary", h.id)
			canary = h
		}
	}

	bad := d.pick("push all all", "push all all soak=3", "push all all soak=3 batch=5", "secret a all all")
	w.play(d.pick("slow all", "slow all", "hang all", ""))
	for range 2 + d.IntN(4) {
		w.play(bad + ";" + d.ticks())
		if !slices.ContainsFunc(w.choose("busy"), func(h *host) bool { return h.away }) {
			w.play(d.pick("", "", "resume", "restart", "pause; tick; unpause", "away busy") + ";" + d.ticks())
		}
	}

	w.play("back all")
	if strings.HasPrefix(bad, "push") {
		rollback := fmt.Sprintf("rollback %d;", good.number)
		w.play(rollback + "tick")
		require(!slices.ContainsFunc(w.choose("busy"), (*host).isSoaking), "(q) a rollback waits for a soak")
		w.play(d.ticks() + ";" + rollback + "run")
		require(len(w.behind()) == 0, "(q) a rollback does not end a bad release", idsOf(w.behind()))
	}
}

// checkBrokenLearner pushes three good versions beside a learner whose apply always fails.
// Each must reach all other machines. Once that learner has failed without stopping a push, that needs no person.
func (w *world) checkBrokenLearner(d dice) {
	w.calmDown()
	learners := slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return h.voter })
	if len(learners) == 0 {
		return
	}
	broken := learners[d.IntN(len(learners))]
	broken.sick = true
	waiting := func() []string {
		return idsOf(slices.DeleteFunc(w.behind(), func(h *host) bool { return h == broken }))
	}

	isHarmless := false
	for range 3 {
		w.play(d.pick("", "slow all", "restart") + "; push all ok " + d.pick("", "batch=5", "soak=3") + "; run")
		require(!isHarmless || len(waiting()) == 0, "(r) a harmless failure stops the next good push", broken.id)
		isHarmless = len(waiting())+len(w.resumable()) == 0

		if len(waiting()) > 0 {
			w.play("resume; run")
			w.holdAsAdvised()
			w.play("resume; run; skip; run") // A later stage waits even for a held machine that is alone in its group.
		}
		require(len(waiting()) == 0, "(r) the advice gets no good push past a broken learner", broken.id, waiting())
		w.play(d.pick("", "wait", "apply failed; run"))
	}
}

func (w *world) holdAsAdvised() {
	for _, verdict := range w.plan.Changes() {
		w.play(strings.TrimPrefix(verdict.Hold, "pacectl "))
	}
}
