package planner_test

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// This file is a small world around the real state machine and planner: a leader, and machines that run scripts.
// The world keeps its own records of what ran, and the checks read only those. Time passes in ticks.
// commands_test.go has what can happen in it, leader_test.go what the leader knows and does besides the plan,
// downloads_test.go how bundles arrive, and checks_test.go what must hold.

// change is something that scripts get. name is how pacectl shows it.
type change struct {
	name    string
	version int // of a secret
}

func (c change) isPush() bool    { return c.name[0] == '#' }
func (c change) isLabel() bool   { return !c.isPush() && !strings.Contains(c.name, ":") }
func (c change) isRemoval() bool { return strings.HasSuffix(c.name, "-") }

func (c change) isUpgrade() bool { return strings.HasPrefix(c.name, "upgrade:") }

// isOptional reports whether c is a secret's value, an apply command or an upgrade.
func (c change) isOptional() bool { return !c.isPush() && !c.isLabel() && !c.isRemoval() }

// family is the same for all values of a label.
func (c change) family() change {
	if c.isLabel() {
		c.name, _, _ = strings.Cut(strings.TrimSuffix(c.name, "-"), "=")
	}
	return c
}

func labelChange(key, value string) change {
	if value == "" {
		return change{name: key + "-"}
	}
	return change{name: key + "=" + value}
}

type push struct {
	change
	number  int
	only    string // a selector of one word
	files   int    // the number of the first push of them
	reboots bool
	large   bool // it has large files, so every download is long
	limited bool // the key "ci" has signed it, which is limited to staging
	policy  fleet.Policy
}

func (p *push) bundle() fleet.Bundle {
	bundle := fleet.Bundle{Serial: int64(p.number)}
	if p.large {
		bundle.LargeSize = largeSize
	}
	return bundle
}

type secret struct {
	change
	to string
}

// run is one run of a bundle's scripts.
type run struct {
	push    *push
	kind    string // of its machine
	secrets map[string]*secret
	inputs  []change // labels, secrets, removals, the latest apply command and the upgrade
	carried []change // what was new on its machine

	certificate int64 // the host's, when the run began
}

func (r *run) has(c change) bool {
	return r != nil && (r.push.change == c || slices.Contains(r.inputs, c))
}

// without returns a copy of r that lacks the input c. r may be nil.
func (r *run) without(c change) *run {
	if r == nil {
		return nil
	}
	rest := *r
	rest.inputs = slices.DeleteFunc(slices.Clone(r.inputs), func(other change) bool { return other == c })
	return &rest
}

// host is a machine. Its maps are replaced and never changed, so that a copy is independent.
type host struct {
	id      string
	voter   bool
	labels  map[string]string // "" for a removed one
	lost    map[string]change // the removal of each secret that a command has taken from it
	request change            // the latest apply command for it
	urgent  change            // its latest change, if that came with --now

	away, slow, sick, drifted bool
	edited                    bool // somebody has changed a placed file, which check does not notice
	notReady, inUse, held     bool // inUse defers a reboot
	heldLocally               bool
	cannotReboot              bool
	hangs                     bool   // its apply does not end by itself
	frozen                    bool   // nor does the timeout end it, as on a dead mount
	losesNetwork              bool   // that is how it is sick
	absence                   string // why it is away, if the leader knows: clone, stale or deaf
	problem                   string // why it cannot start: fulldisk, untrusting or optout
	unheard                   bool   // it has not answered since a recovery
	wasReset                  bool   // it has lost its bundle at a boot, and must get it again at once
	wasSpared                 bool   // after a shared failure, it may have run without a secret or request
	wasTroubled               bool   // it has failed through a fault of its own

	helped
	download
	witness

	boots     int
	stored    fleet.Bundle
	floors    map[string]int // the executor's highest serial for each selector
	good      *run           // the last success; nil if it has none, or has lost it
	lostGood  *run           // the success that it has lost, until it gets a label or succeeds again
	last      *run
	failed    bool
	failure   fleet.Report // its latest, until it starts again
	rebootDue bool
	suspended uint64 // the attempt that continues if somebody reboots it

	attempt    uint64 // 0 unless one is open
	started    bool
	ticksLeft  int
	soaks      bool // the last soakTicks of its attempt are a soak
	grantedAt  int64
	grantedAs  string // its kind at that time
	silentFor  int    // ticks
	skipsReady bool
	granted    bool // ever
}

