package planner_test

import (
	"cmp"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/planner"
	"pace-node/internal/planner/downloads"
	"pace-node/internal/queue"
)

// This file has what the world's leader does besides the plan, as the packages rollout and provision would:
// it gathers the observations, watches the time of attempts, and asks the helper.

func (w *world) since(at int64) time.Duration { return time.Duration(w.now-at) * time.Second }

func (w *world) observe() planner.Observations {
	observed := planner.Observations{
		Leader: w.leader, Now: w.now, Helper: w.leaderHasHelper(), Age: w.since(max(w.pushedAt, w.electedAt)),
		Spreading: w.spreading, Contacts: make(map[string]planner.Contact, len(w.hosts)),
		Silent: map[string]time.Duration{}, StaleEpoch: map[string]bool{}, Clones: map[string]bool{},
		Unheard: map[string]bool{}, Usual: w.usual, HelperUsable: w.leaderHasHelper(),
	}

	link := downloads.Wait{Site: "branch"}
	for _, h := range w.hosts {
		if h.thinLink && h.downloadTime() >= planner.LongDownload {
			link.Machines++
			observed.Sites = []downloads.Wait{link}
		}
		if h.unheard {
			observed.Unheard[h.id] = true
		}
		if !h.away {
			observed.Contacts[h.id] = w.contactWith(h)
			continue
		}

		observed.Settling = w.now-w.electedAt <= 2*tickSeconds
		if !h.voter && h.absence == "" && h.attempt == 0 { // An earlier leader has noted that this learner is off.
			observed.Away = with(observed.Away, h.id, true)
		}
		if h.voter && h.absence == "" {
			observed.LostVoters = with(observed.LostVoters, h.id, true)
		}
		if h.attempt != 0 {
			observed.Silent[h.id] = time.Minute
		}
		switch h.absence {
		case "clone":
			observed.Clones[h.id] = true
		case "stale":
			observed.StaleEpoch[h.id] = true
		case "deaf":
			observed.Contacts[h.id] = planner.Contact{Problem: "it does not follow this leader", StaleEpoch: true}
		}
	}

	observed.Contacts[bystander] = planner.Contact{Answers: true}
	w.noteInputs(observed)
	return observed
}

func (w *world) contactWith(h *host) planner.Contact {
	contact := planner.Contact{
		Answers: true, CanReboot: !h.cannotReboot, InUse: h.inUse, Has: h.stored,
		InApply:       h.attempt != 0 && h.started && !h.isSoaking(),
		DeferralEnded: !h.notReady && !(h.rebootDue && h.inUse),
		MayBeAble:     h.refusal() == "",

		// A push selects every host, so these must change nothing. The simulations have machines without a push.
		Withdrawn: 1, CannotWithdraw: h.problem == "fulldisk",
	}
	if h.boots == 0 {
		contact.Connected = time.Hour
	}
	if h.drifted || h.edited {
		contact.RepairableFor = time.Hour
	}
	if h.notReady {
		contact.Deferral = "a job is running"
	}
	if contact.InApply {
		contact.Activity = "running apply"
		contact.InPhase = w.since(h.grantedAt)
	}
	if h.problem == "fulldisk" {
		contact.Has = fleet.Bundle{}
		contact.Problem = "its disk is full"
		contact.BackingOff = len(w.pushes)%2 == 0 // Both occur, and neither changes while the fleet is at rest.
	}

	if h.thinLink {
		contact.Site = "branch"
	}
	contact.Status = h.status()
	return contact
}

// noteInputs adds the planner's inputs that are set to w.seen.
func (w *world) noteInputs(observed planner.Observations) {
	if w.seen == nil || w.now%(8*tickSeconds) != 0 { // A sample is enough, and reflection is slow.
		return
	}

	inputs := []any{observed, w.pushes[len(w.pushes)-1].policy}
	for _, contact := range observed.Contacts {
		inputs = append(inputs, contact)
	}
	for _, input := range inputs {
		for name, isSet := range fieldsOf(input) {
			w.seen[name] = w.seen[name] || isSet
		}
	}
}

