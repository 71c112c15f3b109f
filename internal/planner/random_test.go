package planner_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// tenMachines has three roles, and two environments.
const tenMachines = `
	join v1 env=prod role=ctl; join v2 env=prod role=ctl; join v3 env=prod role=ctl
	;join w1 env=staging role=web disk=ssd; join w2 env=prod role=web disk=ssd
	;join w3 env=prod role=web; join w4 env=prod role=web
	;join d1 env=prod role=db disk=ssd; join d2 env=prod role=db; join d3 env=staging role=db
	;push all ok; run`

// rareSequences have cases that the first sequences lack: a renewal beside an older push, a renewal behind an endless
// download, and two skips of requests. Any change to randomSequence gives these numbers other sequences.
var rareSequences = []int{9757, 15009, 2773, 18117}

const usualSequences = 600

// sequencesToPlay reads PACE_FIRST_SEQUENCE and PACE_SEQUENCES.
func sequencesToPlay(t *testing.T) (first, count int) {
	count, err := strconv.Atoi(cmp.Or(os.Getenv("PACE_SEQUENCES"), fmt.Sprint(usualSequences)))
	if err != nil {
		t.Fatal("PACE_SEQUENCES:", err)
	}
	if testing.Short() {
		count = min(count, 40)
	}

	first, _ = strconv.Atoi(os.Getenv("PACE_FIRST_SEQUENCE"))
	return first, count
}

// TestRandomSequences checks the promises in checks_test.go.
func TestRandomSequences(t *testing.T) {
	first, count := sequencesToPlay(t)
	start := newWorld(tenMachines)
	start.seen = map[string]bool{}
	var reported []string
	var seeds []int
	for seed := first; seed < first+count; seed++ {
		seeds = append(seeds, seed)
	}
	if first == 0 {
		seeds = append(seeds, rareSequences...)
	}

	for _, seed := range seeds {
		commands := randomSequence(uint64(seed))
		broken := attempt(start.clone(), commands)
		if broken.promise == "" || slices.Contains(reported, broken.promise) {
			continue
		}
		reported = append(reported, broken.promise)

		commands = shorten(start, commands, broken.promise)
		var log strings.Builder
		w := start.clone()
		w.log = func(format string, args ...any) { fmt.Fprintf(&log, format+"\n", args...) }
		broken = attempt(w, commands)
		t.Errorf("sequence %d: %s: %s\nafter: %s", seed, broken.promise, broken.detail, strings.Join(commands, "; "))
		if testing.Verbose() {
			t.Log(log.String())
		}
	}

	// A new input of the planner needs a place in the sequences. Other seeds may miss a rare input by chance.
	if first != 0 || count < usualSequences {
		return
	}
	for _, inputs := range []any{planner.Observations{}, planner.Contact{}, fleet.Policy{}} {
		for name := range fieldsOf(inputs) {
			if !start.seen[name] {
				t.Errorf("no sequence sets %s", name)
			}
		}
	}
	for kind := fleet.OfPush; kind <= fleet.OfUpgrade; kind++ {
		if !start.seen[nameOfKind(kind)] {
			t.Errorf("no sequence grants %s", nameOfKind(kind))
		}
	}
}

// attempt plays commands, and returns the promise that they break, if any.
func attempt(w *world, commands []string) violation {
	return catch(func() { w.play(strings.Join(commands, ";")) })
}

// shorten drops commands for as long as the same promise is broken.
func shorten(start *world, commands []string, promise string) []string {
	for i := range commands {
		fewer := slices.Delete(slices.Clone(commands), i, i+1)
		if attempt(start.clone(), fewer).promise == promise {
			return shorten(start, fewer, promise)
		}
	}
	return commands
}