func (h *host) matches(selector string) bool {
	key, value, isLabel := strings.Cut(selector, "=")
	return selector == "all" || selector == h.id || (isLabel && h.labels[key] == value)
}

// kind lists the labels that make a machine differ from others: its role, its env, and those that say yes.
func (h *host) kind() string {
	var words []string
	for _, key := range []string{"role", "env", "web", "db", "cache"} {
		if value := h.labels[key]; value != "" && value != "no" {
			words = append(words, key+"="+value)
		}
	}
	return strings.Join(words, " ")
}

func with[K comparable, V any](old map[K]V, key K, value V) map[K]V {
	next := map[K]V{}
	maps.Copy(next, old)
	next[key] = value
	return next
}

// failedRun is an attempt that has failed, or looked so to the leader.
type failedRun struct {
	id  string
	run *run
}

// victim is a sound machine that got a bad change.
type victim struct {
	id      string
	limited bool // it ran the limited key's scripts, so its failure does not protect the other machines

	kind      string
	grantedAt int64 // of the attempt with the bad change
	isLate    bool  // the change had gone ahead by then, so the failure protects only the machine's own kind
	failedAt  int64 // 0 until it has failed
}

type world struct {
	state            fleet.State
	now              int64
	leader           string
	spreading        map[fleet.Change]uint64
	usual            map[planner.Peers]time.Duration
	pushesAtElection int
	longestDownload  int // in ticks, of all that have ended
	paused           bool
	pushedAt         int64
	electedAt        int64
	helper           string        // which voters have one: "", "all", or "some", which is all but v2
	plan             *planner.Plan // the latest

	hosts      []*host
	pushes     []*push          // oldest first
	order      []string         // of the next pushes
	skipped    map[passage]bool // by an operator
	passed     map[passage]bool // the push worked in that stage when a newer one came
	wentAhead  map[change]bool  // it has worked on two machines of one kind in the last stage
	secrets    map[string]*secret
	latest     map[string]int    // the version of each secret's last value or removal
	flaws      map[change]string // selects the machines on which a change makes the scripts fail
	orders     []order
	serial     int
	victims    map[change][]victim
	failedRuns []failedRun
	waves      []int // how many machines started their scripts in each tick

	seen map[string]bool                  // the planner's inputs that were ever set; may be nil; all copies share it
	log  func(format string, args ...any) // may be nil

	// These are called when the scripts of a machine start, and when they fail. Both may be nil.
	onStart, onFailure func(*host)
}

func (w *world) clone() *world {
	next := *w
	next.hosts = nil
	for _, h := range w.hosts {
		next.hosts = append(next.hosts, new(*h))
	}
	next.pushes = slices.Clone(w.pushes)
	next.orders = slices.Clone(w.orders)
	next.failedRuns = slices.Clone(w.failedRuns)
	next.secrets = maps.Clone(w.secrets)
	next.flaws = maps.Clone(w.flaws)
	next.victims = maps.Clone(w.victims)
	next.wentAhead = maps.Clone(w.wentAhead)
	next.waves = nil
	return &next
}

func (w *world) note(format string, args ...any) {
	if w.log != nil {
		w.log(format, args...)
	}
}

// try commits a command, and returns why it was refused, or "".
func (w *world) try(c fleet.Payload) string {
	result, err := w.state.Apply(fleet.Command{Payload: c, At: w.now}.Encode())
	require(err == nil, "a command is unreadable", err)
	return result.Err
}

func (w *world) commit(c fleet.Payload) {
	refusal := w.try(c)
	require(refusal == "", "a command is refused", c, refusal)
}

func (w *world) host(id string) *host {
	if at := slices.IndexFunc(w.hosts, func(h *host) bool { return h.id == id }); at >= 0 {
		return w.hosts[at]
	}
	return nil
}

func (w *world) member(h *host) fleet.Member {
	m, _ := w.state.View().Member(h.id)
	return m
}

func (w *world) newestFor(h *host) *push {
	for _, p := range slices.Backward(w.pushes) {
		if h.matches(p.only) {
			return p
		}
	}
	return nil
}

