package scenarios

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// A scenario is a list of steps. A step that makes no sense at its time does nothing, so any step can be left out.
type scenario []step

// A step is written as "TIME ACTION MACHINE NUMBER", such as "1m30s promote 0 2".
// The number is a second machine, or a value; see player.do.
type step struct {
	at              time.Duration
	action          string
	machine, number int
}

func (sc scenario) String() (text string) {
	for _, st := range sc {
		text += fmt.Sprintln(st.at, st.action, st.machine, st.number)
	}
	return text
}

// hasRecoveries reports whether the operator may have to confirm a voter in the end. See recovery_test.go.
func (sc scenario) hasRecoveries() bool {
	actions := []string{"crash-voters", "destroy-voters", "restore", "try-recover", "confirm", "steal"}
	return slices.ContainsFunc(sc, func(st step) bool { return slices.Contains(actions, st.action) })
}

// parse reads a scenario. Lines that start with # are comments, and a missing number is 0.
func parse(t *testing.T, text string) (sc scenario) {
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		var st step
		var at string
		_, err := fmt.Sscan(line+" 0", &at, &st.action, &st.machine, &st.number)
		if err == nil {
			st.at, err = time.ParseDuration(at)
		}
		if err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		sc = append(sc, st)
	}
	return sc
}

// weights are the relative frequencies of random actions. Actions that can end a quorum for good are in
// recoveryWeights.
var weights = map[string]int{
	"start": 30, "crash": 14, "stop": 8, "cut": 8, "heal": 12, "loss": 4, "delay": 8,
	"approve": 40, "reject": 3, "auto-approve": 5, "pre-approve": 8, "pre-approve-voter": 4,
	"promote": 30, "demote": 8, "remove": 8, "leave": 7, "write": 3, "pause": 2, "resume": 2, "reprovision": 11,
	"route": 1, "move": 4, "move-voters": 2, "late-address": 4, "break-disk": 4, "fix-disks": 6, "drop-voters": 4,
}

// draw returns a random scenario. Each one omits some actions and favours others, so that rare events meet.
func draw(seed uint64) (sc scenario) {
	random := rand.New(rand.NewPCG(seed, 0))
	var actions []string
	for _, action := range slices.Sorted(maps.Keys(weights)) {
		if action == "start" || action == "heal" || action == "approve" || random.IntN(4) > 0 {
			actions = append(actions, slices.Repeat([]string{action}, weights[action]*(1+random.IntN(4)))...)
		}
	}

	machines, gap := 5+random.IntN(5), 4*time.Second+upTo(random, 20*time.Second)
	var at time.Duration
	for i := range machines {
		at += upTo(random, time.Second)
		if random.IntN(8) == 0 {
			sc = append(sc, step{at, "wrong-clock", i, random.IntN(machines)})
		}
		sc = append(sc, step{at, "start", i, 0})
	}
	for ; at < 10*time.Minute; at += upTo(random, gap) {
		sc = append(sc, step{at, actions[random.IntN(len(actions))], random.IntN(machines), random.IntN(machines)})
	}
	return sc
}

// shrink removes steps as long as the scenario still fails. It calls fails at most 30 times.
func shrink(sc scenario, fails func(scenario) bool) scenario {
	runs := 0
	for size := len(sc) / 2; size > 0; size /= 2 {
		for from := 0; from < len(sc) && runs < 30; runs++ {
			to := min(from+size, len(sc))
			if shorter := slices.Concat(sc[:from], sc[to:]); fails(shorter) {
				sc = shorter
			} else {
				from = to
			}
		}
	}
	return sc
}

func playOrShrink(t *testing.T, sc scenario, seen situations) {
	seen["scenarios"]++
	if err := play(t, sc, seen); err != nil {
		t.Error(err) // Shrinking takes long, so report it first.
		short := shrink(sc, func(sc scenario) bool { return play(t, sc, situations{}) != nil })
		t.Fatalf("To replay it, save this scenario in testdata:\n%s", short)
	}
}

func TestRandomScenarios_Race(t *testing.T) {
	drawWithPool := func(seed uint64) scenario { return withPool(draw(seed), seed, "restart-leader", "cut") }
	playRandom(t, 2, drawWithPool, "election", "partition")
}

func TestSavedScenarios(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatal("no scenarios found")
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err := cmp.Or(err, play(t, parse(t, string(text)), situations{})); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestShrunkScenarioKeepsTheCause(t *testing.T) {
	long := draw(1)
	short := shrink(long, func(sc scenario) bool { return slices.Contains(sc, long[20]) })
	if got := parse(t, short.String()); !slices.Equal(got, long[20:21]) {
		t.Errorf("got %v, want %v", got, long[20])
	}
}
