package enrollment

import (
	"encoding/hex"
	"encoding/json"
	"os"
	"testing"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

func newAsk() *Joiner {
	return NewJoiner("office", "n-1", keyOf(1), "pc:1", [32]byte{1})
}

func signed(a wire.EnrollAnswer, signer int, ask *Joiner) wire.EnrollAnswer {
	r := ask.request
	a.Signer = keyOf(signer)
	a.Signature = privateKey(signer).Sign(a.Message(r.Nonce, r.ID, r.Key, ask.fleet))
	return a
}

func TestOnlyTheSignedAnswerToThisRequestCounts(t *testing.T) {
	ask, nonce := newAsk(), [32]byte{1}
	approval := wire.EnrollAnswer{Outcome: wire.JoinApproved, Roster: []byte("{}")}
	tampered := signed(approval, 50, ask)
	tampered.Roster = []byte("[]")
	for name, answer := range map[string]wire.EnrollAnswer{
		"unsigned":        approval,
		"changed roster":  tampered,
		"another signer":  signed(approval, 66, ask),
		"another nonce":   signed(approval, 50, ask.Again([32]byte{2}, "pc:1")),
		"another fleet":   signed(approval, 50, NewJoiner("home", "n-1", keyOf(1), "", nonce)),
		"another id":      signed(approval, 50, NewJoiner("office", "n-2", keyOf(1), "", nonce)),
		"another key":     signed(approval, 50, NewJoiner("office", "n-1", keyOf(2), "", nonce)),
		"no roster":       signed(wire.EnrollAnswer{Outcome: wire.JoinApproved}, 50, ask),
		"unknown outcome": signed(wire.EnrollAnswer{Outcome: 9}, 50, ask),
	} {
		equal(t, name+" is accepted", errOf(ask.VerifyAnswer(answer, keyOf(50))) == nil, false)
	}
	equal(t, "valid answer", errOf(ask.VerifyAnswer(signed(approval, 50, ask), keyOf(50))), nil)
}

func TestRetryCarriesTheChallenge(t *testing.T) {
	ask := newAsk()
	pending := wire.EnrollAnswer{Outcome: wire.JoinPending, Challenge: [32]byte{7}, HasChallenge: true}
	equal(t, "answer", errOf(ask.VerifyAnswer(signed(pending, 50, ask), keyOf(50))), nil)
	r := ask.Again([32]byte{2}, "moved:1").Request(privateKey(1))
	equal(t, "challenge", r.Challenge, pending.Challenge)
	equal(t, "signature", identity.Verify(keyOf(1), r.Message(), r.Signature), true)
}

func TestCheckRoster(t *testing.T) {
	for name, change := range map[string]func(*wire.Roster){
		"valid":         func(*wire.Roster) {},
		"another fleet": func(r *wire.Roster) { r.FleetID = "home" },
		"another id":    func(r *wire.Roster) { r.Self.ID = "n-2" },
		"another key":   func(r *wire.Roster) { r.Self.Key = keyOf(2).String() },
		"no voter":      func(r *wire.Roster) { r.Voters = nil },
		"invalid voter": func(r *wire.Roster) { r.Voters[0].Key = "" },
	} {
		r := wire.Roster{FleetID: "office", Self: wire.RosterMember{ID: "n-1", Key: keyOf(1).String()},
			Voters: []wire.RosterVoter{{ID: "n-50", Key: keyOf(50).String()}}}
		change(&r)
		raw, _ := json.Marshal(r)
		equal(t, name, errOf(CheckRoster(raw, "office", "n-1", keyOf(1))) == nil, name == "valid")
	}
}

func FuzzCheckRoster(f *testing.F) {
	f.Add([]byte(`{"cluster":"office","self":{"id":"n-1"}}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if r, err := CheckRoster(raw, "office", "n-1", keyOf(1)); err == nil {
			equal(t, "fleet", r.FleetID, "office")
		}
	})
}

func unhex(t *testing.T, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(s)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestVectors checks the published request and answers byte for byte.
func TestVectors(t *testing.T) {
	raw, err := os.ReadFile("testdata/enrollment.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors []struct {
		Name, Node, Endpoint, Nonce, Challenge, Message, Signature, Cluster, Roster, SeedA, SeedB string
		Outcome                                                                                   wire.JoinState
	}
	if err := json.Unmarshal(raw, &vectors); err != nil {
		t.Fatal(err)
	}
	var a, b identity.PrivateKey
	seen := 0
	for _, v := range vectors {
		switch v.Name {
		case "keys":
			a, b = identity.NewPrivateKey([32]byte(unhex(t, v.SeedA))),
				identity.NewPrivateKey([32]byte(unhex(t, v.SeedB)))
			continue
		case "enrollment request":
			ask := NewJoiner("c-office", v.Node, a.Public(), v.Endpoint, [32]byte(unhex(t, v.Nonce)))
			r := ask.Request(a)
			if hex.EncodeToString(r.Message().Bytes()) != v.Message ||
				hex.EncodeToString(r.Signature[:]) != v.Signature {
				t.Errorf("%s differs", v.Name)
			}
		case "enrollment answer approved", "enrollment answer pending":
			ask := NewJoiner(v.Cluster, v.Node, a.Public(),
				"pc-7:6674", [32]byte(unhex(t, v.Nonce)))
			ans := wire.EnrollAnswer{Outcome: v.Outcome, Roster: unhex(t, v.Roster), Signer: b.Public(),
				Signature: [64]byte(unhex(t, v.Signature))}
			if v.Challenge != "" {
				ans.Challenge, ans.HasChallenge = [32]byte(unhex(t, v.Challenge)), true
			}
			if got, err := ask.VerifyAnswer(ans, b.Public()); err != nil || got != v.Outcome {
				t.Errorf("%s: %v, %v", v.Name, got, err)
			}
			ans.Signature[0] ^= 1
			if _, err := ask.VerifyAnswer(ans, b.Public()); err == nil {
				t.Errorf("%s: a forgery is accepted", v.Name)
			}
		default:
			continue
		}
		seen++
	}
	if seen != 3 {
		t.Fatalf("%d vectors", seen)
	}
}