// wanted returns what h would run if nothing were stopped.
func (w *world) wanted(h *host) *run {
	r := &run{push: w.newestFor(h), kind: h.kind(), secrets: map[string]*secret{}}
	for name, s := range w.secrets {
		if h.matches(s.to) {
			r.secrets[name] = s
		}
	}
	r.listInputs(h)
	return r
}

func (r *run) listInputs(h *host) {
	r.inputs = nil
	for key, value := range h.labels {
		r.inputs = append(r.inputs, labelChange(key, value))
	}
	for _, s := range r.secrets {
		r.inputs = append(r.inputs, s.change)
	}
	r.inputs = slices.AppendSeq(r.inputs, maps.Values(h.lost))
	if h.request.name != "" {
		r.inputs = append(r.inputs, h.request)
	}
	if h.upgrade.name != "" {
		r.inputs = append(r.inputs, h.upgrade)
	}
	slices.SortFunc(r.inputs, func(a, b change) int { return cmp.Compare(a.name, b.name) })
}

// changes returns all that r has.
func (r *run) changes() []change { return append([]change{r.push.change}, r.inputs...) }

// lacks returns the changes that h should have, and has not succeeded with.
func (w *world) lacks(h *host) []change { return slices.DeleteFunc(w.wanted(h).changes(), h.good.has) }

// breaks reports whether c makes the scripts fail on a kind of machine.
func (w *world) breaks(c change, kind string) bool {
	flaw := w.flaws[c]
	return flaw == "all" || (strings.Contains(flaw, "=") && strings.Contains(kind, flaw))
}

func (w *world) isBad(r *run) bool {
	return slices.ContainsFunc(r.changes(), func(c change) bool { return w.breaks(c, r.kind) })
}

const tickSeconds = 5

// tick lets the machines work, and then the leader take one step. It reports whether anything is moving.
// If prompt is false, the orders to apply arrive only in the next tick.
func (w *world) tick(prompt bool) (moves bool) {
	w.now += tickSeconds
	var reports []fleet.Report
	for _, h := range w.hosts {
		reports = append(reports, w.hear(h)...)
	}
	w.report(reports)
	overdue := w.overdue()
	w.report(overdue)

	w.plan = planner.New(w.state.View(), w.observe())
	w.checkBasis()
	w.checkWaits()
	w.noteStops()
	if observed := w.plan.Observations(); len(observed.Sites)+len(observed.Silent) > 0 {
		// These delays are over by the time of rest.
		w.checkAdvice()
	}
	w.checkPlaces()
	w.spreading, w.usual = w.plan.Spreading, w.plan.Usual
	downloads := w.stepDownloads()
	moves = len(reports)+len(overdue) > 0 || downloads || w.plan.Observations().Settling
	if len(w.plan.Grant) > 0 {
		w.commit(fleet.Grant{Attempts: w.plan.Grant, PlanRevision: w.state.View().Revision()})
		w.noteGoingAhead()
	}

	reports = nil
	for _, attempt := range w.plan.Grant {
		h := w.host(attempt.ID)
		w.note("    grant %+v", attempt)
		require(attempt.ID != bystander, "(j) a machine without a script applies nothing")
		w.noteAttempt(attempt)
		w.checkGrant(h, attempt)
		h.attempt, h.started, h.granted = w.state.View().Revision(), false, true
		h.grantedAt, h.grantedAs, h.wasReset = w.now, h.kind(), false
		h.skipsReady = new(w.member(h)).Deployment.SkipsReady()
	}
	for _, attempt := range w.plan.Grant {
		if prompt {
			reports = append(reports, w.start(w.host(attempt.ID))...)
		}
	}
	if wave := len(w.plan.Grant) - len(reports); wave > 0 {
		w.waves = append(w.waves, wave)
	}
	w.report(reports)

	helps := w.runHelper()
	works := func(h *host) bool { return h.attempt != 0 && h.silentFor < silentTicks && !h.isHanging() }
	return moves || helps || len(w.plan.Grant) > 0 || slices.ContainsFunc(w.hosts, works)
}

func (h *host) isHanging() bool { return h.hangs && h.attempt != 0 && h.started && !h.away }

