package planner_test

import (
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// This file has the promises of a rollout:
//
//	(a) The executor accepts all that the leader grants.
//	(b) A bad change breaks one machine. Once it works somewhere, it may break one of each kind.
//	(c) Voters apply one at a time, and nothing starts against an operator's wish.
//	(d) Once all that is bad is replaced, the fleet heals. If that needs a person, the status names what helps.
//	(e) A good push reaches every sound machine, whatever else is stopped.
//	(f) Large fleets take few waves; see TestManyMachinesAndCommandsTakeFewWaves.
//	(g) A command's verdict is true.
//	(h) ready is skipped only for a change that asked for it.
//	(i) The command that a status suggests exists, matches a machine, and helps; see advice_test.go.
//	(j) Machines get what docs/bundles/rollouts.md says, in its order; see documented_test.go.
//	(k) apply gets a current answer from the helper, and an upgrade ends when the helper no longer asks for it.
//	(l) No machine waits for itself, however long the chain.
//	(m) Long downloads do not change the order, and an endless one holds up nobody for ever; see downloads_test.go.
//	(n) A stop keeps from a machine only what may break it.
//	(o) A renewed certificate reaches every sound machine, and retries no stopped change; see renewals_test.go.
//	(p) A machine gets a change only while it works in the earlier stages; see stages_test.go.
//	(q) A bad change that is repeated takes no second canary, and a rollback ends it; see incidents_test.go.
//	(r) A good push reaches the healthy machines beside a broken learner, at worst after the advised hold.
//	(s) An operator who only obeys the printed advice gets past one troubled machine; see operator_test.go.

// limit is how many failed machines stop a change.
const limit = 3

func (w *world) checkRootAccepts(h *host, p *push, adopts bool) {
	require(h.matches(p.only), "(a) root refuses a push for other machines", h.id, p.name)
	for selector, number := range h.floors {
		require(number <= p.number || !h.matches(selector), "(a) root refuses an older push", h.id, p.name)
	}
	if adopts {
		hasFiles := h.good != nil && h.good.push.files == p.files && !h.rebootDue && !h.failed
		require(hasFiles, "(a) root refuses to adopt a push", h.id, p.name)
	}
}

// checkBasis compares the plan with those for single machines, from which the status comes.
func (w *world) checkBasis() {
	basis := w.plan.Basis()
	for m := range basis.View.Members() {
		checkDeployment(&m)
		single := basis.For(&m, w.plan.Observations())
		state, cause := single.StateOf(&m)
		wantState, wantCause := w.plan.StateOf(&m)
		same := state == wantState && cause == wantCause && single.DeferralOf(m.ID) == w.plan.DeferralOf(m.ID)
		require(same, "a machine's status differs from the plan", m.ID, cause, wantCause)
	}
}

func (w *world) checkGrant(h *host, attempt fleet.Attempt) {
	require(!h.held && !h.heldLocally && !w.paused && !h.away, "(c) a held, paused or offline machine starts", h.id)
	if !attempt.Adopt {
		w.checkAnswer(h, attempt)
		w.checkOrder(h, attempt)
		w.checkStages(h, attempt)
		w.checkCanaryStaysStopped(h, attempt)
		w.checkRenewalMayStart(h, attempt)
		if !w.isRenewing(h) {
			w.checkRetry(h, attempt)
		}
	}
	if !h.voter || attempt.Adopt {
		return
	}
	for _, other := range w.hosts {
		applies := other.attempt != 0 && !w.member(other).Deployment.Adopt
		require(!other.voter || !applies, "(c) two voters apply at once", h.id, other.id)
		require(!other.voter || !other.away, "(c) a voter applies while another is offline", h.id, other.id)
	}
}

// checkRun is called before h starts r.
func (w *world) checkRun(h *host, r *run) {
	w.checkTarget(h, r)

	// h may overtake a canary that is back at the gate, and has not rebooted yet.
	// The step that lets h start may also give that canary a newer push than the one for which it waits to reboot.
	for _, other := range w.hosts {
		if other == h || !other.rebootDue {
			continue
		}

		ranksBefore := h.rebootDue || h.matches(r.push.policy.Canary) || (other.voter && !h.voter)
		isInEarlierStage := w.stagesAfter(h) > w.stagesAfter(other)
		hasNewerPush := other.last != nil && w.member(other).Deployment.AttemptPush > other.last.push.number
		passedGateWithH := !other.started && other.grantedAt == h.grantedAt && (hasNewerPush || isInEarlierStage)
		if (other.attempt == 0 || passedGateWithH) && (ranksBefore || isInEarlierStage) {
			w.excuse(other, nil)
		}
	}
	if h.failed { // It costs nothing to try there.
		return
	}

	for _, c := range r.carried {
		hadFiles := c.isPush() && h.good != nil && h.good.push.files == r.push.files
		repeats := h.rebootDue && h.last.has(c) && h.last.kind == r.kind
		at := slices.IndexFunc(w.victims[c], func(v victim) bool { return v.id == h.id })
		isVictim := at >= 0
		if isVictim { // Only the attempt that gets a result counts.
			w.victims[c] = slices.Clone(w.victims[c])
			w.victims[c][at].limited = r.push.limited
		}
		if !w.breaks(c, r.kind) || hadFiles || repeats || isVictim {
			continue
		}

		// A resume forgets the victims. One of them that gets c again is still no second machine.
		hasFailedWithIt := slices.ContainsFunc(w.failedRuns, func(s failedRun) bool {
			return s.id == h.id && slices.Contains(s.run.carried, c) && w.isBad(s.run)
		})
		for _, earlier := range w.victims[c] {
			// A victim that has no result yet may have moved on to the limited key's push, and put that off.
			other := w.host(earlier.id)
			if w.skips(h, other) || (other != nil && w.skips(other, h)) {
				continue
			}
			hasMovedOn := other != nil && other.rebootDue && w.pushes[w.member(other).Deployment.AttemptPush-1].limited
			protects := !(earlier.limited || hasMovedOn) || w.isWithinLimit(h)
			// Machines need not start in the order of their grants. If h got its grant first, with the limited key's
			// push, a machine outside of that key's limit did not have to wait for h.
			overtookH := r.push.limited && earlier.grantedAt >= h.grantedAt && other != nil && !w.isWithinLimit(other)
			// After the first canary, the canaries of the other kinds go at the same time.
			wasUnknown := earlier.failedAt == 0 || earlier.failedAt > h.grantedAt
			isOwnCanary := w.flaws[c] != "all" && earlier.kind != r.kind && (wasUnknown || earlier.isLate)
			require(!protects || overtookH || hasFailedWithIt || isOwnCanary,
				"(b) a bad change reaches two machines", c.name, earlier.id, h.id)
		}
		next := victim{id: h.id, limited: r.push.limited, kind: r.kind, grantedAt: h.grantedAt}
		next.isLate = w.wentAhead[w.contentOf(c)]
		w.victims[c] = append(slices.Clip(w.victims[c]), next)
	}
}

// contentOf returns the first push of the same files if c is a push, and otherwise c.
func (w *world) contentOf(c change) change {
	if at := slices.IndexFunc(w.pushes, func(p *push) bool { return p.change == c }); at >= 0 {
		return w.pushes[w.pushes[at].files-1].change
	}
	return c
}

// noteFailure records that the leader learns of h's failure now.
func (w *world) noteFailure(h *host) {
	for c, victims := range w.victims {
		if at := slices.IndexFunc(victims, func(v victim) bool { return v.id == h.id && v.failedAt == 0 }); at >= 0 {
			w.victims[c] = slices.Clone(victims)
			w.victims[c][at].failedAt = w.now
		}
	}
}

// noteGoingAhead records the changes that are bad for some machines, and work on two others of the last stage.
func (w *world) noteGoingAhead() {
	for c, flaw := range w.flaws {
		if !strings.Contains(flaw, "=") {
			continue
		}
		c = w.contentOf(c)
		kinds := map[string]int{}
		for _, h := range w.hosts {
			hasIt := h.good != nil && (h.good.has(c) || w.contentOf(h.good.push.change) == c)
			if hasIt && w.stagesAfter(h) == 0 {
				kinds[h.good.kind]++
				w.wentAhead[c] = w.wentAhead[c] || kinds[h.good.kind] > 1
			}
		}
	}
}

// isWithinLimit reports whether the limited key has pushed anything for h.
func (w *world) isWithinLimit(h *host) bool {
	return slices.ContainsFunc(w.state.View().Rollout().Pushes, func(p fleet.Push) bool { return p.Limited }) &&
		h.matches(staging)
}

// checkSkipsReady is called if h's attempt does not ask ready.
func (w *world) checkSkipsReady(h *host, known *fleet.Deployment) {
	if h.grantedAt < w.now { // The order was complete before the latest commands.
		return
	}
	carriesIt := slices.ContainsFunc(known.Carried, func(part fleet.Part) bool {
		return w.state.View().NameOfChange(part.Change) == h.urgent.name
	})
	require(carriesIt, "(h) ready is skipped for a change that did not ask for it", h.id)
}

// checkWaits follows each machine's wait to its end.
func (w *world) checkWaits() {
	for _, h := range w.hosts {
		chain := []string{h.id}
		for id := w.plan.Behind(h.id); id != ""; id = w.plan.Behind(id) {
			require(!slices.Contains(chain, id), "(l) machines wait for each other", chain)
			chain = append(chain, id)
		}
	}
}

// checkAtRest is called when nothing moves any more.
func (w *world) checkAtRest() {
	w.checkVerdicts()
	w.checkAdvice()
	w.checkUpgradesEnd()
	w.checkRenewals()
	w.checkEndlessDownloads()

	for _, h := range w.hosts {
		w.checkStops(h)
		_, cause := w.plan.StateOf(new(w.member(h)))
		require(!h.wasReset || !strings.Contains(cause, "losing"), "(d) a disk that was reset must wait", h.id)
	}
}

// checkStops checks that there is a reason for each label and secret that a stop keeps from h.
func (w *world) checkStops(h *host) {
	target := w.plan.Target(new(w.member(h)))
	for _, stopped := range w.plan.LeftOut(h.id) {
		name := w.state.View().NameOfChange(stopped)
		inputs := w.wanted(h).inputs
		at := slices.IndexFunc(inputs, func(c change) bool { return c.name == name })
		if at < 0 || inputs[at].isRemoval() || (stopped.Kind != fleet.OfLabel && stopped.Kind != fleet.OfSecret) {
			continue
		}
		c := inputs[at]
		require(!h.lostGood.has(c), "(n) a machine does not get back what it has lost", h.id, name)
		if target == nil {
			continue
		}

		files := w.pushes[target.Number-1].files
		isReason := func(failed failedRun) bool {
			isRelated := func(other change) bool { return other.family() == c.family() }
			r := failed.run
			dueToOtherFiles := r.push.files != files && r.has(c) && w.runsWell(c, r.kind, files)
			return slices.ContainsFunc(r.carried, isRelated) && !dueToOtherFiles
		}
		require(slices.ContainsFunc(w.failedRuns, isReason), "(n) a bad push stops another change", h.id, name)
	}
}

// runsWell reports whether a healthy machine of a kind has c with these files.
func (w *world) runsWell(c change, kind string, files int) bool {
	return slices.ContainsFunc(w.hosts, func(h *host) bool {
		isHealthy := !h.failed && !h.drifted && !h.rebootDue && h.attempt == 0
		return isHealthy && h.good.has(c) && h.good.kind == kind && h.good.push.files == files
	})
}

// excuse stops counting h as a victim of its last run, apart from the changes that break next too. next may be nil.
func (w *world) excuse(h *host, next *run) {
	for c, victims := range w.victims {
		if !next.has(c) || !w.breaks(c, next.kind) {
			w.victims[c] = slices.DeleteFunc(slices.Clone(victims), func(v victim) bool { return v.id == h.id })
		}
	}
}

// isSuspect reports whether an attempt with c, or with another value of its label, has had a failure that concerns h.
// What fails under the limited key concerns only the machines within its limit, and later stages.
// c is also suspect while a machine is unhealthy with it.
func (w *world) isSuspect(h *host, c change) bool {
	isUnhealthyWithIt := func(other *host) bool {
		isUnhealthy := other.saidUnhealthy && other.good != nil
		return isUnhealthy && (other.good.has(c) || w.contentOf(other.good.push.change) == w.contentOf(c))
	}
	return slices.ContainsFunc(w.hosts, isUnhealthyWithIt) || slices.ContainsFunc(w.failedRuns, func(s failedRun) bool {
		isNear := h.matches(staging) || s.id == h.id || w.precedes(w.host(s.id), h)
		concerns := !s.run.push.limited || isNear
		isRelated := func(other change) bool { return other.family() == c.family() }
		return concerns && slices.ContainsFunc(s.run.carried, isRelated)
	})
}

// mayWait reports whether h lacks a suspect change that cannot be left out.
func (w *world) mayWait(h *host) bool {
	hasNoPushToKeep := h.good == nil || !h.matches(h.good.push.only) || h.rebootDue
	return slices.ContainsFunc(w.lacks(h), func(c change) bool {
		return w.isSuspect(h, c) && (w.isEssential(h, c) || (c.isPush() && hasNoPushToKeep))
	})
}

// isEssential reports whether h has nothing to keep in place of c, which it lacks.
func (w *world) isEssential(h *host, c change) bool {
	s := w.secrets[strings.TrimPrefix(c.name, "secret:")]
	comesWithLabel := s != nil && strings.Contains(s.to, "=") && !h.good.has(change{name: s.to})
	return c.isLabel() || c.isRemoval() || h.good == nil || comesWithLabel || (c.isUpgrade() && !h.hasAnswer)
}

// checkVerdicts compares the verdicts on the latest commands with the machines. The fleet must be at rest.
func (w *world) checkVerdicts() {
	for _, o := range w.orders[max(len(w.orders)-3, 0):] {
		verdict := w.plan.Verdict(o.question)
		result := verdict.Result()
		w.note("  %s: result %d, %s %v %s", o.text, result, verdict.Progress, verdict.Counts, verdict.Why)

		concerned, missing, mayFail := 0, 0, w.paused
		for _, h := range w.hosts {
			c, needed := o.needs(w, h)
			if !needed {
				continue
			}
			concerned++
			mayFail = mayFail || h.failed || h.drifted || w.isSuspect(h, c) || w.mayWait(h)
			mayFail = mayFail || (h.away && (h.attempt != 0 || w.member(h).Deployment.Unhealthy != ""))
			mayFail = mayFail || (h.good == nil && h.granted) || (h.rebootDue && h.cannotReboot) || h.isBlocked()
			mayFail = mayFail || (!w.leaderHasHelper() && w.member(h).Provision.LastError != "")
			if !h.good.has(c) && !h.away && !h.held && h.problem != "optout" {
				missing++
				require(result != planner.Success, "(g) a change succeeds although a machine lacks it", o.text, h.id)
			}
		}

		explained := verdict.Why != "" || slices.ContainsFunc(w.hosts, (*host).isHanging)
		require(result != planner.Unfinished || explained, "(g) a command waits for no stated reason", o.text)
		mayFail = mayFail || concerned < total(verdict) // A later command has replaced it somewhere.
		mayFail = mayFail || concerned == 0             // Its machines were removed or relabelled.
		require(result != planner.Failure || mayFail, "(g) a good change fails", o.text, verdict.Why)
		require(result != planner.Later || missing > 0 || w.hasAbsentees(), "(g) a finished change is not done", o.text)
	}
}

func (w *world) hasAbsentees() bool {
	return slices.ContainsFunc(w.hosts, func(h *host) bool {
		isOff := h.away || h.held || h.problem == "optout"
		return isOff || h.notReady || h.inUse || h.helperTrouble != "" || h.upgrade.name != ""
	})
}

// isBlocked reports whether h has a problem that a person must fix.
func (h *host) isBlocked() bool {
	return h.absence != "" || h.problem != "" || h.helperTrouble == "helperfails" || h.isHanging()
}

// total returns how many hosts a verdict counts. Only the bystander is skipped.
func total(verdict planner.Verdict) (machines int) {
	for _, count := range verdict.Counts {
		machines += count
	}
	return machines - verdict.Counts[planner.OutcomeSkipped]
}

// endings are the checks that end a random sequence.
var endings map[string]func(*world)

func init() {
	endings = map[string]func(*world){
		"healing": (*world).checkHealing, "urgent": (*world).checkUrgentPush, "promotion": (*world).checkPromotion,
		"advice": (*world).followAdvice, "skips": (*world).checkSkipsEndWaits,
	}
}

func (w *world) bringAllBack() {
	w.play("back all; unpause")
	if w.helper != "" {
		w.helper = "all"
	}
	for _, h := range w.hosts {
		if h.held {
			w.happenTo(h, "release")
		}
	}
}

// behind returns the machines that are off their target.
func (w *world) behind() []*host {
	return slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return !h.failed && len(w.lacks(h)) == 0 })
}

