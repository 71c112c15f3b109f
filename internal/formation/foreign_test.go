package formation

import (
	"testing"
	"time"

	"pace-node/internal/format/wire"
)

func withEvidence(n int, evidence Evidence) Fleet {
	f := established(n)
	f.Evidence = evidence
	f.Vouched = true
	return f
}

func TestOnlyAVotersKeyCausesAMerge(t *testing.T) {
	split, election := withEvidence(2, SentByVoter), withEvidence(2, SentByVoter)
	election.Leader = wire.Leader{}
	firstUse := split
	firstUse.Vouched = false
	for name, c := range map[string]struct {
		seen   Fleet
		pin    *Pin
		why    Why
		merges bool
	}{
		"no evidence":      {established(2), nil, WhyNeitherYields, false},
		"asked before":     {established(1), nil, WhyNeitherYields, false},
		"learner's key":    {withEvidence(2, SentByLearner), nil, WhySplitByHand, false},
		"voter's key":      {split, nil, WhySplitYields, true},
		"not vouched":      {firstUse, nil, WhySplitYields, false},
		"newer fleet":      {withEvidence(9, SentByVoter), nil, WhySplitStays, false},
		"no leader":        {election, nil, WhySplitYields, false},
		"pinned here":      {split, pinOf(self, self), WhyPinnedFleet, false},
		"own key unpinned": {split, pinOf(2, 2), WhySplitYields, false},
		"pinned to newer":  {withEvidence(9, SentByVoter), pinOf(9, 9, self), WhySplitYields, true},
	} {
		d := newDriver(t, Config{Own: ownOf(self, Voter), Pin: c.pin, RevokedIn: []string{fleetID(1)}})
		merges := CheckMerge(d.beacon(c.seen).Own(), c.seen, c.pin) == nil
		equal(t, name+": merges", merges, c.merges)
		equal(t, name+": warning", d.wait(warningLife - 1).warnings[c.seen.FleetID].Why, c.why)
		d.wait(1).expect("")
		equal(t, name+": cleared", len(d.warnings) == 0 && d.ForeignClear(d.clock), true)
	}
}

func TestEvidenceSurvivesOtherSendersUntilItIsStale(t *testing.T) {
	d := newDriver(t, Config{Own: ownOf(self, Voter)})
	for n := 10; n < 40; n++ {
		d.beacon(established(n))
	}
	d.beacon(withEvidence(3, SentByVoter), withEvidence(2, SentByVoter))
	d.wait(time.Minute).beacon(member(7, 2, 7))
	equal(t, "voters", len(d.SplitVoters(d.clock)), 2)
	equal(t, "best voter", d.SplitVoters(d.clock)[0], withEvidence(2, SentByVoter))
	equal(t, "voters later", len(d.SplitVoters(start.Add(proofLife))), 0)
}

func TestMergedMachineBacksOffAndDoesNotReturn(t *testing.T) {
	d := newDriver(t, Config{Own: ownOf(self, Voter)}).beacon(withEvidence(2, SentByVoter))
	d.step(Event{Kind: EvTrigger, Trigger: MergedInto, Target: d.targetOf(established(2))})
	d.expect("dissolved-into, ask m2")
	equal(t, "warnings", len(d.warnings), 0)
	for range 7 {
		d.wait(time.Minute).step(Event{Kind: EvRequestEnded, Full: true})
	}
	equal(t, "waits long for room", d.untilNext() >= 30*time.Second, true)
	d.wait(AbandonAfter).beacon(member(7, self, 7)).wait(time.Minute).asks("")
}
