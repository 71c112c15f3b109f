package discovery

import (
	"testing"
	"time"

	"pace-node/internal/format/wire"
)

func TestTwoNodesCompleteTheExchange(t *testing.T) {
	a, b := newNode(t, voter(1)), newNode(t, voter(2))
	challenge := a.hear(voter(2))
	equal(t, "authenticated by a beacon", a.verified() > 0 || a.Heard(a.clock)[0].Proven, false)
	a.send(voter(2), b.send(voter(1), challenge))
	equal(t, "endpoint", a.endpointOf("n-2"), voter(2).OwnEndpoint)
	equal(t, "proven", a.Heard(a.clock)[0].Proven, true)
	a.wait(91 * time.Second)
	equal(t, "entries after silence", a.heard()+len(a.Heard(a.clock)), 0)
}

func TestOnlyNewChangedOrStaleSendersAreChallenged(t *testing.T) {
	for _, r := range []remote{voter(2), voter(9), solitary(9)} {
		n := newNode(t, voter(1))
		n.hear(r)
		equal(t, "unproven", n.meet(r), true)
		r.Total++
		equal(t, "one more member", n.meet(r), false)
		r.Leader.ID = "n-3"
		equal(t, "another leader", n.meet(r), true)
		n.wait(time.Minute)
		equal(t, "after 60 s", n.meet(r), false)
		n.wait(time.Second)
		equal(t, "after 61 s", n.meet(r), true)
	}
}

func TestIdleNodeWakesOnlyForBeacons(t *testing.T) {
	n := newNode(t, voter(1))
	for range 20 {
		at := n.Next()
		equal(t, "beacon", n.Tick(at).Beacon != nil, true)
		equal(t, "period is about 15 s", (n.Next().Sub(at)-15*time.Second).Abs() <= 1500*time.Millisecond, true)
	}
}

func TestEarlyBeacons(t *testing.T) {
	self := voter(1)
	n := newNode(t, self)
	n.meet(solitary(2))
	n.meet(solitary(3))
	equal(t, "for two newcomers", n.wait(beaconGap), 1)
	n.meet(learner(2))
	equal(t, "for a known key", n.wait(time.Second), 0)
	self.Leader.ID = self.Node
	n.SetSelf(n.clock, self.Summary)
	equal(t, "after winning an election", n.wait(beaconGap), 1)

	beacons := 0
	for i := range 600 {
		n.meet(solitary(10 + i))
		beacons += n.wait(100 * time.Millisecond)
	}
	equal(t, "limited during a minute of newcomers", beacons >= 30 && beacons <= 90, true)
}

func TestOnlyABetterNodeAnswersASearch(t *testing.T) {
	for other, greetings := range map[int]int{60: 1, 40: 0} {
		n := newNode(t, solitary(50))
		n.meet(solitary(other))
		equal(t, "for the first beacon", n.wait(searchGap), 1)
		n.meet(solitary(other))
		equal(t, "for a repeated beacon", n.wait(searchGap), greetings)

		n.wait(beaconPeriod + beaconJitter)
		n.meet(solitary(other))
		equal(t, "for a regular beacon", n.wait(searchGap), 0)
	}
}

func TestCrowdHidesNoBeaconThatMatters(t *testing.T) {
	pending := solitary(50)
	pending.State = wire.StatePending
	for name, c := range map[string]struct {
		self, sender remote
		challenged   bool
	}{
		"voter hears a learner":           {voter(1), learner(2), true},
		"voter hears a newcomer":          {voter(1), solitary(60), true},
		"learner hears a voter":           {learner(1), voter(2), true},
		"learner hears another fleet":     {learner(1), learner(9).in("other"), true},
		"learner hears a learner":         {learner(1), learner(2), false},
		"oldest hears a newer machine":    {solitary(1), solitary(60), true},
		"solitary hears a newer machine":  {solitary(50), solitary(60), false},
		"solitary hears the third best":   {solitary(50), solitary(25), true},
		"solitary hears the fourth best":  {solitary(50), solitary(35), false},
		"solitary hears a fleet":          {solitary(50), learner(2), true},
		"solitary hears the pinned fleet": {solitary(50), solitary(60).in("retained"), true},
		"pending hears its target":        {pending, solitary(60).in("retained"), true},
		"pending hears an older machine":  {pending, solitary(2), false},
	} {
		n := newNode(t, c.self)
		n.SetPriorityFleets([]string{"retained"})
		for _, i := range []int{10, 20, 30} {
			n.meet(solitary(i))
		}
		n.wait(beaconGap)
		for i := range 20 { // Forged beacons use up the samples, and claim to be better than everybody.
			n.hear(solitary(100 + i))
			n.hear(solitary(0).at(200 + i))
		}
		equal(t, name, n.meet(c.sender), c.challenged)
	}
}