// noteAttempt adds the kinds of change that an attempt carries to w.seen.
func (w *world) noteAttempt(attempt fleet.Attempt) {
	if w.seen != nil {
		for _, part := range attempt.Carried {
			w.seen[nameOfKind(part.Kind)] = true
		}
	}
}

func nameOfKind(kind fleet.ChangeKind) string { return fmt.Sprint("a change of kind ", kind) }

// fieldsOf yields the name of each field of a struct, and whether it is set.
func fieldsOf(input any) iter.Seq2[string, bool] {
	return func(yield func(string, bool) bool) {
		value := reflect.ValueOf(input)
		for _, field := range reflect.VisibleFields(value.Type()) {
			content := value.FieldByIndex(field.Index)
			isEmpty := content.IsZero() || (content.Kind() == reflect.Map && content.Len() == 0)
			if !yield(value.Type().Name()+"."+field.Name, !isEmpty) {
				return
			}
		}
	}
}

// overdue returns a report for each attempt that now takes too long.
func (w *world) overdue() (reports []fleet.Report) {
	running := map[string]time.Duration{}
	for _, h := range w.hosts {
		if h.isHanging() {
			running[h.id] = w.since(h.grantedAt)
		}
	}

	for _, m := range planner.Overdue(w.state.View(), running) {
		w.suspect(w.host(m.ID))
		reports = append(reports, fleet.Report{ID: m.ID, Attempt: m.Deployment.Attempt, State: fleet.AttemptOverdue})
	}
	return reports
}

// helped is a host's relation to the helper.
type helped struct {
	helperTrouble string // helperfails or helperdefers
	helperTicks   int    // how long the helper has worked on its answer
	hasAnswer     bool   // for its present labels
	certificate   int64  // when its stored certificate ends; 0 until its first renewal

	wish      change // the upgrade that the helper would name, if it were asked now
	upgrade   change // the one that the leader has requested
	installed change

	stoppedBy []fleet.Change // the stopped changes that it waits for
	mustAsk   bool           // one of those has gone on, and the helper has not been asked since
}

func (w *world) leaderHasHelper() bool {
	return w.helper == "all" || (w.helper == "some" && w.leader != "v2")
}

func upgradeOf(c change) fleet.Change {
	return fleet.Change{Kind: fleet.OfUpgrade, Value: strings.TrimPrefix(c.name, "upgrade:")}
}

// wishUpgrade makes the helper name a new version for some hosts, and has it run for them.
func (w *world) wishUpgrade(hosts []*host, flaw string) {
	w.serial++
	c := change{name: fmt.Sprint("upgrade:", w.serial)}
	w.flaws[c] = flaw
	for _, h := range hosts {
		h.wish = c
		w.askHelper(h)
	}
}

// install completes the upgrade of h's last success.
func (h *host) install() {
	if at := slices.IndexFunc(h.good.inputs, change.isUpgrade); at >= 0 {
		h.installed = h.good.inputs[at]
	}
}

func (w *world) askHelper(h *host) {
	if w.leaderHasHelper() {
		record := w.member(h).Provision
		record.Asked, record.Due = true, 0
		w.commit(fleet.SetProvision{ID: h.id, Provision: record})
	}
}

