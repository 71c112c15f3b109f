package formation

import "testing"

func TestTimeoutAtTheSeedsFleetIsRetried(t *testing.T) {
	const seed = "10.0.0.2:6674"
	for _, seedAnswers := range []bool{true, false} {
		r := newRig(t, Config{Seeds: []Seed{{seed, OriginSeed}}})
		r.step(Event{Kind: EvTick})
		r.answersAt(seed, establishedFleet(2, younger))
		r.done(r.wait(ChoiceAfterProof))
		out := r.done(r.wait(AbandonAfter))
		for i := 0; i < 100 && find(out, ActMove) == nil; i++ {
			asked := find(out, ActAskSummary) != nil
			out = r.beacon(establishedFleet(3, older))
			if asked && seedAnswers {
				out = append(out, r.answersAt(seed, establishedFleet(2, younger))...)
			}
			out = append(out, r.wait(Beat)...)
		}
		if move := find(out, ActMove); move == nil || (move.Target.Cluster == idOf(2)) != seedAnswers {
			t.Errorf("seed answers %v: move %+v", seedAnswers, move)
		}
	}
}
