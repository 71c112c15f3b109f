package discovery

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// run ticks the exchange for d, whenever it asks to be ticked.
func (g *rig) run(d time.Duration) {
	end := g.now.Add(d)
	for at := g.Next(g.now); at.Before(end); at = g.Next(g.now) {
		g.now = at
		g.take(g.Tick(at))
	}
	g.now = end
}

func TestForgeriesDoNotDestroyTheHonestProof(t *testing.T) {
	for _, c := range []struct{ before, after int }{{0, 0}, {2, 0}, {8, 0}, {500, 500}, {20000, 0}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			g := newRig("n-a", "c-office", "10.1.0.1:50001", newRoster("n-b", "n-c"))
			honest := newVoice("c-office", "n-b", "n-b", "10.1.0.2:50002")
			challenge := g.challenged(honest)
			forged := honest.answerAs(t, challenge, keyOf("forger"), honest.key.Public())
			for range c.before {
				g.get(honest.addr, forged)
			}
			g.get(honest.addr, honest.answer(t, challenge))
			for range c.after {
				g.get(honest.addr, forged)
			}
			if len(g.backlog) > maxBacklog {
				t.Errorf("%d proofs are waiting", len(g.backlog))
			}
			g.run(time.Second)
			if checks := g.Count(CountRefusedForged); checks > 128+334 {
				t.Errorf("%d signatures were checked in one second", checks)
			}
			g.prove(t, newVoice("c-office", "n-c", "n-c", "10.1.0.3:50003")) // other addresses do not wait
			g.run(3 * time.Second)
			if got := g.authenticated(); !slices.Equal(got, []string{"n-b", "n-c"}) {
				t.Errorf("authenticated: %v", got)
			}
		})
	}
}

func TestProofUnderAnotherKeyDoesNotSpendTheChallenge(t *testing.T) {
	for cluster, kind := range map[string]EventKind{"c-office": EventPeerProven, "c-other": EventForeignProven} {
		g := newRig("n-a", "c-office", "10.1.0.1:50001", newRoster("n-b"))
		honest := newVoice(cluster, "n-b", "n-b", "10.1.0.2:50002")
		impostor := newVoice(cluster, "n-b", "impostor", "10.1.0.2:50002")
		challenge := g.challenged(honest)
		for _, v := range []*voice{impostor, honest, impostor, honest} {
			g.get(v.addr, v.answer(t, challenge))
		}
		if !slices.ContainsFunc(g.seen(kind), func(e Event) bool { return e.Key == honest.key.Public() }) {
			t.Errorf("%s: the honest proof was refused", cluster)
		}
		if got := g.Count(CountRefusedReplayed); got != 2 {
			t.Errorf("%s: %d replays were refused, want 2", cluster, got)
		}
	}
}

func TestImpostorDoesNotStopChallengesToAMember(t *testing.T) {
	g := newRig("n-a", "c-office", "10.1.0.1:50001", newRoster("n-b"))
	honest := newVoice("c-office", "n-b", "n-b", "10.1.0.2:50002")
	impostor := newVoice("c-office", "n-b", "impostor", "10.1.0.2:50002")
	g.prove(t, impostor)
	for beacon := range 12 {
		if challenge := g.challenged(honest); challenge != nil {
			g.get(honest.addr, honest.answer(t, challenge))
			g.get(impostor.addr, impostor.answer(t, challenge))
		}
		g.run(15 * time.Second)
		if _, _, ok := g.Lookup("n-b"); !ok {
			t.Fatalf("not authenticated after beacon %d", beacon)
		}
	}
}
