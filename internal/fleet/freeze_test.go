package fleet

// This file records the histories that frozen_test.go replays. Only "make freeze" runs it.
// It finds the fields of commands and their limits by itself. A new kind only needs an example in commandsFor.

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/format/identity"
)

const (
	randomHistories = 40
	helperHistories = 30
	poolHistories   = 30
	randomSteps     = 100
	randomMachines  = 5
)

// recorder writes one history after the other.
type recorder struct {
	random    *rand.Rand
	histories []frozenHistory
	probed    map[string]bool // the kinds that were accepted, and the paths of their fields

	// The current history.
	state *State
	steps []frozenStep
	now   int64
}

func recordRules(t *testing.T) frozenRules {
	r := &recorder{random: rand.New(rand.NewPCG(1, 1)), probed: map[string]bool{}}
	r.history("examples", r.tryExamples)
	for i := range randomHistories {
		r.history(fmt.Sprint("random history ", i), r.playRandomly)
	}
	for i := range helperHistories {
		r.history(fmt.Sprint("history of helpers ", i), r.playHelpers)
	}

	for i := range poolHistories {
		r.history(fmt.Sprint("history of pools and rows ", i), r.playPools)
	}

	r.fill("invites", MaxInvites, func(n int) Command { return invite(n, 1) })
	r.fill("secrets", MaxSecrets, func(n int) Command { return setSecret(id(n), 1, "role=none") })
	r.fill("signer lists", maxSignerLists, func(n int) Command { return cmd(AppendSignerList{Keep: n}) })
	r.fill("audit entries", maxAudit, func(int) Command { return cmd(Audit{What: "run"}) })
	r.fill("skips", maxSkips, func(n int) Command { return cmd(AddSkip{Skip{Change: PushChange(n)}}) })
	r.fill("pushes", MaxPushes, func(n int) Command { return cmd(AddPush{Push: distinctPush(n + 2)}) })

	for _, k := range kinds {
		if !r.probed[k.name] {
			t.Fatalf("no command of the kind %q was accepted; add an example to commandsFor", k.name)
		}
	}
	return frozenRules{Format: Format, Fields: storedFields().Names(), Limits: distantLimits, Histories: r.histories}
}

// history records a small fleet with one push, and then what play does with it.
func (r *recorder) history(name string, play func()) {
	r.state = New()
	r.steps = nil
	r.now = 1

	r.commit(cmd(Create{FleetID: "fleet", Created: 1, Voter: newMember(0, key(0))}))
	r.commit(currentMember(1), currentMember(2), cmd(AddPush{Push: release(Bundle{Serial: 1})}))
	play()
	r.histories = append(r.histories, frozenHistory{Name: name, Steps: r.steps, Snapshot: r.state.Snapshot()})
}

// currentMember approves a machine that reads this version's format.
func currentMember(n int) Command {
	member := newMember(n, key(n))
	member.Format = Format
	return cmd(Approve{Member: member})
}

// outcome returns the step for a command, and the state after it. That state is nil if the command is malformed.
// No text is shortened, because the replicas must also agree on the commands of a hostile leader.
func (r *recorder) outcome(c Command) (frozenStep, *State) {
	c.V = Format
	step := frozenStep{Command: c.encodeUnchanged()}
	next := new(*r.state)
	result, err := next.Apply(step.Command)
	if err != nil {
		return frozenStep{Refused: true}, nil
	}

	step.Refused = result.Err != ""
	if !step.Refused {
		step.Checksum = checksumAfter(step.Command, next.View())
	}
	return step, next
}

func (r *recorder) accepts(c Command) bool {
	step, _ := r.outcome(c)
	return !step.Refused
}

func (r *recorder) commit(commands ...Command) {
	for _, c := range commands {
		r.probe(c)
		if step, next := r.outcome(c); next != nil {
			r.steps = append(r.steps, step)
			r.state = next
		}
	}
}

// try records a command's result, and goes on without that command.
func (r *recorder) try(c Command) {
	if step, next := r.outcome(c); next != nil {
		step.Trial = true
		r.steps = append(r.steps, step)
	}
}

// fill records a history that takes a list beyond its limit.
func (r *recorder) fill(name string, limit int, command func(n int) Command) {
	r.history("too many "+name, func() {
		for n := range limit + 1 {
			r.commit(command(n))
			r.steps[len(r.steps)-1].Checksum = 0
		}
	})
}

