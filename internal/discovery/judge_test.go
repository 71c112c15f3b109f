package discovery

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// judged is a proof on its way to the judge, and the levers that make it fail.
type judged struct {
	g     *rig
	v     *voice
	proof wire.Proof
	epoch *epoch
	from  netip.AddrPort
}

func newJudged() (*judged, error) {
	g := newRig("n-a", "c-office", "10.1.0.1:50001", newRoster("n-b"))
	v := newVoice("c-office", "n-b", "n-b", "10.1.0.2:50002")
	sent := g.hear(v.addr, v.beacon())
	if len(sent) != 1 {
		return nil, errors.New("no challenge")
	}
	_, payload, _ := wire.ParseDatagram(sent[0].Bytes)
	c, err := wire.DecodeChallenge(payload)
	if err != nil {
		return nil, err
	}
	raw := v.raw()
	sig := v.key.Sign(wire.DiscoveryProofMessage(c.Cluster, c.Nonce, raw, v.key.Public()))
	j := &judged{g: g, v: v, from: v.addr, proof: wire.Proof{Summary: v.sum, Raw: raw, Nonce: c.Nonce, Key: v.key.Public(), Signature: sig}}
	j.epoch, _ = g.cookies.find(0)
	return j, nil
}

// TestCookieBindings: a proof that differs from the beacon in anything the cookie
// binds answers no challenge of this node, although its signature is sound.
func TestCookieBindings(t *testing.T) {
	for _, row := range []struct {
		what   string
		change func(*judged)
		want   Outcome
	}{
		{"nothing", func(*judged) {}, OutcomeProven},
		{"another port of the host", func(j *judged) { j.from = netip.AddrPortFrom(j.from.Addr(), 9) }, OutcomeProven},
		{"what the cookie does not bind, signed", func(j *judged) { j.v.sum.Total = 7 }, OutcomeProven},
		{"another host", func(j *judged) { j.from = netip.MustParseAddrPort("10.1.0.66:50002") }, OutcomeNotIssued},
		{"another cluster", func(j *judged) { j.v.sum.Cluster = "c-other" }, OutcomeNotIssued},
		{"another node", func(j *judged) { j.v.sum.Node = "n-c" }, OutcomeNotIssued},
		{"another consensus endpoint", func(j *judged) { j.v.sum.RaftEndpoint = "10.1.0.66:6680" }, OutcomeNotIssued},
		{"this node's own cluster changed", func(j *judged) { j.g.SetSelf(j.g.now, Self{summaryOf("c-new", "n-a", j.g.addr.Addr())}) }, OutcomeNotIssued},
	} {
		j, err := newJudged()
		if err != nil {
			t.Fatal(err)
		}
		row.change(j)
		j.proof.Summary, j.proof.Raw = j.v.sum, j.v.raw()
		j.proof.Signature = j.v.key.Sign(wire.DiscoveryProofMessage("c-office", j.proof.Nonce, j.proof.Raw, j.proof.Key))
		if got := j.g.judge(j.g.now, j.from, &j.proof, false); got != row.want {
			t.Errorf("%s: %v, want %v", row.what, got, row.want)
		}
	}
}

// TestSignatureCovers: each thing a proof signs, changed after signing, is a forgery.
func TestSignatureCovers(t *testing.T) {
	other := keyOf("other").Public()
	for _, row := range []struct {
		what   string
		change func(*wire.Proof)
	}{
		{"the summary", func(p *wire.Proof) { p.Raw[len(p.Raw)-1] ^= 1 }},
		{"the key", func(p *wire.Proof) { p.Key = other }},
		{"a key of small order", func(p *wire.Proof) { p.Key = [32]byte{1}; p.Signature = [64]byte{1} }},
		{"the signature", func(p *wire.Proof) { p.Signature[63] ^= 0x10 }},
	} {
		j, err := newJudged()
		if err != nil {
			t.Fatal(err)
		}
		row.change(&j.proof)
		if got := j.g.judge(j.g.now, j.from, &j.proof, false); got != OutcomeForged {
			t.Errorf("%s: %v, want forged", row.what, got)
		}
	}
}

// TestOutcomesAreCountedApart drives each outcome through Handle.
func TestOutcomesAreCountedApart(t *testing.T) {
	for _, row := range []struct {
		want   string
		change func(*judged)
	}{
		{"pace_discovery_proofs_verified_total", func(*judged) {}},
		{"pace_discovery_proofs_refused_not_issued_total", func(j *judged) { j.proof.Nonce[31] ^= 1 }},
		{"pace_discovery_proofs_refused_expired_total", func(j *judged) { j.g.after(30*time.Second + 1) }},
		{"pace_discovery_proofs_refused_replayed_total",
			func(j *judged) { j.epoch.spent[spentCookie{0, j.proof.Key}] = true }},
		{"pace_discovery_proofs_refused_forged_total", func(j *judged) { j.proof.Signature[0] ^= 1 }},
	} {
		j, err := newJudged()
		if err != nil {
			t.Fatal(err)
		}
		row.change(j)
		j.g.get(j.from, wire.EncodeProof(j.proof.Raw, j.proof.Nonce, j.proof.Key, j.proof.Signature))
		got := j.g.nonZero()
		delete(got, "pace_discovery_beacons_heard_total")
		delete(got, "pace_discovery_challenges_sent_total")
		if len(got) != 1 || got[row.want] != 1 {
			t.Errorf("want %s = 1 alone, got %v", row.want, got)
		}
		logged := 0
		if row.want == "pace_discovery_proofs_refused_forged_total" {
			logged = 1
		}
		if n := len(j.g.seen(EventForged)); n != logged {
			t.Errorf("%s: %d lines of a forgery, want %d", row.want, n, logged)
		}
		if logged == 1 {
			e := j.g.seen(EventForged)[0]
			if e.ID != "" || e.Key != (identity.PublicKey{}) || e.Summary.Node != "" || e.From != j.from {
				t.Errorf("before a signature verifies only the source is told: %+v", e)
			}
		}
	}
}