// silentTicks is after how many ticks without an answer a machine is missing.
const silentTicks = 2

// settle ticks until nothing moves, and returns the number of ticks.
func (w *world) settle() (ticks int) {
	for ; w.tick(true); ticks++ {
		require(ticks < 1000, "(d) the fleet never comes to rest")
	}
	return ticks
}

func (w *world) report(reports []fleet.Report) {
	for chunk := range slices.Chunk(reports, fleet.MaxReports) {
		for _, r := range chunk {
			w.note("    %s: %s %s%s", r.ID, attemptStates[r.State], r.Error, r.Unhealthy)
			w.host(r.ID).noteReport(r)
		}
		w.commit(fleet.RecordReports{Reports: chunk})
	}
}

var attemptStates = map[fleet.AttemptState]string{
	fleet.NoAttempt: "news", fleet.AttemptRunning: "running", fleet.AttemptMissing: "missing",
	fleet.AttemptNotStarted: "not started", fleet.AttemptApplied: "applied", fleet.AttemptFailed: "failed",
	fleet.AttemptDeferred: "deferred", fleet.AttemptNeedsReboot: "needs a reboot",
	fleet.AttemptOverdue: "overdue", fleet.AttemptCutOff: "cut off",
}

// noteHealth ends a failed repair once check passes. A repair never reverts, so the executor still has the bundle.
func (h *host) noteHealth(known *fleet.Deployment, unhealthy string) {
	hasFailedRepair := known.Repair && known.State == fleet.AttemptFailed && known.HasBundle()
	if hasFailedRepair && unhealthy == "" {
		h.failed = false
	}
}

func (h *host) health() string {
	if h.drifted {
		return "check fails"
	}
	return ""
}

func (h *host) drift() string {
	if h.edited {
		return "/etc/motd"
	}
	return ""
}

func (h *host) refusal() string {
	switch h.problem {
	case "untrusting":
		return "it does not trust the key"
	case "optout":
		return fleet.OptedOut
	}
	return ""
}

func (h *host) boot() int64 { return int64(h.boots + 1) }

// suspect records that h looks broken, although its changes may be good.
func (w *world) suspect(h *host) {
	h.wasTroubled = true
	r := h.last
	if !h.started && (h.attempt != 0 || h.rebootDue) { // The leader knows only what it has granted.
		r = w.wanted(h)
		r.push = w.pushes[w.member(h).Deployment.AttemptPush-1]
	}
	if r != nil {
		suspected := *r
		suspected.carried = r.changes()
		w.failedRuns = append(w.failedRuns, failedRun{h.id, &suspected})
	}
}

// end closes h's attempt with a report.
func (h *host) end(report fleet.Report) []fleet.Report {
	report.ID, report.Attempt, report.Unhealthy = h.id, h.attempt, h.health()
	report.Boot, report.Drift = h.boot(), h.drift()
	h.attempt = 0
	return []fleet.Report{report}
}