func randomSequence(seed uint64) (commands []string) {
	random := rand.New(rand.NewPCG(seed, 0))
	pick := func(words string) string {
		list := strings.Split(words, " ")
		return list[random.IntN(len(list))]
	}

	hasHelper := random.IntN(3) == 0
	if hasHelper {
		commands = append(commands, "helper "+pick("all some")+pick("; ;run ;run"))
	}

	if random.IntN(4) == 0 {
		commands = append(commands, "bystander")
	}

	orders := []string{
		"env=staging", "env=staging", "env=staging role=db", "env=staging db=yes", "role=db env=staging",
		"env=prod", "role=ctl", "env=staging v1", "w2 d1 env=staging", "",
	}
	if random.IntN(2) == 0 {
		commands = append(commands, "label d1 db=yes; label d3 db=yes; label v1 db=yes; label w2 web=true; run")
	}
	hasOrder := random.IntN(3) > 0
	if hasOrder {
		commands = append(commands, "order "+orders[random.IntN(len(orders)-1)])
		if random.IntN(4) > 0 {
			commands = append(commands, "repush all 1; run")
		}
	}

	// Each sequence prefers a few kinds of commands, so that rare ones meet too.
	emphasis := map[int]int{}
	for i := range 4 + random.IntN(24) {
		one := pick("w1 w1 w2 w3 d1 d1 d2 d3 v1 v2 failed busy busy")
		some := pick("all all env=staging env=prod role=db " + pick("w1 w2 d1"))
		who := pick(one + " " + one + " " + some)
		flaw := pick("ok ok ok ok all all " + pick("role=db role=db env=prod env=staging db=yes web=true") + " role=db")
		env, role := pick("env=prod env=staging"), pick("role=web role=db")
		label := pick(fmt.Sprintf("%s %[1]s %s %[2]s x=bad x=bad%d x=fine x- disk-", env, role, i))
		label = pick(label + " " + label + " " + label + " " + pick("db=yes db=no db- web=true cache=yes"))
		option := pick("    reboot reboot repair repair canary=w2 canary=d1 canary=v2 canary=env=staging")
		option2 := "batch=3 batch=5 failures=1 failures=2 soak=5 timeout=60"
		hang := []string{"hang", "freeze"}[i%2]

		choices := []string{"tick", "run"}
		kind := 0
		add := func(weight int, words ...string) {
			if kind++; i == 0 {
				emphasis[kind] = []int{0, 1, 1, 3}[random.IntN(4)]
			}
			weight *= emphasis[kind]
			choices = append(choices, slices.Repeat([]string{strings.TrimSpace(strings.Join(words, " "))}, weight)...)
		}
		add(6, "push", some, flaw, option, pick("    "+option2))
		add(3, "repush", some, pick("1 1 2 3"), pick("   limited"))
		add(2, "push", staging, flaw, "limited")
		add(4, "secret", pick("a b"), some, flaw, pick("  now"))
		add(1, "unsecret", pick("a b"), pick("ok all"))
		add(5, "label", who, label)
		add(2, "apply", who, pick("  now"))
		add(1, "push", some, flaw, "reboot")
		add(4, "push", some, flaw, "large", option, "; ticks", pick("0 3 6 9 12 20"))
		add(2, pick("inuse inuse noreboot"), pick(who+" all"))
		add(1, pick("promote demote"), one)
		add(1, "run;", pick("hold release away remove reboot localhold"), "busy")
		add(2, pick("away away hold localhold"), who)
		add(2, pick("slow notready notready"), who)
		add(1, pick("thinlink thinlink trickle trickle "+hang), who)
		add(1, pick("clone stale deaf fulldisk untrusting optout"), who)
		add(2, pick("sick sick cutoff drift edit edit lose"), who)
		add(1, "push", some, "ok repair; run;", pick("drift edit"), who, ";", pick("sick slow notready"), who)
		add(1, "tick; powercut busy")
		add(1, "run; reboot busy; away busy")
		add(1, "reset", who, "; run; reset", who)
		add(2, pick("back back release"), who)
		add(1, "join", fmt.Sprint("n", i), env, role)
		add(1, "remove", one)
		newcomer := fmt.Sprint("n", i)
		add(3, "join", newcomer, env, role, ";", pick("back sick"), newcomer, pick(";run; ;run; ;tick; ;"),
			pick("back remove remove away"), pick(newcomer+" "+newcomer+" failed env=staging"))
		add(2, "resume")
		add(2, pick("pause unpause unpause elect elect restart restart recover"))
		if hasOrder {
			add(1, "order", orders[random.IntN(len(orders))])
			add(2, pick("away away notready inuse sick"), pick("env=staging w1 d3 db=yes"))
			add(3, pick("run; run; tick;"), "skip")
			add(2, pick("hold drift drift remove localhold"), pick("env=staging w1 d3"))
			add(1, "notready env=prod; push all ok; run; drift", pick("w1 d3"), "; run")
		}
		if hasHelper {
			add(2, pick("helperfails helperdefers"), who)
			add(3, "upgrade", some, flaw)
			add(1, "noupgrade")
			add(5, "renew", pick(who+" all"))
		}
		add(6, pick("tick tick grant"))
		add(9, pick("run run run run wait"))
		commands = append(commands, choices[random.IntN(len(choices))])
	}
	commands = withRenewals(random, commands)
	commands = append(commands, "check "+pick("healing healing urgent urgent advice advice promotion skips"))
	return withIncidents(seed, commands)
}