// runHelper runs the helper for each host that needs it, and reports whether that has changed anything.
func (w *world) runHelper() (moves bool) {
	if !w.leaderHasHelper() || w.paused {
		return false
	}

	moves = w.renewDue()
	for _, h := range w.hosts {
		m := w.member(h)
		old := m.Provision
		needsRun := old.ConfigDigest == "" || old.Asked || old.Attempts > 0 || m.HelperRevision() > old.HelperRevision
		if h.away || !needsRun {
			continue
		}
		if h.helperTicks++; h.slow && h.helperTicks < 3 {
			moves = moves || old.Attempts == 0 || m.HelperRevision() > old.TriedHelperRevision
			continue
		}

		before := w.state.View().Revision()
		if record := w.answer(h, &m); !reflect.DeepEqual(record, old) {
			w.note("    helper for %s: %s", h.id, queue.LastOutcome(record))
			w.commit(fleet.SetProvision{ID: h.id, Provision: record})
			h.helperTicks = 0
		}
		moves = moves || w.state.View().Revision() != before
	}
	return moves
}

// answer acts on the helper's answer for h, and returns the queue's new record.
func (w *world) answer(h *host, m *fleet.Member) fleet.Provision {
	record := m.Provision
	record.TriedHelperRevision = m.HelperRevision()
	record.Attempts, record.Due, record.LastError = 1, 1, ""
	h.mustAsk = false

	wantsUpgrade := h.wish.name != "" && h.wish != h.installed
	outcome := queue.Deferred
	switch {
	case h.helperTrouble == "helperfails":
		outcome, record.LastError = queue.Error, "the helper failed"
	case h.helperTrouble == "helperdefers":
	case wantsUpgrade && h.refusal() != "":
		outcome, record.LastError = queue.Error, "cannot upgrade"
	case wantsUpgrade:
		if m.Deployment.Upgrade != upgradeOf(h.wish).Value && !h.held {
			w.commit(fleet.SetUpgrade{ID: h.id, Version: upgradeOf(h.wish).Value})
			w.setUpgrade(h, h.wish)
			h.urgent = change{}
		}
	default:
		if h.upgrade.name != "" {
			w.commit(fleet.SetUpgrade{ID: h.id})
		}
		w.setUpgrade(h, change{})
		h.hasAnswer = true
		outcome = queue.Provisioned
		tried := record.TriedHelperRevision
		record = fleet.Provision{ConfigDigest: "digest", HelperRevision: tried, TriedHelperRevision: tried}
		record.LastSuccess = m.Provision.LastSuccess
		record.Certificate = m.Provision.Certificate
	}

	record.Outcomes = []fleet.ProvisionResult{{Result: string(outcome)}}
	return record
}

// setUpgrade replaces the upgrade that the leader wants on h. One that it wants nowhere starts afresh.
func (w *world) setUpgrade(h *host, c change) {
	old := h.upgrade
	h.upgrade = c
	if !w.isRequested(old.name) {
		delete(w.victims, old)
	}
}

// isRequested reports whether some host has yet to install the upgrade with this name.
func (w *world) isRequested(name string) bool {
	lacksIt := func(h *host) bool { return h.upgrade.name == name && h.installed != h.upgrade }
	return slices.ContainsFunc(w.hosts, lacksIt)
}

// noteStops notices the hosts whose stopped change goes on.
func (w *world) noteStops() {
	if w.helper == "" {
		return
	}

	for _, h := range w.hosts {
		m := w.member(h)
		stopped := w.plan.LeftOut(h.id)
		for _, c := range h.stoppedBy {
			isTarget := c == fleet.PushChange(w.newestFor(h).number) || slices.Contains(m.Deployment.Pending, c)
			goesOn := isTarget && !slices.Contains(stopped, c) && !w.hasFailedWithOtherFiles(&m, c)
			if goesOn && !h.failed && h.attempt == 0 {
				h.mustAsk = true
			}
		}

		h.stoppedBy = nil
		if h.attempt == 0 { // Otherwise it is not one of those that wait.
			h.stoppedBy = stopped
		}
	}
}

// hasFailedWithOtherFiles reports whether c may go on for m although its stop has not ended. m then asks the helper as
// little as for any other push during a stop.
func (w *world) hasFailedWithOtherFiles(m *fleet.Member, c fleet.Change) bool {
	target := w.plan.Target(m)
	return target != nil && slices.ContainsFunc(w.state.View().Rollout().Failures, func(f fleet.Failure) bool {
		return f.Change.Family() == c.Family() && f.FilesPush != target.FilesPush
	})
}

