package discovery

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"pace-node/internal/format/wire"
)

func TestBadProofIsCountedAndSpendsNothing(t *testing.T) {
	honest, redirected := voter(2), voter(2)
	redirected.OwnEndpoint = address(66).String()
	impostor := honest.withKey(66)
	for name, c := range map[string]struct {
		from, signer, claimed remote
		counter               Counter
	}{
		"another address":  {voter(66), honest, honest, CountRefusedNotIssued},
		"another id":       {honest, voter(3).at(2), voter(3).at(2), CountRefusedNotIssued},
		"another fleet":    {honest, honest.in("x"), honest.in("x"), CountRefusedNotIssued},
		"changed endpoint": {honest, honest, redirected, CountRefusedForged},
		"changed key":      {honest, impostor, honest, CountRefusedForged},
		"impostor's key":   {honest, impostor, impostor, CountRefusedUnknownKey},
	} {
		n := newNode(t, voter(1))
		challenge := n.hear(honest)
		n.send(c.from, c.signer.tamperedProof(challenge, c.claimed))
		equal(t, name+": counted", n.Count(c.counter), 1)
		equal(t, name+": authenticated", n.verified(), 0)
		for _, e := range n.events[EventForged] {
			equal(t, name+": claims are hidden", e.ID == "" && e.Key.IsZero() && e.Summary.Node == "", true)
		}
		n.send(honest, honest.proof(challenge))
		equal(t, name+": honest proof", n.endpointOf("n-2"), honest.OwnEndpoint)
	}
}

func TestReplayIsRefused(t *testing.T) {
	n, other, r := newNode(t, voter(1)), newNode(t, voter(3)), voter(2)
	proof := r.proof(n.hear(r))
	for range 60 {
		n.send(r, proof)
		n.wait(time.Second)
	}
	equal(t, "verified", n.Count(CountProofsVerified), 1)
	equal(t, "replayed", n.Count(CountRefusedReplayed), 30)
	equal(t, "expired", n.Count(CountRefusedExpired), 29)
	other.send(r, proof)
	equal(t, "at another node", other.Count(CountRefusedNotIssued), 1)
}

func TestForgeriesDoNotDestroyTheHonestProof(t *testing.T) {
	for _, forgeries := range []int{2, 500, 20000} {
		n, r := newNode(t, voter(1)), voter(2)
		challenge := n.hear(r)
		forged := r.withKey(66).tamperedProof(challenge, r)
		for range forgeries {
			n.send(r, forged)
		}
		n.send(r, r.proof(challenge))
		n.wait(time.Second)
		equal(t, "signature checks are limited", n.Count(CountRefusedForged) <= 128+334, true)
		n.meet(voter(3))
		equal(t, "another address, at once", n.endpointOf("n-3"), voter(3).OwnEndpoint)
		n.wait(3 * time.Second)
		equal(t, "the spoofed address", n.endpointOf("n-2"), r.OwnEndpoint)
	}
}

func TestImpostorDoesNotStopChallenges(t *testing.T) {
	n, member, foreign := newNode(t, voter(1)), voter(2), solitary(9)
	n.meet(member.withKey(66))
	equal(t, "member", n.meet(member), true)
	n.meet(member.withKey(66).at(66))
	equal(t, "endpoint", n.endpointOf("n-2"), member.OwnEndpoint)
	n.meet(remote{foreign.Summary, keyOf(66), address(66)})
	equal(t, "another fleet", n.meet(foreign), true)
}

func TestUnknownKeysAreReportedOnceAMinute(t *testing.T) {
	n := newNode(t, voter(1))
	for i := range 20 {
		nonMember := learner(10 + i)
		nonMember.Node = keyOf(10 + i).Public().MachineID()
		n.meet(nonMember)
	}
	hostile := voter(66)
	hostile.Node = "vault.corp.example"
	n.meet(hostile)
	n.wait(time.Minute)
	events := n.events[EventUnknownKey]
	equal(t, "events", len(events), 2)
	key := keyOf(10).Public()
	equal(t, "flag", events[0].AddFlag, "--cluster-admit="+key.MachineID()+"=10.1.0.10:6680@"+key.String())
	equal(t, "flag for a chosen id", events[1].AddFlag, "")
	events[0].Summary.RaftEndpoint = "a;b:1"
	equal(t, "flag for an unsafe host", addFlag(&events[0]), "")
	equal(t, "merged", events[1].Count, 20)
	equal(t, "counted", n.Count(CountRefusedUnknownKey), 21)
}

