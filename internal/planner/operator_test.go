package planner_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/planner"
)

// This file checks promise (s), with an operator who knows no rule. After some bad releases, she rolls back or pushes a
// fix. Whenever nothing moves, she types the first printed command that changes something.

// These say how often she may have to type a command, or to wait for a script's timeout.
const (
	maxRollbackSteps = 6
	maxSteps         = 12 // With a first push, each label and secret needs its own skip.
)

// mishap is a story that ends with good files for all machines. At most one machine has a trouble of its own.
type mishap struct {
	fleet string
	steps []string // commands of the world, "trouble KIND WHO", and "impatient", which types an offered hold at once
	cure  string
}

func randomMishap(d dice) (m mishap) {
	const (
		web    = "join v1; join w1 role=web; join w2 role=web; join w3 role=web"
		staged = "join v1; join w1 env=staging role=web; join w2 role=web; join w3 role=web; join d1 role=db"
	)
	ten, _, _ := strings.Cut(strings.Join(strings.Fields(tenMachines), " "), ";push")
	m.fleet = d.pick(
		web, web+"; order role=web", "join v1; join w1 site=a; join w2 site=b; join w3 site=c",
		staged+"; order env=staging", staged+"; order env=staging role=db", ten, ten+"; order env=staging",
	)
	m.fleet += d.pick("", "", "; secret a role=web ok", "; secret a w1 ok; secret b w2 ok")

	policy := d.pick("", "", " soak=3", " soak=3", " failures=1", " batch=5")
	m.cure = "push all ok" + policy
	if d.IntN(4) > 0 { // The other stories start before the first push.
		m.fleet += "; push all ok; run"
		rollback := "rollback 1" + strings.TrimSuffix(policy, " soak=3")
		m.cure = d.pick(m.cure, m.cure, rollback, rollback, rollback, rollback+";"+d.ticks()+";"+rollback)
	}

	for range 1 + d.IntN(3) { // Here "ok" is a release whose fault no script notices.
		m.steps = append(m.steps, "push all "+d.pick("all", "ok")+policy, d.pick("run", d.ticks(), "ticks 2"))
		if d.IntN(4) == 0 {
			m.steps = append(m.steps, "impatient")
		}
	}
	if d.IntN(5) > 0 {
		who := d.pick("w1", "w1", "w2", "w3", "d1", "v2", "busy")
		trouble := "trouble " + d.pick("hang ", "sick ", "away ") + who
		m.steps = slices.Insert(m.steps, d.IntN(len(m.steps)+1), trouble)
	}
	return m
}

// operator is a world in which a mishap plays.
type operator struct {
	*world
	troubled *host          // may be nil
	broken   map[*host]bool // they have run a bad push
	typed    []string
}

func (o *operator) live(m mishap) {
	o.world = newWorld(m.fleet)
	o.broken = map[*host]bool{}
	o.onStart = func(h *host) {
		if o.isBad(h.last) {
			o.broken[h] = true
		}
	}
	for _, step := range m.steps {
		o.take(step)
	}

	holds := len(o.typed) // Each lets another machine take the risk.
	o.play(m.cure + "; run")
	o.obey(strings.HasPrefix(m.cure, "rollback"))

	delete(o.broken, o.troubled)
	require(len(o.broken) <= 1+holds, "(s) bad pushes run on several sound machines")
}

func (o *operator) take(step string) {
	switch words := strings.Fields(step); words[0] {
	case "trouble":
		if hosts := o.choose(words[2]); len(hosts) > 0 && hosts[0].id != o.leader {
			o.troubled = hosts[0]
			o.happenTo(o.troubled, words[1])
		}
	case "impatient":
		changes := planner.New(o.state.View(), o.observe()).Changes()
		offersHold := func(v planner.Verdict) bool { return v.Hold != "" && v.Resume == "" }
		if at := slices.IndexFunc(changes, offersHold); at >= 0 {
			o.enter(strings.TrimPrefix(changes[at].Hold, "pacectl "))
		}
	default:
		o.play(step)
	}
}

