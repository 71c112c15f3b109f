package formation

import (
	"testing"
	"time"

	"pace-node/internal/format/wire"
)

func TestPinGuardsEveryWayIntoAFleet(t *testing.T) {
	// Each way depends on the key of machine 3, and reports whether it succeeded.
	order := func(trigger Trigger) func(*Pin) (*driver, bool) {
		return func(p *Pin) (*driver, bool) {
			d := newDriver(t, Config{Pin: p, Own: ownOf(self, Voter)})
			d.step(Event{Kind: EvTrigger, Trigger: trigger, From: keyOf(3), Target: d.targetOf(established(2))})
			return d, d.Own().Mode != Voter
		}
	}
	for name, way := range map[string]func(*Pin) (*driver, bool){
		"beacon": func(p *Pin) (*driver, bool) {
			d := newDriver(t, Config{Pin: p}).beacon(member(3, 2, 3)).wait(time.Second)
			return d, d.Own().Mode == Pending
		},
		"seed": func(p *Pin) (*driver, bool) {
			d := newDriver(t, Config{Pin: p, Seeds: []Seed{typed(3)}}, member(3, 2, 3)).wait(time.Second)
			return d, d.Own().Mode == Pending
		},
		"answer": func(p *Pin) (*driver, bool) {
			d := waitingAt(t, Config{Pin: p}, established(2))
			d.step(Event{Kind: EvAnswer, FleetID: fleetID(2), From: keyOf(3), Outcome: wire.JoinApproved})
			return d, d.Own().Mode == Learner
		},
		"redirect": func(p *Pin) (*driver, bool) {
			d := waitingAt(t, Config{Pin: p}, established(2)).serve(member(3, 2, 3)).redirect(3)
			return d, d.Own().Target.Endpoint == endpoint(3)
		},
		"restart": func(p *Pin) (*driver, bool) {
			d := newDriver(t, Config{Pin: p, Own: waitingAt(t, Config{}, member(3, 2, 3)).Own()})
			return d, d.Own().Mode == Pending
		},
		"merge":    order(MergedInto),
		"recovery": order(RecoveryFollowed),
	} {
		_, succeeded := way(pinOf(2, 2, 3))
		equal(t, name+" with the key", succeeded, true)
		d, succeeded := way(pinOf(2, 2))
		equal(t, name+" without the key", succeeded, false)
		equal(t, name+" is counted", d.Count(CountPinRefusals), 1)
		equal(t, name+" names the key", d.warnings[fleetID(2)].PinKey == keyOf(3), name != "recovery")
	}
}

func TestPinnedLeaderIsFoundAmongImpostors(t *testing.T) {
	d := newDriver(t, Config{Pin: pinOf(99, 99)}, solitary(99), member(66, 99, 66))
	for n := 10; n < 60; n++ {
		d.beacon(established(n))
	}
	equal(t, "warnings", len(d.warnings), maxWarnings)
	equal(t, "candidates", len(d.choice.candidates), maxCandidates)
	liar := member(66, 99, 99)
	liar.Leader.Endpoint = endpoint(66)
	d.beacon(liar, liar).expect("fetch m66")
	equal(t, "reported key", d.warnings[fleetID(99)].PinKey, keyOf(66))
	d.beacon(member(7, 99, 99)).wait(pollGap).expect("fetch m99, yield-decided, ask m99")
}

func TestInviteReplacesTheTargetButNotThePin(t *testing.T) {
	for pin, want := range map[*Pin]int{nil: 9, pinOf(2, 2): 2} {
		rejections := []Rejection{{FleetID: fleetID(9), Left: time.Hour}}
		d := waitingAt(t, Config{Pin: pin, Rejections: rejections}, established(2))
		d.serve(established(9)).Invite(pinOf(9, 9), endpoint(9), true)
		d.wait(time.Second).asks(endpoint(want))
	}
}

func TestEveryClaimOfThePinnedIDIsReportedWithItsKey(t *testing.T) {
	const honest = "a learner of the pinned leader"
	for name, change := range map[string]func(*Fleet){
		honest:                  func(*Fleet) {},
		"no leader":             func(f *Fleet) { f.Leader = wire.Leader{} },
		"no leader's address":   func(f *Fleet) { f.Leader.Endpoint = "" },
		"an unreachable leader": func(f *Fleet) { f.Leader.Endpoint = endpoint(77) },
		"solitary and newer":    func(f *Fleet) { *f = solitary(66) },
		"pending":               func(f *Fleet) { *f = pending(66, 77) },
	} {
		claim := member(66, 2, 2)
		change(&claim)
		claim.FleetID = fleetID(2)

		d := newDriver(t, Config{Pin: pinOf(2, 2)}, established(2)).beacon(claim).wait(time.Second)
		equal(t, name+": counted", d.Count(CountPinRefusals) > 0, name != honest)
		equal(t, name+": reported", d.warnings[fleetID(2)].PinKey == keyOf(66), name != honest)
		equal(t, name+": asked", d.Own().Mode == Pending, name == honest)
	}
}