func TestChangedEndpointNeedsANewProof(t *testing.T) {
	n, r := newNode(t, voter(1)), voter(2)
	n.meet(r)
	n.hear(r.at(66))
	equal(t, "after a beacon from another address", n.endpointOf("n-2"), r.OwnEndpoint)
	r.OwnEndpoint = "10.1.0.2:7000"
	n.hear(r)
	equal(t, "before the proof", n.endpointOf("n-2"), "")
	n.meet(r)
	equal(t, "after the proof", n.endpointOf("n-2"), r.OwnEndpoint)
}

func TestAuthenticationFollowsTheRoster(t *testing.T) {
	n, r := newNode(t, voter(1)), voter(9)
	n.meet(r)
	equal(t, "non-member", n.endpointOf("n-9"), "")
	n.members["n-9"] = r.key.Public()
	equal(t, "member", n.endpointOf("n-9"), r.OwnEndpoint)
	n.meet(r)
	n.revoked[r.key.Public()] = true
	equal(t, "revoked", n.endpointOf("n-9"), "")
	n.wait(20 * time.Second)
	n.meet(r)
	equal(t, "counted", n.Count(CountRefusedRevokedKey), 1)
	equal(t, "suggested flag", n.events[EventRevokedKey][0].AddFlag, "")
}

func TestOtherFleetsAreNoPeers(t *testing.T) {
	n := newNode(t, voter(1))
	n.meet(voter(2).in("other"))
	n.meet(solitary(3)) // It has joined since.
	equal(t, "events", len(n.events[EventForeignProven]), 2)
	equal(t, "fleets", len(n.Foreign(n.clock)), 1)
	equal(t, "endpoint", n.endpointOf("n-2"), "")
}

func TestCloneOfThisNode(t *testing.T) {
	n, clone := newNode(t, voter(1)), voter(1).at(9)
	equal(t, "challenges itself", n.meet(voter(1)), false)
	equal(t, "answers itself at a new address", n.send(clone, n.hear(clone)) != nil, false)
	n.wait(61 * time.Second)
	n.meet(clone.withKey(66))
	equal(t, "warnings for the id alone", len(n.events[EventSelfCloned]), 0)
	n.wait(61 * time.Second)
	n.meet(clone)
	equal(t, "warnings for the key", len(n.events[EventSelfCloned]), 1)
}

func TestCloneOfAMember(t *testing.T) {
	for addresses, warnings := range map[string]int{"aba": 0, "abcdefg": 0, "abab": 1, "abcab": 1} {
		n := newNode(t, voter(1))
		for _, a := range addresses {
			n.meet(voter(2).at(int(a)))
			n.wait(5 * time.Second)
		}
		equal(t, addresses, len(n.events[EventPeerCloned]), warnings)
	}
}

func TestUndialableEndpointsAreNeitherSentNorAccepted(t *testing.T) {
	for _, endpoint := range []string{"127.0.0.1:1", "127.1:1", "localhost:1", "[::]:1", "224.0.0.1:1"} {
		r := voter(2)
		r.Leader.Endpoint = endpoint
		n := newNode(t, voter(1))
		n.cfg.Loopback = true
		equal(t, endpoint+" accepted", n.meet(r), false)
		n = newNode(t, r)
		equal(t, endpoint+" beacons", n.wait(30*time.Second), 0)
		equal(t, endpoint+" warnings", len(n.events[EventSummaryWithheld]), 1)
	}
}