// checkAnswer is called when h is granted an attempt that runs scripts.
func (w *world) checkAnswer(h *host, attempt fleet.Attempt) {
	if !w.leaderHasHelper() {
		return
	}
	upgrades := slices.Contains(fleet.ChangesOf(attempt.Carried), upgradeOf(h.upgrade))
	hasUpgraded := h.upgrade.name != "" && h.good.has(h.upgrade)
	require(h.hasAnswer || upgrades || hasUpgraded, "(k) apply starts without the helper's answer", h.id)
	require(!h.mustAsk, "(k) apply starts with an answer from before the stop", h.id)
}

func (w *world) checkUpgradesEnd() {
	for _, verdict := range w.plan.Changes() {
		name := verdict.Change
		require(!strings.HasPrefix(name, "upgrade:") || w.isRequested(name), "(k) a withdrawn upgrade stays", name)
	}
}

const soakTicks = 5

func (h *host) isSoaking() bool { return h.soaks && h.ticksLeft <= soakTicks && !h.hangs }

// timesOut reports whether the executor ends the script of h, which has started.
func (w *world) timesOut(h *host) bool {
	push := cmp.Or(w.state.View().Rollout().Push(h.last.push.number), &fleet.Push{})
	return h.hangs && !h.frozen && w.since(h.grantedAt) >= cmp.Or(push.Timeout, signed.DefaultTimeout)
}

// hear returns what the leader learns from h in one tick, as package rollout would report it.
func (w *world) hear(h *host) []fleet.Report {
	m := w.member(h)
	known := &m.Deployment
	if h.away {
		if h.attempt == 0 || known.State == fleet.AttemptMissing {
			return nil
		}
		if h.silentFor++; h.silentFor < silentTicks {
			return nil
		}
		w.suspect(h)
		return []fleet.Report{{ID: h.id, Attempt: h.attempt, State: fleet.AttemptMissing}}
	}

	h.silentFor, h.unheard = 0, false
	if h.heldLocally != known.LocalHold.On {
		w.commit(fleet.SetLocalHold{ID: h.id, Hold: fleet.Hold{On: h.heldLocally}})
	}

	switch {
	case h.attempt != 0 && !h.started:
		return w.start(h)
	case h.attempt != 0:
		if !h.hangs {
			h.ticksLeft--
		}
		if w.timesOut(h) {
			h.rebootDue = false
			return w.finish(h)
		}
		if h.ticksLeft == 0 || (h.isSoaking() && planner.IsRolledBack(w.state.View(), &m)) {
			return w.finish(h)
		}
		if known.State == fleet.AttemptMissing {
			return []fleet.Report{{ID: h.id, Attempt: h.attempt, State: fleet.AttemptRunning}}
		}
	case h.good == nil && known.State == fleet.AttemptApplied:
		return []fleet.Report{{ID: h.id, Attempt: known.Attempt, Boot: h.boot()}}
	case h.refusal() != known.Unable:
		h.noteHealth(known, known.Unhealthy)
		return []fleet.Report{{ID: h.id, Unable: h.refusal(), Unhealthy: known.Unhealthy, Drift: known.Drift}}
	case (h.health() != known.Unhealthy || h.drift() != known.Drift) && known.HasBundle():
		h.noteHealth(known, h.health())
		spreads := func(part fleet.Part) bool { return w.spreading[part.Family()] != 0 }
		news := fleet.Report{ID: h.id, Unable: h.refusal(), Unhealthy: h.health(), Drift: h.drift()}
		if news.Spreading = h.drifted && slices.ContainsFunc(known.Carried, spreads); news.Spreading {
			w.suspect(h)
		}
		return []fleet.Report{news}
	}
	return nil
}