// tryExamples tries every kind of command, in a recovered fleet that has something for each kind to change.
func (r *recorder) tryExamples() {
	r.commit(cmd(empty{}), setSecret("secret0", 1, "all"), setSecret("secret1", 1, id(1)))
	r.commit(cmd(Recover{ID: id(0), RecoveryID: "r"}), cmd(Set{Name: SettingRolloutPaused}))
	r.commit(invite(0, 1), cmd(PreApprove{ID: id(3), Key: key(3)}))
	r.commit(cmd(r.grant(member(r.state, 1))))

	attempt := member(r.state, 1).Deployment.Attempt
	examples := []Command{
		cmd(RecordReports{Reports: []Report{{ID: id(1), Attempt: attempt, State: AttemptFailed}}}),
		cmd(RecordReports{Reports: []Report{{ID: id(1)}}}),
		cmd(SetProvision{ID: id(1), Provision: Provision{Outcomes: []ProvisionResult{{At: 1}}}}),
		cmd(SetHold{ID: id(1), Hold: Hold{On: true}}),
		cmd(CreateInvite{Invite{Hash: inviteHash(1), Expires: 9, Uses: 1, Voters: []identity.PublicKey{key(0)}}}),
	}
	for _, c := range examples {
		// Which limits apply depends on the other fields, so probe these examples in full.
		maps.DeleteFunc(r.probed, func(path string, _ bool) bool { return strings.HasPrefix(path, c.Kind()+"/") })
		r.probe(c)
	}
	for _, setting := range Settings {
		for _, value := range []int{setting.Min - 1, setting.Min, setting.Max, setting.Max + 1} {
			r.try(cmd(Set{Name: setting.Name, Value: fmt.Sprint(value)}))
		}
		r.try(cmd(Set{Name: setting.Name, Value: setting.Default}))
	}
	for n := range randomMachines {
		for _, c := range slices.Concat(commandsFor(n, n, attempt), commandsFor(n, 1, attempt)) {
			r.probe(c)
			r.try(c)
		}
	}
}

// probe tries each field of an accepted command at its limit, and just beyond. It does so once for each field.
func (r *recorder) probe(c Command) {
	if !r.accepts(c) {
		return
	}
	r.probed[c.Kind()] = true

	for _, field := range variablesOf(c) {
		if r.probed[field.path] {
			continue
		}
		r.probed[field.path] = true

		accepted, refused := min(2, field.largest), field.largest
		if r.accepts(field.with(accepted)) && !r.accepts(field.with(refused)) {
			for refused-accepted > 1 {
				if middle := (accepted + refused) / 2; r.accepts(field.with(middle)) {
					accepted = middle
				} else {
					refused = middle
				}
			}
		}
		for _, size := range slices.Compact([]int64{invalidSize, 0, accepted, refused}) {
			r.try(field.with(size))
		}
	}
}

// invalidSize gives a negative number, a text with a control character, or an invalid label.
const invalidSize = -1

// variable is a field of a command whose size can vary. The size is a number's value, or a text's or list's length.
type variable struct {
	path    string
	largest int64                    // a size beyond every limit
	with    func(size int64) Command // returns a changed copy of the command
}

func variablesOf(c Command) []variable {
	return variablesIn(c.Kind(), reflect.ValueOf(c.Payload), func(payload reflect.Value) Command {
		c.Payload = payload.Interface().(Payload)
		return c
	})
}

