package planner_test

import (
	"reflect"
	"slices"
	"strings"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// This file has the promise about stages. servers_test.go has sequences that show it.

// stageOf returns the position of the first selector in the order of h's newest push that matches h.
func (w *world) stageOf(h *host) int {
	order := w.newestFor(h).policy.Order
	at := slices.IndexFunc(order, func(stage fleet.Stage) bool { return h.matches(stage.Only[0]) })
	if at < 0 {
		return len(order)
	}
	return at
}

func (w *world) stagesAfter(h *host) int { return len(w.newestFor(h).policy.Order) - w.stageOf(h) }

func (w *world) haveSameOrder(a, b *host) bool {
	return reflect.DeepEqual(w.newestFor(a).policy.Order, w.newestFor(b).policy.Order)
}

// hasUnknownLoss reports whether h has lost its bundle while it was away.
func (w *world) hasUnknownLoss(h *host) bool {
	return h.good == nil && w.member(h).Deployment.Push != 0
}

// stageHas reports whether a machine in the stage of h has succeeded with c.
func (w *world) stageHas(h *host, c change) bool {
	return slices.ContainsFunc(w.hosts, func(other *host) bool {
		return (other.good.has(c) || w.hasUnknownLoss(other)) &&
			w.haveSameOrder(h, other) && w.stageOf(other) == w.stageOf(h)
	})
}

// checkStages is called when h is granted an attempt that runs scripts.
func (w *world) checkStages(h *host, attempt fleet.Attempt) {
	if w.stageOf(h) == 0 || len(w.hosts) > 100 {
		return
	}
	push := w.pushes[attempt.Push-1]
	carries := func(c change) bool {
		isNamed := func(part fleet.Part) bool { return w.state.View().NameOfChange(part.Change) == c.name }
		return slices.ContainsFunc(attempt.Carried, isNamed)
	}
	changes := slices.DeleteFunc(w.lacks(h), func(c change) bool { return !carries(c) })

	isChosen := h.matches(push.policy.Canary) && carries(push.change)
	before, _ := w.plan.View().Member(h.id)
	resumes := h.rebootDue && slices.Equal(fleet.ChangesOf(before.Deployment.Carried), fleet.ChangesOf(attempt.Carried))
	if isChosen || resumes {
		return
	}

	for _, other := range w.hosts {
		if !w.haveSameOrder(h, other) || w.stageOf(other) >= w.stageOf(h) || other.held || other.problem == "optout" {
			continue
		}
		for _, c := range changes {
			if slices.Contains(w.lacks(other), c) {
				w.checkEarlierMachine(h, push, other, c)
			}
		}
	}
}

// checkEarlierMachine checks that h may start c with push, although a machine of an earlier stage lacks c.
func (w *world) checkEarlierMachine(h *host, push *push, earlier *host, c change) {
	counts := func(theirs *run) bool { return theirs != nil && (!theirs.push.limited || push.limited) }
	runsIt := w.isWorking(earlier) && earlier.started && slices.Contains(earlier.last.carried, c)
	hadFiles := c.isPush() && earlier.good != nil && earlier.good.push.files == push.files
	require(!runsIt || !counts(earlier.last) || hadFiles, "(p) two stages apply a change at once", h.id, earlier.id, c)

	// A machine that a stop keeps from the change, or from its newest push, is not awaited.
	target := w.plan.Target(new(w.member(earlier)))
	isDue := target != nil && target.Number == w.newestFor(earlier).number && len(w.plan.LeftOut(earlier.id)) == 0
	if !isDue || !counts(w.wanted(earlier)) || hadFiles {
		return
	}
	// A new leader has not seen the downloads begin, so it may take one for slow.
	looksSlow := earlier.spent.Waited >= planner.LongDownload && w.newestFor(earlier).number <= w.pushesAtElection
	lacksAnswer := w.member(earlier).Provision.Attempts > 0 // The helper has not run again since its trouble.
	require(!earlier.isSound() || looksSlow || lacksAnswer,
		"(p) a change overtakes an earlier stage", h.id, earlier.id, c)

	require(w.stageHas(h, c) || w.stageHas(earlier, c), "(p) a change skips a stage", h.id, earlier.id, c)

	hasBegun := (earlier.failed || earlier.rebootDue) && slices.Contains(earlier.last.carried, c)
	worksThere := slices.ContainsFunc(w.hosts, func(other *host) bool {
		sameFiles := c.isPush() && other.good != nil && other.good.push.files == push.files
		return w.hasUnknownLoss(other) || ((other.good.has(c) || sameFiles) && other.good.kind == earlier.kind())
	})
	require(!hasBegun || worksThere, "(p) a change overtakes a canary without a success", h.id, earlier.id, c)
}

// waitsForFailedStage reports whether h waits for an earlier stage, in which a machine has failed.
func (w *world) waitsForFailedStage(h *host) bool {
	for id := h.id; id != ""; id = w.plan.Behind(id) {
		if earlier := w.host(w.plan.Behind(id)); earlier != nil && earlier.failed {
			return strings.HasPrefix(w.plan.Wait(id), "after") && w.stageOf(earlier) < w.stageOf(w.host(id))
		}
	}
	return false
}