// replaceOneBadChange reports whether there was one that a machine should get.
func (w *world) replaceOneBadChange() bool {
	for _, h := range w.hosts {
		r := w.wanted(h)
		for _, c := range r.changes() {
			switch name := c.family().name; {
			case w.flaws[c] == "" || w.flaws[c] == "ok":
				continue
			case c.isPush():
				w.play("push " + r.push.only + " ok")
			case c.isUpgrade():
				w.play("noupgrade; run")
			case c.isLabel():
				w.play(fmt.Sprintf("label %s %s=fine", h.id, name))
			case c.isRemoval():
				w.play("secret " + name[len("secret:"):len(name)-1] + " all ok")
			default:
				name = name[len("secret:"):]
				w.play("secret " + name + " " + w.secrets[name].to + " ok")
			}
			return true
		}
	}
	return false
}

// needsAPerson reports whether a machine has failed through a fault of its own, or can no longer end its failure.
func (w *world) needsAPerson() bool {
	return slices.ContainsFunc(w.failedRuns, func(s failedRun) bool {
		h := w.host(s.id)
		if h == nil || h.kind() != s.run.kind || h.wasTroubled || h.wasSpared {
			return true
		}
		return slices.ContainsFunc(s.run.carried, func(c change) bool {
			isWanted := func(h *host) bool { return w.wanted(h).has(c) }
			return !isWanted(h) && slices.ContainsFunc(w.hosts, isWanted)
		})
	})
}