func TestRepliesAreRateLimited(t *testing.T) {
	challenge, _ := wire.EncodeChallenge("other", [32]byte{}, 600)
	for pattern, want := range map[string]uint64{
		"10.2.0.1:%d": 8, "[fd00::%d]:9": 8, "10.2.0.%d:9": 96, "127.0.0.1:%d": 96,
	} {
		n := newNode(t, voter(1))
		n.cfg.Loopback = true
		n.meet(voter(2))
		for i := 1; i < 200; i++ {
			n.receive(SocketAnswering, netip.MustParseAddrPort(fmt.Sprintf(pattern, i)), challenge)
		}
		equal(t, pattern, n.Count(CountProofsSent), want)
		equal(t, "a proven source is answered", n.send(voter(2), challenge) != nil, true)
	}
}

func TestFloodIsBoundedAndEvictsNoMember(t *testing.T) {
	n, flood := newNode(t, voter(1)), voter(66)
	n.meet(voter(2))
	for i := range 12000 {
		if flood.Node = fmt.Sprint("x-", i); i%10 == 0 {
			n.meet(flood.at(100 + i))
		} else {
			n.hear(flood.at(100 + i))
		}
		n.wait(time.Millisecond)
	}
	equal(t, "entries", n.heard(), 1+maxNonMembers+maxUnproven)
	equal(t, "proven sources", len(n.limits.proven), maxProvenSources)
	equal(t, "buckets are bounded", len(n.limits.challenge.sources) <= sweepSourcesAt, true)
	equal(t, "evictions are counted", n.Count(CountEntriesDisplaced) > 0, true)
	n.meet(voter(3))
	equal(t, "members", n.verified(), 2)
	n.wait(2 * time.Minute)
	equal(t, "left over", len(n.peers.nonMembers)+len(n.limits.proven)+len(n.cookies.spent), 0)
}

func TestJunkIsCountedAndAllocatesNothing(t *testing.T) {
	beacon := voter(2).beacon()
	for _, c := range []struct {
		on       Socket
		from     string
		datagram []byte
		counter  Counter
	}{
		{SocketListener, "10.1.0.2:9", beacon[:20], CountDatagramsMalformed},
		{SocketAnswering, "10.1.0.2:9", beacon, CountDatagramsMalformed},
		{SocketListener, "10.1.0.2:0", beacon, CountDatagramsMalformed},
		{SocketListener, "10.1.255.255:9", beacon, CountDatagramsMalformed},
		{SocketListener, "255.255.255.255:9", beacon, CountDatagramsMalformed},
		{SocketListener, "224.0.0.1:9", beacon, CountDatagramsMalformed},
	} {
		n, from := newNode(t, voter(1)), netip.MustParseAddrPort(c.from)
		equal(t, "allocations", testing.AllocsPerRun(9, func() { n.receive(c.on, from, c.datagram) }), 0)
		equal(t, c.from, n.Count(c.counter), 10)
	}
}

func FuzzHandle(f *testing.F) {
	small, _ := wire.EncodeChallenge("other", [32]byte{}, 100)
	large, _ := wire.EncodeChallenge("other", [32]byte{}, 600)
	for _, datagram := range [][]byte{nil, small, large, voter(2).beacon(), voter(2).proof(large)} {
		f.Add(datagram)
	}
	f.Fuzz(func(t *testing.T, datagram []byte) {
		n := newNode(t, voter(1))
		n.receive(SocketListener, address(2), datagram)
		n.receive(SocketAnswering, address(2), datagram)
		equal(t, "authenticated", n.verified(), 0)
	})
}