// start turns a grant into a run, as withInputs of package rollout does, and then as the executor does.
// It returns a report if no script runs.
func (w *world) start(h *host) []fleet.Report {
	h.suspended = 0
	m := w.member(h)
	known := &m.Deployment
	r := w.wanted(h)
	r.push = w.pushes[known.AttemptPush-1]
	if h.rebootDue { // It never rebooted into what r replaces.
		w.excuse(h, r)
	}
	if !planner.MayStart(w.state.View(), &m) || h.heldLocally || h.problem != "" {
		return h.end(fleet.Report{State: fleet.AttemptNotStarted})
	}

	w.checkRootAccepts(h, r.push, known.Adopt)
	if known.Adopt {
		h.floors = with(h.floors, r.push.only, r.push.number)
		h.good = new(*h.good)
		h.good.push = r.push
		h.ran = with(h.ran, r.push.change, true)
		return h.end(fleet.Report{State: fleet.AttemptApplied})
	}
	if h.skipsReady {
		w.checkSkipsReady(h, known)
	} else if h.notReady {
		return h.end(fleet.Report{State: fleet.AttemptDeferred, Error: "not now"})
	}

	for name := range r.secrets {
		stored, _ := w.state.View().Secret(name)
		c := fleet.Change{Kind: fleet.OfSecret, Number: stored.Revision}
		if !slices.Contains(known.Pending, c) || known.Carries(c) {
			continue
		}
		if h.good != nil && h.good.secrets[name] != nil && h.matches(h.good.secrets[name].to) {
			r.secrets[name] = h.good.secrets[name]
		} else {
			delete(r.secrets, name)
		}
	}
	r.listInputs(h)
	if upgrade := upgradeOf(h.upgrade); slices.Contains(known.Pending, upgrade) && !known.Carries(upgrade) {
		r = r.without(h.upgrade)
	}
	isRequest := func(part fleet.Part) bool { return part.Kind == fleet.OfApply }
	if slices.Contains(h.awaited, h.request) && !slices.ContainsFunc(known.Carried, isRequest) {
		r = r.without(h.request)
	}

	r.carried = slices.DeleteFunc(r.changes(), h.good.has)
	r.certificate = h.certificate
	w.checkRun(h, r)
	for _, c := range r.carried {
		h.ran = with(h.ran, c, true)
	}
	if h.failed && h.last.push == r.push && len(h.last.carried) > 1 && w.isBad(h.last) {
		h.wasSpared = h.wasSpared || slices.ContainsFunc(h.last.carried, change.isOptional)
	}
	h.floors = with(h.floors, r.push.only, r.push.number)
	h.rebootDue = h.rebootDue || (r.push.reboots && (h.good == nil || h.good.push.files != r.push.files))
	h.last, h.started, h.ticksLeft = r, true, 1
	if w.onStart != nil {
		w.onStart(h)
	}
	h.failure = fleet.Report{}
	h.edited = false // Each attempt places the files, and so does its revert.
	if h.slow {
		h.ticksLeft = 3
	}
	if h.soaks = r.push.policy.Soak > 0 && (h.voter || known.IsCanary()) && !h.rebootDue; h.soaks {
		h.ticksLeft += soakTicks
	}
	return nil
}

// finish ends h's scripts. If they ask for a reboot, a flaw shows only after it.
func (w *world) finish(h *host) []fleet.Report {
	if h.rebootDue && h.cannotReboot {
		h.suspended = h.attempt
		w.suspect(h)
		w.excuse(h, nil) // Other groups do not wait for a person.
		return h.end(fleet.Report{State: fleet.AttemptNeedsReboot})
	}
	if h.rebootDue && h.inUse {
		h.suspended = h.attempt
		return h.end(fleet.Report{State: fleet.AttemptDeferred, RebootDue: true, Error: "somebody works there"})
	}
	report := fleet.Report{State: fleet.AttemptApplied, Rebooted: h.rebootDue}
	if h.rebootDue {
		h.boots++
	}
	h.wasRerun = h.wasRerun || h.saidUnhealthy
	h.rebootDue = false
	wasCut := h.ticksLeft > 0 // by a rollback, or by its timeout
	h.failed = h.sick || wasCut || w.isBad(h.last)

	if !h.failed {
		testsFiles := func(part fleet.Part) bool { return part.Kind == fleet.OfPush || part.Kind == fleet.OfApply }
		h.wasRerun = h.wasRerun && !slices.ContainsFunc(w.member(h).Deployment.Carried, testsFiles)
		h.good, h.lostGood, h.drifted = h.last, nil, false
		h.stoppedBy = nil // Its own answer has just worked.
		h.install()
		return h.end(report)
	}
	h.wasTroubled = h.wasTroubled || h.sick || wasCut
	w.noteFailure(h)
	if w.onFailure != nil {
		w.onFailure(h)
	}
	w.failedRuns = append(w.failedRuns, failedRun{h.id, h.last})
	report.State = fleet.AttemptFailed
	if h.losesNetwork {
		report.State = fleet.AttemptCutOff
	}
	h.failure = report
	h.drifted = h.drifted || w.member(h).Deployment.Repair // The executor counts it as unhealthy until check passes.
	h.unreverted = h.unreverted || !w.member(h).Deployment.Repair
	if h.good != nil && h.matches(h.good.push.only) { // Otherwise the executor cannot revert.
		h.unreverted = false
		report.Serial = h.good.push.bundle().Serial
	}
	return h.end(report)
}
