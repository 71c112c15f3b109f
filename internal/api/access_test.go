package api

import (
	"testing"

	"pace-node/internal/wire"
)

// Codes of refusal, short, for the table below. 0 is let in.
const (
	ok = wire.ErrorCode(0)
	nm = wire.CodeNotMember
	rv = wire.CodeRevoked
	ru = wire.CodeRefusedByRule
	ry = wire.CodeRosterNotApplied
)

// wantGate is written out from the table of verbs of the 0xFC endpoint: who may
// send each verb, for every kind of peer. A stranger is also a machine that waits.
var wantGate = []struct {
	verb                                              wire.Verb
	stranger, revoked, learner, voter, leader, socket wire.ErrorCode
}{
	{0x10, ok, ok, ok, ok, ok, ru}, // Enroll: anybody; a person is no machine that joins
	{0x11, nm, rv, ru, ok, ok, ok}, // EnrollControl: administrator
	{0x12, nm, rv, ok, ok, ok, ru}, // Follow: roster member
	{0x13, ok, ok, ok, ok, ok, ok}, // Hello: anybody
	{0x14, nm, rv, ok, ok, ok, ru}, // Announce: roster member
	{0x16, nm, rv, ry, ry, ok, ru}, // Query: leader
	{0x17, nm, rv, ry, ry, ok, ru}, // Work: leader
	{0x18, nm, rv, ok, ok, ok, ok}, // Status: roster member, and administrators read it
	{0x19, nm, rv, ru, ok, ok, ok}, // Cluster: administrator
	{0x1A, nm, rv, ru, ok, ok, ok}, // Queue: administrator
	{0x1B, ok, ok, ok, ok, ok, ok}, // Redeem: anybody
	{0x1C, nm, rv, ru, ok, ok, ok}, // Push: administrator
	{0x1D, nm, rv, ry, ry, ok, ru}, // BundleOrder: leader
	{0x1E, nm, rv, ok, ok, ok, ru}, // BundlePart: roster member
	{0x1F, ok, ok, ok, ok, ok, ok}, // FleetSummary: anybody
}

func TestAllowed(t *testing.T) {
	if len(wantGate) != len(wire.Verbs) {
		t.Fatal("every verb needs a row in wantGate")
	}
	for _, w := range wantGate {
		verb, _ := wire.LookupVerb(w.verb)
		for kind, code := range map[peerKind]wire.ErrorCode{kindStranger: w.stranger, kindRevoked: w.revoked,
			kindLearner: w.learner, kindVoter: w.voter, kindLeader: w.leader, kindLocal: w.socket} {
			if got := allowed(verb, kind, false); got != (code == ok) {
				t.Errorf("%s by %s: allowed is %v", verb.Name, kind, got)
			}
		}
	}
}