func (o *operator) enter(command string) {
	o.typed = append(o.typed, command)
	o.play(command)
}

func (o *operator) lacksCure(h *host) bool {
	return h.good == nil || h.good.push.files != o.newestFor(h).files
}

// obey follows the advice until all sound machines have the cure. A rollback must reach the held ones too.
func (o *operator) obey(rollsBack bool) {
	waits := func(h *host) bool { return h != o.troubled && (rollsBack || !h.held) && o.lacksCure(h) }
	keepsRejected := func(h *host) bool { return rollsBack && !h.away && o.lacksCure(h) }

	for steps := 0; ; steps++ {
		if len(o.printed()) == 0 || o.looksOK() {
			o.play("minutes 5; run")
		}
		isSilent := o.looksOK() && slices.ContainsFunc(o.hosts, keepsRejected)
		require(!isSilent, "(s) the status is OK while a machine keeps a rejected push")
		if !slices.ContainsFunc(o.hosts, waits) {
			return
		}

		require(steps < maxSteps, "(s) the advice does not end the trouble")
		require(!rollsBack || steps < maxRollbackSteps, "(s) a rollback needs too many commands")
		if commands := o.printed(); len(commands) > 0 {
			o.enter(commands[0] + "; run")
			continue
		}
		require(o.troubled != nil && o.troubled.isHanging(), "(s) machines wait, and no command is printed")
		require(!rollsBack || o.troubled.voter, "(s) a rollback waits for the timeout of a learner")
		o.enter("minutes 30; run")
	}
}

// printed returns the commands that change something, in the order in which package await prints them.
func (w *world) printed() (commands []string) {
	for _, v := range planner.FoldStops(w.plan.Changes()) {
		if names, found := strings.CutPrefix(v.Release, "pacectl release "); found {
			commands = append(commands, "release "+strings.ReplaceAll(names, " ", "; release "))
		}
		if v.Why == "" {
			continue
		}

		commands = append(commands, w.commandFor(w.parseAdvice(v.Remedy), v), strings.TrimPrefix(v.Hold, "pacectl "))
		if v.Resume != "" {
			commands = append(commands, "resume "+strings.Join(v.ResumeAll(), " "))
		}
		if v.SkipCommand() != "" {
			commands = append(commands, "skip "+v.Change)
		}
	}
	return slices.DeleteFunc(commands, func(command string) bool { return command == "" })
}

// looksOK follows showHealth of package rollout.
func (w *world) looksOK() bool {
	canary, _ := w.plan.WaitingCanary()
	rollback, _, _ := w.plan.StuckRollback()
	isStuck := func(v planner.Verdict) bool { return v.Progress == planner.Waiting || v.Progress == planner.Stopped }
	isShown := func(h *host) bool {
		state, _ := w.plan.StateOf(new(w.member(h)))
		return state.NeedsAttention()
	}

	hasWarning := canary != "" || rollback != "" || slices.ContainsFunc(w.plan.Changes(), isStuck)
	return !hasWarning && !slices.ContainsFunc(w.hosts, isShown)
}

// TestRandomSequencesWithAnOperator reports each broken promise once, with its shortest story.
func TestRandomSequencesWithAnOperator(t *testing.T) {
	stories := map[string][]string{}
	first, count := sequencesToPlay(t)
	for seed := first; seed < first+count; seed++ {
		m := randomMishap(newDice(uint64(seed)))
		var o operator
		if broken := catch(func() { o.live(m) }); broken.promise != "" {
			story := fmt.Sprintf("sequence %d: %s\nafter: %s; %s; %s\nshe typed: %q",
				seed, broken.detail, m.fleet, strings.Join(m.steps, "; "), m.cure, o.typed)
			stories[broken.promise] = append(stories[broken.promise], story)
		}
	}

	for promise, all := range stories {
		shortest := slices.MinFunc(all, func(a, b string) int { return len(a) - len(b) })
		t.Errorf("%s, %d times; %s", promise, len(all), shortest)
	}
}