// variablesIn lists the variables in a part of a command. replace returns the command with another such part.
func variablesIn(path string, part reflect.Value, replace func(reflect.Value) Command) (all []variable) {
	add := func(largest int64, valueOf func(size int64) any) {
		with := func(size int64) Command { return replace(reflect.ValueOf(valueOf(size)).Convert(part.Type())) }
		all = append(all, variable{path, largest, with})
	}
	repeat := func(element reflect.Value, count int64) reflect.Value {
		elements := slices.Repeat([]reflect.Value{element}, max(int(count), 0))
		return reflect.Append(reflect.Zero(part.Type()), elements...)
	}

	switch kind := part.Kind(); {
	case kind == reflect.Bool:
		add(1, func(size int64) any { return size > 0 })
	case kind == reflect.Int: // It must also fit on a 32-bit machine.
		add(1<<30, func(size int64) any { return size })
	case part.CanInt() || part.CanUint():
		add(1<<60, func(size int64) any { return size })
	case kind == reflect.String:
		add(MaxAuditText+1, textOfSize)
	case kind == reflect.Map && part.Type().Elem().Kind() == reflect.String:
		add(100, labelsOfSize)
	case kind == reflect.Map && part.Len() == 1: // With more entries, their order would be random.
		key := part.MapKeys()[0]
		all = variablesIn(path+"/0", part.MapIndex(key), func(changed reflect.Value) Command {
			whole := reflect.MakeMap(part.Type())
			whole.SetMapIndex(key, changed)
			return replace(whole)
		})
	case kind == reflect.Slice && part.Len() > 0:
		add(400, func(size int64) any { return repeat(part.Index(0), size).Interface() })
		replaceElement := func(element reflect.Value) Command { return replace(repeat(element, 1)) }
		all = append(all, variablesIn(path+"/0", part.Index(0), replaceElement)...)
	case kind == reflect.Struct:
		for field, value := range part.Fields() {
			all = append(all, variablesIn(path+"/"+field.Name, value, func(changed reflect.Value) Command {
				whole := reflect.New(part.Type()).Elem()
				whole.Set(part)
				whole.FieldByIndex(field.Index).Set(changed)
				return replace(whole)
			})...)
		}
	}
	return all
}

func textOfSize(size int64) any {
	if size == invalidSize {
		return "\x1b"
	}
	return text(int(size))
}

func labelsOfSize(size int64) any {
	if size == invalidSize {
		return map[string]string{"a b": "x"}
	}
	return labels(int(size), 1)
}

func pick[T any](r *recorder, choices ...T) T { return choices[r.random.IntN(len(choices))] }

// playRandomly mostly plays rollouts, because those have the most rules.
func (r *recorder) playRandomly() {
	for range randomSteps {
		r.now += pick[int64](r, 0, 1, 1, 11)
		c := NewCommand(r.randomPayload(), by, r.now)
		if fields := variablesOf(c); len(fields) > 0 && r.random.IntN(3) == 0 {
			c = pick(r, fields...).with(r.random.Int64N(3))
		}
		r.commit(c)
	}
}

// playHelpers lets two voters' helpers answer, while an operator edits, moves and ends them.
func (r *recorder) playHelpers() {
	maybe := func() bool { return pick(r, false, true) }
	rarely := func() bool { return pick(r, false, false, false, true) }
	for number := range uint64(randomSteps) {
		r.now++
		machine := id(1 + r.random.IntN(2))
		copyOf := Helper{Voter: id(r.random.IntN(2)), Version: pick(r, "a", "b")}
		answer := Answer{
			Number: number / 2, Voter: copyOf.Voter, Version: copyOf.Version, Name: pick(r, "a", "b"),
			Changed: rarely(), Asked: maybe(), Rescued: rarely(), Differs: maybe(), ExpiredAt: pick(r, 0, 0, r.now),
		}
		answered := SetProvision{ID: machine, Provision: Provision{ConfigDigest: "a", Answer: answer}}
		vacant := Helper{Vacancy: pick(r, HelperEnded, HelperLost, HelperLeftOver)}

		r.commit(NewCommand(pick[Payload](r,
			answered, answered, answered, MissApply{ID: machine},
			SetHelper{Helper: copyOf, Chosen: maybe(), Differs: maybe(), Accept: rarely()},
			pick[Payload](r, SetHelper{Helper: vacant}, SetHelper{Helper: copyOf, Chosen: true}),
		), by, r.now))
	}
}

// playPools re-images machines and changes rows, between the steps of a rollout.
func (r *recorder) playPools() {
	isOlder := func(c Command) bool { return c.since() < min(poolFormat, inventoryFormat) }
	for range randomSteps {
		r.now++
		examples := slices.DeleteFunc(commandsFor(r.random.IntN(randomMachines), r.random.IntN(5), 0), isOlder)
		r.commit(NewCommand(pick(r, pick(r, examples...).Payload, r.randomPayload()), by, r.now))
	}
}

func (r *recorder) randomPayload() Payload {
	n := r.random.IntN(randomMachines)
	m, isMember := r.state.View().Member(id(n))
	switch chance := r.random.IntN(100); {
	case chance < 12:
		return pick(r, commandsFor(n, r.random.IntN(8), m.Deployment.Attempt)...).Payload
	case !isMember:
		return currentMember(n).Payload
	case r.state.View().Bool(SettingRolloutPaused):
		return Set{Name: SettingRolloutPaused}
	case chance < 20:
		return r.push()
	case chance < 38:
		return r.operate(m)
	case chance < 48 || m.Deployment.State.Open():
		return r.report(m)
	}
	return r.grant(m)
}