func (w *world) checkHealing() {
	w.bringAllBack()
	w.play("noupgrade")
	for w.replaceOneBadChange() {
	}
	w.play("wait")
	isExplained := w.needsAPerson() || slices.ContainsFunc(w.behind(), w.awaitsStage)
	require(len(w.behind()) == 0 || isExplained, "(d) machines are stuck for no known reason", idsOf(w.behind()))

	// Each round may let a change reach one more stage.
	for round := 0; len(w.behind()) > 0; round++ {
		require(round < 50, "(d) the advice does not end a wait", idsOf(w.behind()))
		w.resumeAll()

		// A machine does not retry for ever, or after a reboot. Its failure then delays only the later stages.
		for _, h := range slices.DeleteFunc(w.behind(), w.awaitsStage) {
			require(h.failed && h.wasTroubled, "(d) a machine is stuck, and the status names no resume", h.id)
		}
		w.play("apply failed; run")

		if !w.applyAsAdvised() {
			skip := w.skip()
			require(skip == "" || w.mayNeedSkip(), "(d) a healthy fleet needs a skip", skip)
			require(skip != "" || len(w.behind()) == 0, "(d) apply does not help", idsOf(w.behind()))
		}
		w.play("wait")
	}
}

// resumeAll resumes what the status names, until nothing is stopped, or a failed machine's fix waits for a stage.
func (w *world) resumeAll() {
	var resumed []string
	for names := w.resumable(); len(names) > 0; names = w.resumable() {
		if slices.Contains(resumed, names[0]) {
			require(slices.ContainsFunc(w.choose("failed"), w.awaitsStage), "(d) resume does not help", names[0])
			return
		}
		resumed = append(resumed, names[0])
		w.resume(names[0])
		w.play("wait")
	}
}