func (r *recorder) push() Payload {
	push := release(Bundle{Serial: r.now})
	push.Archive = pick(r, "a", "b", "c")
	push.MaxFailures = pick(r, 1, 2)
	push.Only = pick(r, nil, nil, Selector{"env=test"}, Selector{id(1), id(2)})
	push.Order = pick(r, nil, Order{{Only: Selector{"env=test"}}}, Order{{Only: Selector{id(1)}}})
	push.Origin.Restores = pick(r, 0, 0, 1)
	push.Signer = pick(r, "ops", "ops", "ci")
	push.Limited = push.Signer == "ci"
	return AddPush{Push: push}
}

// operate returns what an operator or the helper may do to a machine during a rollout.
func (r *recorder) operate(m Member) Payload {
	ids := []string{m.ID}
	change := pick(r, append(ChangesOf(m.Deployment.Carried), PushChange(m.Deployment.AttemptPush))...)
	label := LabelEdit{Machines: ids, Assign: map[string]string{"env": pick(r, "test", "prod")}}
	answer := Provision{ConfigDigest: pick(r, "a", "b"), LastSuccess: r.now, Renewal: pick(r, false, true)}
	answer.Certificate = pick(r, Certificate{}, Certificate{Expires: r.now + 20, Renews: r.now + 10})

	return pick[Payload](r,
		Label{LabelEdit: label},
		Label{LabelEdit: label, LabelChange: &LabelChange{Writes: []string{"env"}}, ResendTo: ids},
		setSecret("secret0", r.now, pick(r, "all", "env=test", m.ID)).Payload,
		SetProvision{ID: m.ID, Provision: answer},
		Resume{Change: change},
		AddSkip{Skip{Change: change, Stage: pick(r, "env=test", id(1))}},
		Reapply{ID: m.ID, Change: Change{Kind: OfApply, Number: uint64(r.now)}, SkipReady: pick(r, false, true)},
		SetUpgrade{ID: m.ID, Version: pick(r, "", "2", "3")},
		pick[Payload](r, SetRole{ID: m.ID, Role: pick(r, Roles...)}, Leave{ID: m.ID}, Recover{ID: id(0)}),
	)
}

// grant starts an attempt with all that a machine lacks.
func (r *recorder) grant(m Member) Payload {
	view := r.state.View()
	push := cmp.Or(view.Rollout().NewestFor(&m), view.Rollout().Newest()).Number
	changes := slices.Clone(view.Pending(&m))
	if push != m.Deployment.Push {
		changes = append(changes, PushChange(push))
	}

	attempt := Attempt{ID: m.ID, Push: push, PushToCredit: push, Repair: len(changes) == 0 && pick(r, false, true)}
	for _, change := range changes {
		stops := pick(r, StopsNobody, StopsNobody, StopsGroup, StopsAll)
		attempt.Carried = append(attempt.Carried, Part{Change: change, Stops: stops})
	}
	return Grant{Attempts: []Attempt{attempt}, PlanRevision: view.Revision()}
}

func (r *recorder) report(m Member) Payload {
	deployment := &m.Deployment
	anyState := AttemptState(r.random.IntN(int(AttemptDeferred) + 1))
	report := Report{
		ID: m.ID, Attempt: deployment.Attempt, Serial: pick(r, deployment.Serial, 1), Boot: pick[int64](r, 1, 2),
		State:     pick(r, AttemptApplied, AttemptApplied, AttemptFailed, anyState),
		Unhealthy: pick(r, "", "", "down"), Spreading: pick(r, false, true), RebootDue: pick(r, false, true),
		Started: pick(r, false, true),
	}

	switch {
	case r.state.View().Recovery().Predates(deployment.Attempt):
		report.Lost = &LostAttempt{ID: "lost", Push: deployment.AttemptPush, Carried: ChangesOf(deployment.Carried)}
	case !deployment.State.Open(): // The machine reports its health, or that it has lost its bundle.
		report.Attempt = pick(r, 0, 0, deployment.Attempt)
		report.State = NoAttempt
	}
	return RecordReports{Reports: []Report{report}}
}