// applyAsAdvised runs the first apply command that the status suggests, and reports whether there was one.
func (w *world) applyAsAdvised() bool {
	for _, verdict := range w.plan.Changes() {
		if id, found := strings.CutPrefix(verdict.Remedy, "pacectl apply "); found {
			w.play("apply " + id)
			return true
		}
	}
	return false
}

// hasFailure reports whether the fleet counts a failure of h against c.
func (w *world) hasFailure(h *host, c change) bool {
	v := w.state.View()
	return slices.ContainsFunc(v.Rollout().Failures, func(f fleet.Failure) bool {
		return f.ID == h.id && v.NameOfChange(f.Change) == c.name
	})
}

func (w *world) checkUrgentPush() {
	w.bringAllBack()
	w.play("wait")
	before := w.clone()
	w.play("push all ok; run")
	urgent := w.pushes[len(w.pushes)-1]

	// The push may share its first attempt with a bad change that was not known to break that machine.
	// The machine had not tried it, another bad change got the blame, or an operator has resumed it.
	for seen := len(before.failedRuns); slices.Contains(w.resumable(), urgent.name); {
		shared := slices.ContainsFunc(w.failedRuns[seen:], func(s failedRun) bool {
			old := before.host(s.id)
			return slices.ContainsFunc(s.run.carried, func(c change) bool {
				wasKnown := old.failed && old.last.has(c) && before.hasFailure(old, c)
				return w.breaks(c, s.run.kind) && !wasKnown
			})
		})
		require(shared, "(e) a good push is blamed")
		seen = len(w.failedRuns)
		w.resume(urgent.name)
		w.play("run")
	}

	for _, h := range w.hosts {
		waits := slices.ContainsFunc(w.lacks(h), func(c change) bool {
			return c != urgent.change && w.isSuspect(h, c) && w.isEssential(h, c)
		})
		isBroken := h.failed && w.isBad(h.last) && h.last.push == urgent
		waits = waits || w.awaitsStage(h)
		require(h.good.has(urgent.change) || isBroken || waits, "(e) a good push is blocked", h.id)
	}
}

// checkPromotion checks that files which work in staging still get a canary in production.
func (w *world) checkPromotion() {
	w.bringAllBack()
	w.play("label all role=web; push env=staging ok; run")
	if len(w.behind()) > 0 || w.pushes[len(w.pushes)-1].only != "env=staging" {
		return
	}

	w.play("repush all 1; away env=prod; apply env=staging; join late env=staging role=web; run; back all")
	promoted := w.pushes[len(w.pushes)-1]
	for moves := true; moves; {
		moves = w.tick(true)
		tried := slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool {
			return h.matches("env=staging") || !h.last.has(promoted.change)
		})
		working := slices.ContainsFunc(tried, func(h *host) bool { return h.good.has(promoted.change) })
		require(working || len(tried) < 2, "(b) production has no canary", idsOf(tried))
	}
}
